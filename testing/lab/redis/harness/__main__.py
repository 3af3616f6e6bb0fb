"""The command line."""

import os
from argparse import ArgumentDefaultsHelpFormatter, ArgumentParser, Namespace
from collections.abc import Callable

from . import (
    cache,
    clients,
    compare,
    database,
    failover,
    faults,
    large,
    long,
    move,
    queues,
    share,
    speed,
    suites,
    tracking,
)

HELP = {
    "basic": "run Celery without the manual's settings for rolling upgrades",
    "beside": "the path of another executable, which is measured in the same rounds",
    "connections": "the number of connections with client tracking",
    "elements": "the size of each collection",
    "engines": "the storage engines",
    "entries": "the number of keys that fit into the cache",
    "faults": "what happens to a server; harness/faults.py describes each",
    "follower": "connect to a follower of the three nodes, and not to the leader",
    "jobs": "the number of jobs for each queue",
    "keys": "the number of sessions",
    "kill": "kill the leader while the import follows",
    "kills": "how often a server fails",
    "limit": "the limit of the cache, in MiB",
    "loads": "the rows of the tables; harness/loads.py describes most of them",
    "megabytes": "the size of the writes of the script",
    "memory": "the memory limit of each node, in MiB",
    "patience": "the seconds after which a load ends, and the steps run on what is loaded",
    "prefork": "run Celery with its default pool, and with tasks of 100 ms",
    "queues": "the job queues",
    "requests": "the requests of one measurement",
    "rounds": "the number of measurements of each system",
    "seconds": "the duration of one measurement",
    "size": "the size of the larger database, in MiB",
    "suites": "the libraries",
    "tests": "the tests of valkey-benchmark",
}

parser = ArgumentParser(prog="cargo xtask redis")
commands = parser.add_subparsers(required=True, metavar="COMMAND")


def add(run: Callable[[Namespace], None], **defaults: int | str | list[str]) -> None:
    """Adds a command that is named after its function, with an option for each default."""
    command = commands.add_parser(
        run.__name__, help=run.__doc__, formatter_class=ArgumentDefaultsHelpFormatter
    )
    command.set_defaults(run=run, executable=os.environ["RINGFORT_TEST_BINARY"])
    for name, default in defaults.items():
        flag, text = f"--{name}", HELP[name]
        if isinstance(default, list):
            command.add_argument(flag, nargs="+", choices=default, default=default, help=text)
        elif isinstance(default, bool):
            command.add_argument(flag, action="store_true", help=text)
        else:
            command.add_argument(flag, type=type(default), default=default, help=text)


QUEUES = list(queues.PROGRAMS)
add(clients.clients)
add(suites.suites, suites=list(suites.SUITES))
add(queues.empty, queues=QUEUES, jobs=100_000)
add(
    failover.failover,
    queues=QUEUES,
    faults=list(faults.FAULTS),
    jobs=20_000,
    kills=5,
    basic=False,
    prefork=False,
)
add(queues.jobs, queues=QUEUES, rounds=3, seconds=3)
add(
    compare.compare,
    loads=compare.NAMES,
    engines=cache.ENGINES,
    rounds=5,
    seconds=1,
    follower=False,
    beside="",
)
add(speed.commands, tests=speed.OTHERS, rounds=3, requests=25_000)
add(large.large, elements=10_000_000)
add(large.churn, elements=100_000, seconds=600)
add(database.database, size=6144, patience=1200)
add(move.move, keys=1_000_000, kill=False)
add(long.scaling, elements=1_000_000)
add(long.neighbours, megabytes=300)
add(cache.hits, engines=cache.ENGINES, entries=10_000)
add(cache.evictions, engines=cache.ENGINES, entries=50_000, rounds=3, seconds=3)
add(tracking.tracking, connections=10_000, memory=1024, requests=2000, rounds=5)
add(share.share, engines=cache.ENGINES, limit=256, seconds=600)

options = parser.parse_args()
options.run(options)
