"""A small application for each job queue. All take the same arguments and variables.

    work       runs jobs; each job appends its number to the file `done`
    produce    enqueues each number of standard input, and appends it to `accepted` or `failed`
    empty N    enqueues N jobs, removes them as the manual says, and checks that none is left

The files are in the directory `LEDGER`. `REDIS_PORT` is the port of the server. If
`SENTINEL_PORTS` is not empty, those Sentinels name the server instead.

The programs `cache_…` read the key `price` through a local cache, without end. They append a
value to the file `seen` when they have read that value `READS` times in a row.
"""

import os
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path

HOST = "127.0.0.1"
PORT = int(os.environ["REDIS_PORT"])
SENTINEL_PORTS = [int(port) for port in os.environ["SENTINEL_PORTS"].split()]
TIMEOUT_SECONDS = 35


def record(name: str, number: int) -> None:
    with Path(os.environ["LEDGER"], name).open("a") as file:
        file.write(f"{number}\n")


def produce(enqueue: Callable[[int], object]) -> None:
    for number in map(int, sys.stdin):
        try:
            enqueue(number)
        except Exception:
            traceback.print_exc()
            record("failed", number)
            # Otherwise a short outage would use up all numbers.
            time.sleep(0.5)
        else:
            record("accepted", number)
