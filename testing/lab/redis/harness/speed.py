"""Runs valkey-benchmark against Valkey and Ringfort in interleaved rounds."""

import csv
import itertools
from argparse import Namespace
from statistics import median

from . import table
from .processes import output
from .servers import HOST, Server, leader, ringfort, valkey

KEYS = 100_000
STRINGS = ["set", "get", "incr"]
# The other tests of valkey-benchmark, except those of functions. Each pop follows its push.
OTHERS = [
    *["ping_inline", "ping_mbulk", "lpush", "rpush", "lpop", "rpop", "sadd", "spop", "hset"],
    *["zadd", "zpopmin", "lrange_100", "lrange_300", "lrange_500", "lrange_600"],
    *["mset", "mget", "xadd"],
]


def strings(options: Namespace) -> None:
    """Compare SET, GET and INCR on Valkey, one node and three nodes."""
    with (
        valkey() as peer,
        ringfort(options.executable) as [single],
        ringfort(options.executable, 3) as nodes,
    ):
        for server in (peer, single, nodes[0]):
            rate(server, f"-t set --sequential -n {KEYS} -P 100")
        table.header(
            *["test", "clients", "pipeline", "Valkey", "one node", "three nodes"],
            *["one node / Valkey", "three nodes / one node"],
        )
        for pipeline, clients, test in itertools.product([1, 16], [50, 1000], options.tests):
            flags = f"-t {test} -c {clients} -P {pipeline} --duration {options.seconds}"
            entry = nodes[nodes.index(leader(nodes)) - options.follower]
            rounds = [
                [rate(server, flags) for server in (peer, single, entry)]
                for _ in range(options.rounds)
            ]
            theirs, one, three = zip(*rounds, strict=True)
            ratios = table.ratio(one, theirs), table.ratio(three, one)
            table.row(test, clients, pipeline, *map(median, (theirs, one, three)), *ratios)


def commands(options: Namespace) -> None:
    """Compare the other tests of valkey-benchmark on Valkey and one node."""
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
    return ["valkey-benchmark", "-h", HOST, "-p", str(server.port), "--csv", *flags.split()]


def rate(server: Server, flags: str) -> float:
    *_, last = csv.DictReader(output(benchmark(server, f"-r {KEYS} {flags}")).splitlines())
    return float(last["rps"])
