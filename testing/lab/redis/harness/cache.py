"""Measures a cache that a quota defines: its hit rate, and what eviction costs."""

import random
import time
from argparse import Namespace
from collections.abc import Sequence
from statistics import fmean, median

from . import table
from .servers import Server, ringfort, valkey
from .speed import rate

ENGINES = ["memory", "lsm"]
VALUE = random.Random(0).randbytes(128).hex()
# What a quota counts for a key of valkey-benchmark, whose name has 16 bytes.
ENTRY_BYTES = len("{redis0}/") + 16 + len(VALUE) + 128
PIPELINE = 100
# Valkey notes the last use of a key in whole seconds, so a faster replay would lower its hit rate.
REPLAY_SECONDS = 30


def hits(options: Namespace) -> None:
    """Compare the hit rate with Valkey's allkeys-lru, for Zipf reads of ten times the cache."""
    generator = random.Random(1)
    keys = [f"key:{number:012}" for number in range(10 * options.entries)]
    generator.shuffle(keys)
    weights = [rank**-0.99 for rank in range(1, len(keys) + 1)]
    reads = generator.choices(keys, weights, k=20 * options.entries)
    table.header("system", "keys held", "hit rate")
    for engine in options.engines:
        with ringfort(options.executable, settings=[f"storage.engine={engine}"]) as [node]:
            node.set_quota("cache", f"--redis 0 --evict --limit {options.entries * ENTRY_BYTES}")
            held = replay(f"`{engine}`", node, reads)
    with valkey("maxmemory-policy allkeys-lru") as peer:
        replay("Valkey", peer, reads, keys_max=held)


def replay(title: str, server: Server, reads: Sequence[str], keys_max: float = 0) -> float:
    """Reads each key, and stores it after a miss. Measures the second half, and returns its keys.

    With `keys_max`, Valkey's memory limit is adjusted so that Valkey holds this many keys.
    """
    began, misses, sizes, half = time.monotonic(), 0, [], len(reads) // 2
    with server.client() as client, client.pipeline(transaction=False) as pipeline:
        for first in range(0, len(reads), PIPELINE):
            time.sleep(max(0, began + REPLAY_SECONDS * first / len(reads) - time.monotonic()))
            keys = reads[first : first + PIPELINE]
            for key in keys:
                pipeline.get(key)
            missed = {key for key, value in zip(keys, pipeline.execute(), strict=True) if not value}
            for key in missed:
                pipeline.set(key, VALUE)
            pipeline.execute()
            if first >= half:
                misses += len(missed)
                if first % (20 * PIPELINE) == 0:
                    sizes.append(client.dbsize())
            elif keys_max:
                memory = client.info("memory")
                used = memory["used_memory"] - memory["mem_not_counted_for_evict"]
                room = int(keys_max - client.dbsize()) * ENTRY_BYTES
                client.config_set("maxmemory", used + room)
    table.row(title, fmean(sizes), f"{1 - misses / half:.1%}")
    return fmean(sizes)


def evictions(options: Namespace) -> None:
    """Compare the writes a second of a full cache and of a cache that never fills."""
    table.header("engine", "pipeline", "empty", "full", "full / empty")
    new_keys = f"-t set -d {len(VALUE)} -r {2**31 - 1}"
    for engine in options.engines:
        settings = [f"storage.engine={engine}"]
        with (
            ringfort(options.executable, settings=settings) as [empty],
            ringfort(options.executable, settings=settings) as [full],
        ):
            empty.set_quota("cache", "--redis 0 --evict --limit 64GiB")
            full.set_quota("cache", f"--redis 0 --evict --limit {options.entries * ENTRY_BYTES}")
            rate(full, f"{new_keys} -n {2 * options.entries} -P 16")
            assert full.metric("ringfort_quota_evicted_keys_total") > 0
            for pipeline in (1, 16):
                flags = f"{new_keys} -P {pipeline} --duration {options.seconds}"
                rounds = [(rate(empty, flags), rate(full, flags)) for _ in range(options.rounds)]
                of_empty, of_full = zip(*rounds, strict=True)
                ratio = table.ratio(of_full, of_empty)
                table.row(f"`{engine}`", pipeline, median(of_empty), median(of_full), ratio)
