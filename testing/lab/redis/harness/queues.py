"""Runs the applications of `programs`: one producer and two workers for each job queue."""

import time
from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from . import table
from .processes import Process, output, scratch, wait_until
from .servers import ringfort, valkey

PROGRAMS = {
    "celery": ["python", "-m", "programs.on_celery"],
    "rq": ["python", "-m", "programs.on_rq"],
    "sidekiq": ["ruby", "programs/on_sidekiq.rb"],
    "bullmq": ["node", "programs/on_bullmq.js"],
}
# The application for streaQ only produces and works.
COMMANDS = {**PROGRAMS, "streaq": ["python", "-m", "programs.on_streaq"]}


@dataclass
class Application:
    ledger: Path
    producer: Process
    workers: list[Process]
    submitted: int = 0
    exits: int = 0

    def submit(self, count: int) -> None:
        """Has the producer enqueue further jobs."""
        pipe, first = self.producer.child.stdin, self.submitted
        assert pipe is not None
        self.submitted += count
        pipe.write(b"".join(b"%d\n" % number for number in range(first, self.submitted)))
        pipe.flush()

    def numbers(self, name: str) -> list[str]:
        """The jobs that are `accepted`, `failed` or `done`."""
        file = self.ledger / name
        return file.read_text().split() if file.exists() else []

    def supervise(self) -> None:
        """Counts the workers that have exited, and starts them again."""
        self.producer.require_running()
        for worker in self.workers:
            if not worker.is_running():
                print("A worker has exited:", *worker.last_output().splitlines()[-1:])
                self.exits += 1
                worker.start()

    def await_count(self, count: int, *names: str) -> None:
        def is_reached() -> bool:
            self.supervise()
            return sum(len(self.numbers(name)) for name in names) >= count

        wait_until(f"{count} jobs to be {' or '.join(names)}", is_reached, 300)

    def rate(self, count: int) -> float:
        """Enqueues jobs while the workers run them. Returns the jobs a second."""
        began = time.time()
        self.submit(count)
        self.await_count(self.submitted, "done")
        assert sorted(map(int, self.numbers("done"))) == list(range(self.submitted))
        assert self.exits == 0
        return count / ((self.ledger / "done").stat().st_mtime - began)


@contextmanager
def application(
    queue: str, port: int, sentinels: Sequence[int] = (), variants: Sequence[str] = ()
) -> Iterator[Application]:
    """Starts an application, and waits until its first jobs have run."""
    with scratch() as ledger, ExitStack() as stack:
        environment = {**variables(port, sentinels), "LEDGER": str(ledger)}
        environment["VARIANTS"] = " ".join(variants)
        processes = []
        for index, role in enumerate(["produce", "work", "work"]):
            processes.append(Process([*COMMANDS[queue], role], ledger / str(index), environment))
            stack.callback(processes[-1].kill)
        started = Application(ledger, processes[0], processes[1:])
        try:
            started.rate(100)
            yield started
        except Exception as error:
            for process in processes:
                error.add_note(f"{' '.join(process.command)}:\n{process.last_output()}")
            raise


def variables(port: int, sentinels: Sequence[int] = ()) -> dict[str, str]:
    return {"REDIS_PORT": str(port), "SENTINEL_PORTS": " ".join(map(str, sentinels))}


def jobs(options: Namespace) -> None:
    """Compare the jobs a second of each queue on Valkey and one node."""
    table.header("queue", "Valkey", "one node", "one node / Valkey")
    for queue in options.queues:
        with (
            valkey() as peer,
            ringfort(options.executable) as [node],
            application(queue, peer.port) as on_peer,
            application(queue, node.port) as on_node,
        ):
            count = int(min(on_peer.rate(500), on_node.rate(500)) * options.seconds)
            rounds = [(on_peer.rate(count), on_node.rate(count)) for _ in range(options.rounds)]
        theirs, ours = zip(*rounds, strict=True)
        table.row(queue, median(theirs), median(ours), table.ratio(ours, theirs))


def empty(options: Namespace) -> None:
    """Fill each queue, and empty it as the manual says."""
    table.header("queue", "jobs", "seconds to fill and empty", "keys left")
    for queue in options.queues:
        with ringfort(options.executable) as [node]:
            began = time.monotonic()
            output([*PROGRAMS[queue], "empty", str(options.jobs)], variables(node.port))
            keys = node.call("DBSIZE")
            table.row(queue, options.jobs, time.monotonic() - began, keys)
            assert keys < 10, "the keys of jobs are left"
