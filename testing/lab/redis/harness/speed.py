"""Runs valkey-benchmark against Valkey and Ringfort in interleaved rounds."""

import csv
import shlex
from argparse import Namespace
from statistics import median

from . import table
from .processes import output
from .servers import HOST, Server, ringfort, valkey

KEYS = 100_000
# The tests of valkey-benchmark, except strings and functions. Each pop follows its push.
OTHERS = [
    *["ping_inline", "ping_mbulk", "lpush", "rpush", "lpop", "rpop", "sadd", "spop", "hset"],
    *["zadd", "zpopmin", "lrange_100", "lrange_300", "lrange_500", "lrange_600"],
    *["mset", "mget", "xadd"],
]


def commands(options: Namespace) -> None:
    """Compare the built-in tests of valkey-benchmark on Valkey and one node."""
    with valkey() as peer, ringfort(options.executable) as [node]:
        table.header("test", "Valkey", "one node", "one node / Valkey")
        for test in options.tests:
            # With a count instead of a duration, both systems hold equal data, and pops find some.
            requests = options.requests // (5 if test.startswith("lrange") else 1)
            flags = f"-t {test} -n {requests}"
            rounds = [(rate(peer, flags), rate(node, flags)) for _ in range(options.rounds)]
            theirs, ours = zip(*rounds, strict=True)
            table.row(test, median(theirs), median(ours), table.ratio(ours, theirs))


def benchmark(server: Server, flags: str) -> list[str]:
    """The command line of valkey-benchmark, which fails at the first error reply."""
    return ["valkey-benchmark", "-h", HOST, "-p", str(server.port), "--csv", *shlex.split(flags)]


def figures(server: Server, flags: str) -> dict[str, str]:
    """The result of the last test, by the titles of valkey-benchmark."""
    *_, last = csv.DictReader(output(benchmark(server, f"-r {KEYS} {flags}")).splitlines())
    return last


def rate(server: Server, flags: str) -> float:
    return float(figures(server, flags)["rps"])
