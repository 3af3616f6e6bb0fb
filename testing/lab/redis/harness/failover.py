"""Counts what each job queue loses or repeats while servers fail."""

import itertools
import re
import time
from argparse import Namespace

from . import table
from .faults import FAULTS, Setup
from .processes import wait_until
from .queues import Application, application
from .servers import Server

# A run ends when no job has run for this long. BullMQ needs up to 90 s to notice a stalled job.
QUIET_SECONDS = {"celery": 20, "rq": 20, "sidekiq": 20, "bullmq": 100}
WAITING = {
    "celery": "celery",
    "rq": "rq:queue:default",
    "sidekiq": "queue:default",
    "bullmq": "bull:jobs:wait",
}
# Commands that list unfinished jobs. Celery and RQ recover such jobs long after a run has ended.
UNFINISHED = {
    "celery": ["HVALS unacked"],
    "rq": [
        "LRANGE rq:queue:default:intermediate 0 99",
        "ZRANGE rq:wip:default 0 99",
        "ZRANGE rq:failed:default 0 99",
    ],
    "sidekiq": [],
    "bullmq": ["LRANGE bull:jobs:active 0 99"],
}


def failover(options: Namespace) -> None:
    """Work off each queue on three servers, while one server after another fails."""
    table.header(
        *["fault", "queue", "accepted", "lost", "awaiting recovery", "repeated"],
        *["errors of the producer", "exits of workers"],
    )
    broken = []
    for fault, queue in itertools.product(options.faults, options.queues):
        variants = ["prefork"] if options.prefork else []
        if fault == "stop-connected" and not options.basic:
            variants.append("rolling")
        with (
            FAULTS[fault](options.executable) as setup,
            application(queue, setup.port, setup.sentinels, variants) as running,
        ):
            for left in range(options.kills, 0, -1):
                fail_once(setup, running, (options.jobs - running.submitted) // left)
                await_workers(setup.victim(), running, queue)
            unfinished = await_end(setup.victim(), running, queue)
            accepted, done = set(running.numbers("accepted")), running.numbers("done")
            missing = accepted - set(done)
            lost, repeated = len(missing - unfinished), len(done) - len(set(done))
            counts = (
                lost,
                len(missing) - lost,
                repeated,
                options.jobs - len(accepted),
                running.exits,
            )
        table.row(fault, queue, len(accepted), *counts)
        # The other faults leave commands in doubt. The manual says why Celery needs its settings.
        is_exact = fault == "stop-connected" and (queue != "celery" or variants == ["rolling"])
        if (fault == "kill-leader" and any(counts)) or (is_exact and (missing or repeated)):
            broken.append(f"{queue} with {fault}")
    if broken:
        raise SystemExit(f"A guarantee is broken for {', '.join(broken)}.")


def fail_once(setup: Setup, running: Application, jobs: int) -> None:
    """Ends a server while jobs are enqueued and run, and restarts it after the failover."""
    victim = setup.victim()
    running.submit(jobs)
    running.await_count(running.submitted - jobs + jobs // 10, "accepted", "failed")
    victim.process.child.send_signal(setup.signal)
    victim.process.child.wait()
    setup.await_failover(victim)
    victim.process.start()
    victim.await_ready()
    running.await_count(running.submitted, "accepted", "failed")


def await_workers(server: Server, running: Application, queue: str) -> None:
    """Waits until the workers have taken all jobs."""

    def is_empty() -> bool:
        running.supervise()
        return not client.exists(WAITING[queue])

    with server.client() as client:
        wait_until("the queue to be empty", is_empty, 900)


def await_end(server: Server, running: Application, queue: str) -> set[str]:
    """Waits until all jobs have run, or none runs any more. Returns the unfinished jobs."""
    count, progressed = 0, time.monotonic()
    while True:
        await_workers(server, running, queue)
        held = [item for command in UNFINISHED[queue] for item in server.call(*command.split())]
        done = running.numbers("done")
        if len(done) > count:
            count, progressed = len(done), time.monotonic()
        is_complete = not held and set(running.numbers("accepted")) <= set(done)
        if is_complete or time.monotonic() - progressed > QUIET_SECONDS[queue]:
            return set(re.findall(r"job-(\d+)", " ".join(held)))
        time.sleep(0.5)
