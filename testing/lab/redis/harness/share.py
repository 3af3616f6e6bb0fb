"""Several applications share three nodes. All clients connect to node 0, which is never killed.

Sidekiq has database 0, Django's cache has database 1, and a tenant at its limit has database 2.
"""

import itertools
import os
import time
from argparse import Namespace
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack

import redis
from django.core.cache.backends.redis import RedisCache  # type: ignore[import-untyped]

from . import table
from .failover import await_end
from .faults import await_health
from .processes import Process, output, wait_until
from .queues import Application, application
from .servers import HOST, Node, ringfort

PAGE_BYTES = 32 << 10
RECORD = b"x" * 1000
# The load writes this many times the limit of the cache.
FILLS = 5
STEP_SECONDS = 0.1
KILL_PAUSE_SECONDS = 15
DOWN_SECONDS = 3


def share(options: Namespace) -> None:
    """Overfill a Django cache beside Sidekiq, locks and a full tenant, while nodes are killed."""
    table.header(
        *["engine", "kills", "jobs", "MiB written to the cache", "most MiB in the cache"],
        *["slowest write in ms", "seconds"],
    )
    for engine in options.engines:
        with ringfort(options.executable, 3, [f"storage.engine={engine}"]) as nodes:
            table.row(f"`{engine}`", *run(nodes, options))
    print("\nNo job, lock or key outside the cache was lost, and no write to the cache failed.")


def run(nodes: Sequence[Node], options: Namespace) -> list[float]:
    entry = nodes[0]
    output(entry.command("cluster set leader_zones=1,2"))
    entry.set_quota("cache", f"--redis 1 --limit {options.limit}MiB --evict")
    entry.set_quota("tenant", "--redis 2 --limit 1MiB")
    with ExitStack() as stack:
        tenant = stack.enter_context(redis.Redis.from_url(url(entry, 2)))
        records = list(itertools.takewhile(lambda key: fits(tenant, key), map(str, range(2000))))
        lock = stack.enter_context(entry.client()).lock("lock", timeout=options.seconds + 3600)
        assert lock.acquire(blocking=False)
        # The command ends if its lock is lost.
        holder = Process([*entry.command("lock held"), "--", "cat"], entry.directory.parent / "log")
        stack.callback(holder.kill)
        wait_until("the lock", lambda: "held" in entry.get("/v1/kv?prefix=held"))
        sidekiq = stack.enter_context(application("sidekiq", entry.port))
        threads = stack.enter_context(ThreadPoolExecutor())
        load, kills = threads.submit(overfill, entry, sidekiq, tenant, options), 0
        while wait([load], KILL_PAUSE_SECONDS).not_done:
            await_health(nodes)
            # Node 1 leads all shards while it runs. Every third victim is a follower.
            kills += 1
            victim = nodes[1 if kills % 3 else 2]
            victim.process.kill()
            wait([load], DOWN_SECONDS)
            victim.process.start()
        figures = load.result()
        sidekiq.await_count(sidekiq.submitted, "accepted", "failed")
        await_end(entry, sidekiq, "sidekiq")
        assert sorted(map(int, sidekiq.numbers("done"))) == list(range(sidekiq.submitted))
        assert tenant.mget(records) == [RECORD] * len(records), "the tenant has lost keys"
        assert lock.owned(), "the Redis lock is lost"
        holder.require_running()
        await_health(nodes)
        return [kills, sidekiq.submitted, *figures]


def overfill(
    entry: Node, sidekiq: Application, tenant: redis.Redis, options: Namespace
) -> list[float]:
    """Runs the load of all applications at a fixed rate. Raises if a write to the cache fails."""
    cache = RedisCache(url(entry, 1), {})
    steps = int(options.seconds / STEP_SECONDS)
    pages = 1 + FILLS * (options.limit << 20) // (steps * PAGE_BYTES)
    began, slowest, most = time.monotonic(), 0.0, 0
    for step in range(steps):
        time.sleep(max(0, began + step * STEP_SECONDS - time.monotonic()))
        sidekiq.submit(2)
        for page in range(pages):
            sent = time.monotonic()
            cache.set(f"page:{step}:{page}", os.urandom(PAGE_BYTES), 3600 if step % 2 else None)
            slowest = max(slowest, time.monotonic() - sent)
        if step % 10 == 0:
            assert not fits(tenant, "one more"), "the tenant has exceeded its limit"
            most = max(most, entry.quota("cache")["used_bytes"])
    assert cache.get("page:0:0") is None, "the oldest page was not evicted"
    assert cache.get(f"page:{steps - 1}:0"), "the newest page was evicted"
    return [steps * pages * PAGE_BYTES >> 20, most >> 20, slowest * 1000, time.monotonic() - began]


def url(node: Node, database: int) -> str:
    """A client that is made from a URL repeats no command, so no error goes unnoticed."""
    return f"redis://{HOST}:{node.port}/{database}?socket_timeout=35"


def fits(client: redis.Redis, key: str) -> bool:
    try:
        return bool(client.set(key, RECORD, ex=86_400))
    except redis.OutOfMemoryError:
        return False
