"""Moves a loaded server into Ringfort and back, as the manual describes it."""

import json
import random
import shutil
import signal
import time
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from typing import Any

from . import table
from .processes import Process, output, scratch, wait_until
from .queues import Application, application
from .servers import HOST, Server, leader, ringfort, valkey

FILL = """for i = ARGV[1], ARGV[2] do
    redis.call('set', 'session:' .. i, string.rep('s', 100), 'ex', 86400)
    if i % 10 == 0 then
        redis.call('zadd', 'seen', i, i)
        redis.call('xadd', 'orders', '*', 'session', i)
    end end"""


def move(options: Namespace) -> None:
    """Move keys from redis-server to three nodes under load, and back again."""
    program = shutil.which("redis-server") or "valkey-server"
    with (
        valkey(program=program) as old,
        ringfort(options.executable, 3) as nodes,
        scratch() as directory,
    ):
        old.call("CONFIG", "SET", "appendonly", "no")
        for first in range(0, options.keys, 10_000):
            old.call("EVAL", FILL, 0, first, min(first + 10_000, options.keys) - 1)
        old.call("XGROUP", "CREATE", "orders", "billing", "$")
        print(output([program, "--version"]), end="")
        table.header("step", "seconds", "equal keys")
        endpoints = [f"--endpoint=http://{HOST}:{node.http_port}" for node in nodes]

        def command(verb: str, *flags: str) -> list[str]:
            return [options.executable, "redis", verb, old.url, "-o", "json", *endpoints, *flags]

        with load(old, options.keys):
            began = time.monotonic()
            follower = Process(command("import", "--follow"), directory / "log")
            wait_until("the first copy", lambda: lags(follower), 3600)
            table.row("copy and compare, under load", f"{time.monotonic() - began:.1f}", "")
            if options.kill:
                victim = leader(nodes)
                victim.process.kill()
                victim.process.start()
            wait_until("further rounds", lambda: len(lags(follower)) >= 20, 600)
            table.row("longest of the last ten rounds", f"{max(lags(follower)[-10:]):.1f}", "")
            began = time.monotonic()
        follower.child.send_signal(signal.SIGINT)
        assert follower.child.wait(600) == 0, follower.last_output()
        show("pause of the move", began, follower.last_output())

        # A plain import that finds every key is a second, independent comparison.
        report = show("compare again", time.monotonic(), output(command("import")))
        assert report["only_in_ringfort"] == 0 and report["imported"] == 0, report
        with load(nodes[0], options.keys) as jobs:
            jobs.await_count(300, "done")
        export = command("export", "--replace", "--delete-extra")
        show("export and compare", time.monotonic(), output(export))
        for question in (["XINFO GROUPS", "orders"], ["XPENDING", "orders", "billing"]):
            assert old.call(*question) == nodes[0].call(*question), question


def lags(follower: Process) -> list[float]:
    """The seconds by which the import was behind in each of its lines."""
    follower.require_running()
    lines = follower.log.read_text().split("\n")[:-1]
    return [json.loads(line)["behind_ms"] / 1000 for line in lines if "behind_ms" in line]


def show(step: str, began: float, printed: str) -> Any:
    report = json.loads(printed.splitlines()[-1])
    assert report["different"] == [], report
    table.row(step, f"{time.monotonic() - began:.1f}", report["equal"])
    return report


@contextmanager
def load(server: Server, keys: int) -> Iterator[Application]:
    """Runs the writers. At the end, BullMQ finishes its jobs, and some entries stay pending."""
    stop = Event()
    with application("bullmq", server.port) as jobs, ThreadPoolExecutor() as pool:
        writer = pool.submit(write, server, keys, jobs, stop)
        try:
            yield jobs
        finally:
            stop.set()
            writer.result()
        jobs.await_count(jobs.submitted, "done")
        wait_until("the last job", lambda: server.call("LLEN", "bull:jobs:active") == 0)


def write(server: Server, keys: int, jobs: Application, stop: Event) -> None:
    """Each second, changes up to 1,000 sessions, and adds up to 50 jobs and 50 entries."""
    with server.client() as client:
        while not stop.wait(0.02):
            jobs.submit(1)
            closed, *active = random.sample(range(keys), 20)
            pipeline = client.pipeline(transaction=False)
            for number in active:
                pipeline.set(f"session:{number}", random.randbytes(50).hex(), ex=86400)
            pipeline.delete(f"session:{closed}")
            pipeline.zadd("seen", {str(closed): time.time()})
            pipeline.xadd("orders", {"session": closed}, maxlen=keys // 10)
            pipeline.xreadgroup("billing", f"worker-{closed % 3}", {"orders": ">"})
            entry = pipeline.execute()[-2]
            if closed % 20:
                client.xack("orders", "billing", entry)
