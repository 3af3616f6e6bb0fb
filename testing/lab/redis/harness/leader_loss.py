"""Programs that need client tracking, expiring fields or functions, through a kill of the leader.

Each check begins before the kill, stays active during the election, and ends with its assertions.
"""

import itertools
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event

from huey import RedisHuey  # type: ignore[import-untyped]
from huey.exceptions import TaskLockedException  # type: ignore[import-untyped]

from .faults import await_health
from .processes import Process, output, scratch, wait_until
from .queues import Application, application, variables
from .servers import Node, leader, ringfort

CACHES = [["python", "-m", "programs.cache_redis_py"], ["node", "programs/cache_node_redis.js"]]
READS = 100


def check(executable: str) -> None:
    with ringfort(executable, 3) as nodes, ExitStack() as checks:
        follower, victim, successor = nodes
        output(follower.command("cluster set leader_zones=1,2"))
        await_health(nodes)
        wait_until("Redis 7.4", lambda: all(is_upgraded(node) for node in nodes))
        change_price = checks.enter_context(local_caches(follower, successor))
        jobs = checks.enter_context(streaq_jobs(successor))
        wait_until("node 1 to lead", lambda: leader(nodes) is victim)
        checks.enter_context(huey_locks(successor))
        assert leader(nodes) is victim
        jobs.submit(100)
        jobs.await_count(jobs.submitted - 99, "done")
        victim.process.kill()
        change_price()
    print("Local caches, streaQ and Huey's locks have worked through a kill of the leader")


def is_upgraded(node: Node) -> bool:
    return bool(node.call("INFO", "server")["redis_version"] == "7.4.0")


@contextmanager
def local_caches(node: Node, other: Node) -> Iterator[Callable[[], None]]:
    """The caches on one node follow the writes through another node, and answer most reads."""
    readers: dict[Path, Process] = {}
    prices = itertools.count(1)

    def has_seen(ledger: Path, price: int) -> bool:
        readers[ledger].require_running()
        return (ledger / "seen").read_text().split()[-1:] == [str(price)]

    def change() -> None:
        price = next(prices)
        other.call("SET", "price", price)
        wait_until(f"price {price}", lambda: all(has_seen(it, price) for it in readers), 60)

    def check_hits() -> None:
        gets = 'ringfort_redis_commands_total{command="get"}'
        change()
        before = node.metric(gets)
        change()
        misses = node.metric(gets) - before
        assert len(readers) <= misses < READS / 2, f"{misses} reads have reached the node"

    with ExitStack() as stack:
        for command in CACHES:
            ledger = stack.enter_context(scratch())
            (ledger / "seen").touch()
            environment = {**variables(node.port), "LEDGER": str(ledger), "READS": str(READS)}
            readers[ledger] = Process(command, ledger / "log", environment)
            stack.callback(readers[ledger].kill)
        check_hits()
        yield change
        check_hits()


@contextmanager
def streaq_jobs(node: Node) -> Iterator[Application]:
    """Each job runs once, and the awaited results arrive."""
    with application("streaq", node.port) as running:
        yield running
        running.rate(10)
        running.await_count(running.submitted, "accepted", "failed")
        assert not running.numbers("failed")


@contextmanager
def huey_locks(node: Node) -> Iterator[None]:
    """A lock has one holder, and ends after its time to live, but not earlier."""
    huey = RedisHuey(url=f"{node.url}?socket_timeout=35")
    stops, turns = Event(), list[int]()

    def contend() -> None:
        while not stops.wait(0.01):
            try:
                with huey.lock_task("busy", ttl=600):
                    count = len(turns)
                    time.sleep(0.01)
                    turns.append(count)
            except TaskLockedException:
                continue

    def await_turns() -> None:
        wanted = len(turns) + 5
        wait_until("turns", lambda: len(turns) >= wanted or any(it.done() for it in contenders))

    with ThreadPoolExecutor() as threads:
        contenders = [threads.submit(contend) for _ in range(3)]
        try:
            await_turns()
            held, abandoned = huey.lock_task("held", ttl=600), huey.lock_task("abandoned", ttl=3)
            assert held.acquire() and abandoned.acquire()
            yield
            wait_until("the abandoned lock to end", lambda: not abandoned.is_locked())
            assert held.is_locked() and abandoned.acquire()
            await_turns()
        finally:
            stops.set()
    for contender in contenders:
        contender.result()
    assert turns == list(range(len(turns)))
