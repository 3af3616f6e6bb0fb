"""Measures how the cost of operating one Redis database grows with its size.

Three nodes use the engine `lsm` and 512 MiB of memory each. The disk needs about seven times the
size of the database. On a busy machine, the CPU times are more reliable than the wall times.
"""

import hashlib
import json
import random
import shutil
import time
from argparse import Namespace
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import redis

from . import large, table
from .large import MIB
from .processes import Process, output, scratch, wait_until
from .servers import HOST, Node, free_port, ringfort, start_node

# With a limit on the rate of snapshots, a move would measure only that limit.
SETTINGS = [*large.SETTINGS, "limits.snapshot_bytes_per_second=0"]
VALUE_BYTES = 4096
# Values are slices of random bytes. The pool is far larger than a compressor's window.
POOL_BYTES = 64 * MIB
BATCH_KEYS = 128
LOADERS = 4
GETS = 20_000
WAIT_SECONDS = 600
# The writes beside the second move, in keys a second.
WRITE_RATE = 250


def database(options: Namespace) -> None:
    """Load, read, restart, back up and move one database, at a tenth of its size and in full."""
    for size in (options.size * MIB // 10, options.size * MIB):
        with ringfort(options.executable, 3, SETTINGS) as nodes, ExitStack() as stack:
            run = Run(options.executable, nodes, stack)
            table.header(f"{size // MIB:,} MiB", "seconds", "CPU seconds", "peak MiB", "notes")
            run.step("load", partial(run.load, size // VALUE_BYTES, options.patience))
            run.measure(f"{GETS:,} gets", partial(run.read, GETS))
            run.measure("DBSIZE", run.count)
            run.step("restart", run.restart)
            victim = run.leader()
            run.measure("failover", partial(run.fail_over, victim))
            run.step("return of the node", partial(run.start, [victim]))
            run.step("backup", run.back_up)
            seconds = run.step("move", partial(run.move, WAIT_SECONDS, 0))
            run.step("move beside writes", partial(run.move, 30 + 2 * seconds, WRITE_RATE))


class Run:
    """A cluster and the keys of its database 0. An action may return a note for the table."""

    def __init__(self, executable: str, nodes: Sequence[Node], stack: ExitStack) -> None:
        self.executable = executable
        self.nodes = list(nodes)
        self.stack = stack
        self.pool = random.Random(0).randbytes(POOL_BYTES + VALUE_BYTES)
        self.keys = 0
        self.killed_cpu_seconds = 0.0

    def step(self, title: str, action: Callable[[], str | None]) -> float:
        """Measures an action, and then checks the data."""
        seconds = self.measure(title, action)
        self.count()
        self.read(large.SAMPLE)
        return seconds

    def measure(self, title: str, action: Callable[[], str | None]) -> float:
        """Prints the time, the CPU time of all nodes, and the highest memory of one node."""
        for node in self.running():
            # Resets the peak of the resident memory; see proc(5).
            Path(f"/proc/{node.process.child.pid}/clear_refs").write_text("5")
        began, cpu = time.monotonic(), self.cpu_seconds()
        note = action()
        seconds, cpu = time.monotonic() - began, self.cpu_seconds() - cpu
        peak = max(map(peak_mib, self.running()))
        table.row(title, f"{seconds:.1f}", f"{cpu:.1f}", peak, note or "")
        return seconds

    def load(self, keys: int, seconds: float) -> str:
        """Writes the keys, and waits until the compactions have ended."""
        began, slowest = time.monotonic(), 0.0
        with connect(self.leader()) as client, ThreadPoolExecutor(LOADERS) as loaders:
            while self.keys < keys and time.monotonic() < began + seconds:
                part = range(self.keys, min(self.keys + 64 * BATCH_KEYS, keys))
                batches = [part[at : at + BATCH_KEYS] for at in range(0, len(part), BATCH_KEYS)]
                slowest = max(slowest, *loaders.map(partial(self.write, client), batches))
                self.keys = part.stop
        seconds = time.monotonic() - began
        self.await_caught_up()
        wait_until("the compactions to end", self.is_idle, WAIT_SECONDS)
        size = self.keys * VALUE_BYTES
        written = self.total("engine_written_bytes") / size / len(self.nodes)
        return (
            f"{size / MIB:,.0f} MiB in {seconds:.0f} s, slowest write {slowest:.1f} s, "
            f"write amplification {written:.1f}, "
            f"{self.total('raft_snapshots_installed'):.0f} snapshots installed"
        )

    def write(self, client: redis.Redis, numbers: Sequence[int]) -> float:
        """Returns the seconds until the write has succeeded. Prints each error."""

        def attempt() -> bool:
            try:
                return client.mset(dict(map(self.entry, numbers)))
            except redis.RedisError as error:
                print(f"A write is repeated after {error!r}", flush=True)
                time.sleep(1)
                return False

        began = time.monotonic()
        wait_until("a write", attempt, WAIT_SECONDS)
        return time.monotonic() - began

    def read(self, count: int) -> None:
        with connect(self.leader()) as client, client.pipeline(transaction=False) as pipeline:
            for _ in range(count // 50):
                entries = [self.entry(number) for number in self.sample(50)]
                for key, _ in entries:
                    pipeline.get(key)
                for (key, value), found in zip(entries, pipeline.execute(), strict=True):
                    assert found == value, f"{key} has a wrong value"

    def count(self) -> None:
        with connect(self.leader()) as client:
            found = client.dbsize()
        assert found == self.keys, f"DBSIZE is {found} instead of {self.keys}"

    def restart(self) -> None:
        for node in self.nodes:
            self.kill(node)
        self.start(self.nodes)

    def fail_over(self, victim: Node) -> None:
        self.kill(victim)
        with connect(self.running()[0]) as client:
            self.write(client, [0])

    def back_up(self) -> str:
        with scratch() as directory:
            command = [*self.leader().command("backup create -o json"), f"{directory}/"]
            report = json.loads(output(command))
            assert report["keys"] == self.keys, report
            return f"{report['bytes'] / MIB:,.0f} MiB"

    def move(self, seconds: float, write_rate: int) -> str:
        """Drains a follower into a new node. Beside writes, an unfinished move is a result."""
        source = self.leader()
        old = self.nodes[self.nodes.index(source) - 1]
        name, began, written = old.directory.name, time.monotonic(), 0
        new = self.join(beside=old)
        # A drain is refused while the new node is not up, because no other node is in its zone.
        new.await_ready()
        wait_until("the node to join", lambda: new.directory.name in members(source))
        command = source.command(f"cluster drain {name} --yes --wait")
        drain = Process(command, old.directory.with_suffix(".drain"))
        self.stack.callback(drain.kill)
        with connect(source) as client:
            while drain.is_running():
                if time.monotonic() > began + seconds:
                    assert write_rate, f"the move has not ended within {seconds} s"
                    received = new.metric("ringfort_engine_written_bytes_total") / MIB
                    return f"NOT FINISHED: the new node has stored {received:,.0f} MiB"
                time.sleep(0.2)
                if due := min(int((time.monotonic() - began) * write_rate) - written, BATCH_KEYS):
                    self.write(client, self.sample(due))
                    written += due
        assert drain.child.returncode == 0, drain.last_output()
        self.kill(old)
        self.nodes.remove(old)
        shutil.rmtree(old.directory)
        output(source.command(f"cluster remove {name} --yes"))
        return f"the new node has {large.disk_mib(new)[1]:,.0f} MiB of tables"

    def join(self, beside: Node) -> Node:
        """Starts another node in the zone of a node."""
        known = members(beside)
        own = known[beside.directory.name]
        data = beside.directory.with_name(str(max(map(int, known)) + 1))
        settings = [*SETTINGS, f"node.zone={own['zone']}", f"cluster.seeds={own['peer']}"]
        node = start_node(self.executable, data, f"{HOST}:{free_port()}", settings)
        self.stack.callback(node.process.kill)
        self.nodes.append(node)
        return node

    def start(self, nodes: Sequence[Node]) -> None:
        for node in nodes:
            node.process.start()
        for node in nodes:
            node.await_ready()
        self.await_caught_up()

    def kill(self, node: Node) -> None:
        self.killed_cpu_seconds += node.process.cpu_seconds()
        node.process.kill()

    def await_caught_up(self) -> None:
        for node in self.nodes:
            wait_until("a node to catch up", node.is_caught_up, WAIT_SECONDS)

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(2)
        return self.cpu_seconds() - before < 0.2

    def entry(self, number: int) -> tuple[str, bytes]:
        """A key and its value. Keys are hashes, so they arrive in random order, as sessions do."""
        key = hashlib.blake2b(b"%d" % number, digest_size=8).hexdigest()
        offset = int(key, 16) % POOL_BYTES
        return key, self.pool[offset : offset + VALUE_BYTES]

    def sample(self, count: int) -> list[int]:
        return random.choices(range(self.keys), k=count)

    def leader(self) -> Node:
        nodes = {node.directory.name: node for node in self.nodes}
        return wait_until("a leader", lambda: nodes.get(self.nodes[0].route().get("leader")))

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.process.is_running()]

    def cpu_seconds(self) -> float:
        return self.killed_cpu_seconds + sum(node.process.cpu_seconds() for node in self.running())

    def total(self, counter: str) -> float:
        return sum(node.metric(f"ringfort_{counter}_total") for node in self.nodes)


def connect(node: Node) -> redis.Redis:
    return node.client(WAIT_SECONDS, decode=False)


def members(node: Node) -> dict[str, dict[str, str]]:
    return {member["id"]: member for member in json.loads(node.get("/v1/cluster/nodes"))["nodes"]}


def peak_mib(node: Node) -> float:
    status = Path(f"/proc/{node.process.child.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) / 1024
