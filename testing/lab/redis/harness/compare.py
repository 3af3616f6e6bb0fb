"""Compares Ringfort with Valkey. Each load gets new servers, which take turns in each round."""

from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from statistics import median

from . import table
from .loads import GET, LOADS, SCRIPTS, SET, Load
from .processes import WORK, Process, output, scratch, wait_until
from .queues import application
from .servers import HOST, Server, leader, ringfort, valkey
from .speed import benchmark, figures, rate

SLOW_SYNC_US = 1000
# Each waits for two of the three copies, as Ringfort does. The faster one counts.
WAITS = ["WAIT 1 0", "WAITAOF 1 1 0"]
MEMORY_KEYS = 1_000_000
NAMES = [*LOADS, "bullmq", "get-beside-set", "memory"]


@dataclass
class System:
    title: str
    # Clients connect to the first server.
    servers: Sequence[Server]
    is_valkey: bool = False

    def cpu_seconds(self) -> float:
        return sum(server.process.cpu_seconds() for server in self.servers)


@dataclass(order=True)
class Sample:
    rate: float
    cpu_us: float


def compare(options: Namespace) -> None:
    """Compare the rate, the CPU time, the latency and the memory of Ringfort and Valkey."""
    table.header(
        *["load", "system", "commands a second", "CPU µs for each"],
        *["rate / Valkey", "in single rounds"],
    )
    for name in filter(LOADS.__contains__, options.loads):
        load = LOADS[name]
        with started(options, load) as systems:
            fill(systems, load)
            runs = [partial(run_load, system, load, options.seconds) for system in systems]
            print_rounds(name, systems, runs, options.rounds)
    if "bullmq" in options.loads:
        compare_jobs(options)
    if "get-beside-set" in options.loads:
        compare_reads_beside_writes(options)
    if "memory" in options.loads:
        compare_memory(options)


@contextmanager
def started(options: Namespace, load: Load) -> Iterator[list[System]]:
    """Valkey, followed by Ringfort with each executable and engine."""
    variables = slow_disk() if load.has_slow_disk else {}
    executables = {"": options.executable, "beside, ": options.beside}
    with ExitStack() as stack:
        systems = [System("Valkey", stack.enter_context(valkeys(load.nodes, variables)), True)]
        for prefix, executable in executables.items():
            for engine in options.engines if executable else []:
                settings = [f"storage.engine={engine}"]
                cluster = ringfort(executable, load.nodes, settings, variables=variables)
                nodes = stack.enter_context(cluster)
                if variables and not nodes[0].process.has_loaded(variables["LD_PRELOAD"]):
                    raise SystemExit(f"A static executable has no slow syncs: {executable}")
                first = nodes.index(leader(nodes)) - options.follower
                systems.append(System(f"{prefix}`{engine}`", nodes[first:] + nodes[:first]))
        yield systems


@contextmanager
def valkeys(count: int, variables: Mapping[str, str]) -> Iterator[list[Server]]:
    """A primary and its replicas."""
    with ExitStack() as stack:
        primary = stack.enter_context(valkey("repl-diskless-sync-delay 0", variables=variables))
        setting = f"replicaof {HOST} {primary.port}"
        replicas = [stack.enter_context(valkey(setting)) for _ in range(count - 1)]
        wait_until("the replicas", lambda: primary.call("WAIT", count - 1, 100) == count - 1)
        yield [primary, *replicas]


@cache
def slow_disk() -> dict[str, str]:
    """The environment of a server whose syncs are slow."""
    library, source = WORK / "slow_sync.so", Path(__file__).with_name("slow_sync.c")
    flags = ["-O2", "-shared", "-fPIC", f"-DSYNC_US={SLOW_SYNC_US}"]
    output(["cc", *flags, "-o", str(library), str(source)])
    return {"LD_PRELOAD": str(library)}


def fill(systems: Sequence[System], load: Load) -> None:
    for system in systems:
        rate(system.servers[0], load.flags(load.fill, f"--sequential -n {load.keys} -P 10"))
        for script in SCRIPTS:
            system.servers[0].call("SCRIPT", "LOAD", script)


def run_load(system: System, load: Load, seconds: int) -> Sample:
    def run(command: str, pipeline: int, counted_share: float) -> Sample:
        before = system.cpu_seconds()
        flags = load.flags(command, f"-P {pipeline} --duration {seconds}")
        counted = counted_share * rate(system.servers[0], flags)
        return Sample(counted, 1e6 * (system.cpu_seconds() - before) / (counted * seconds))

    if not system.is_valkey or load.nodes == 1:
        return run(load.command, load.pipeline, 1)
    # Each pipeline ends with one wait, which is not counted as a command.
    share = load.pipeline / (load.pipeline + 1)
    return max(run(f"{load.pipeline} {load.command} ';' {wait}", 1, share) for wait in WAITS)


def print_rounds(
    name: str, systems: Sequence[System], runs: Sequence[Callable[[], Sample]], rounds: int
) -> None:
    by_system = list(zip(*[[run() for run in runs] for _ in range(rounds)], strict=True))
    theirs = [sample.rate for sample in by_system[0]]
    for system, samples in zip(systems, by_system, strict=True):
        rates = [sample.rate for sample in samples]
        ratios = [table.ratio(rates, theirs), table.scatter(rates, theirs)]
        cpu_us = f"{median(sample.cpu_us for sample in samples):.2f}"
        table.row(
            name, system.title, median(rates), cpu_us, *["", ""] if system.is_valkey else ratios
        )


def compare_jobs(options: Namespace) -> None:
    """Counts the jobs of BullMQ instead of commands."""

    def run(system: System, run_jobs: Callable[[int], float], count: int) -> Sample:
        before, jobs_rate = system.cpu_seconds(), run_jobs(count)
        return Sample(jobs_rate, 1e6 * (system.cpu_seconds() - before) / count)

    with started(options, Load(SET)) as systems, ExitStack() as stack:
        queues = [stack.enter_context(application("bullmq", it.servers[0].port)) for it in systems]
        count = int(min(queue.rate(500) for queue in queues) * options.seconds)
        runs = [
            partial(run, it, queue.rate, count) for it, queue in zip(systems, queues, strict=True)
        ]
        print_rounds("bullmq", systems, runs, options.rounds)


def compare_reads_beside_writes(options: Namespace) -> None:
    """Measures one reader while 50 clients write to a slow disk."""

    def latencies(server: Server) -> tuple[float, float]:
        with scratch() as directory:
            writers = Process(benchmark(server, load.flags(SET, "-l")), directory / "log")
            try:
                wait_until("the writers", lambda: len(server.call("CLIENT LIST")) > load.clients)
                read = figures(server, load.flags(GET, f"-c 1 --duration {options.seconds}"))
                writers.require_running()
            finally:
                writers.kill()
        return float(read["p50_latency_ms"]), float(read["p99_latency_ms"])

    load = Load(GET, has_slow_disk=True)
    table.header("`GET` beside `SET` on a slow disk", "p50", "p99")
    with started(options, load) as systems:
        fill(systems, load)
        rounds = [[latencies(it.servers[0]) for it in systems] for _ in range(options.rounds)]
        for system, samples in zip(systems, zip(*rounds, strict=True), strict=True):
            table.row(system.title, *[f"{median(it):.2f} ms" for it in zip(*samples, strict=True)])


def compare_memory(options: Namespace) -> None:
    """Measures how much the resident memory grows for each key and value of 16 bytes."""
    table.header("keys", "system", "resident bytes for each")
    for title, suffix in [("without a time to live", ""), ("with a time to live", " EX 86400")]:
        load = Load(GET, fill=SET + suffix, value_bytes=16, keys=MEMORY_KEYS)
        with started(options, load) as systems:
            for system in systems:
                process = system.servers[0].process
                before = process.resident_bytes()
                fill([system], load)
                table.row(title, system.title, (process.resident_bytes() - before) / load.keys)
