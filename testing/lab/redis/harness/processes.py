"""Child processes that never outlive the harness, and waiting for conditions."""

import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import psutil

T = TypeVar("T")

# Below the target directory, because the system's temporary directory may be in memory.
WORK = Path(os.environ["REDIS_LAB_DIRECTORY"])
# The kernel kills a program with this prefix when the thread that started the program ends.
TETHER = ["setpriv", "--pdeathsig", "KILL", "--"]


class Process:
    """A program that can be killed and started again. Its output is appended to `log`."""

    def __init__(
        self, command: Sequence[str], log: Path, variables: Mapping[str, str] | None = None
    ) -> None:
        self.command = command
        self.log = log
        self.environment = {**os.environ, **(variables or {})}
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(
                [*TETHER, *self.command],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                env=self.environment,
            )

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()

    def is_running(self) -> bool:
        return self.child.poll() is None

    def require_running(self) -> None:
        if not self.is_running():
            raise RuntimeError(f"{self.command[0]} has exited:\n{self.last_output()}")

    def last_output(self) -> str:
        return self.log.read_text(errors="replace")[-2000:]

    def cpu_seconds(self) -> float:
        times = psutil.Process(self.child.pid).cpu_times()
        return times.user + times.system + times.children_user + times.children_system

    def resident_bytes(self) -> int:
        return int(psutil.Process(self.child.pid).memory_info().rss)

    def peak_resident_bytes(self) -> int:
        status = Path(f"/proc/{self.child.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) << 10

    def has_loaded(self, library: str) -> bool:
        return Path(library).name in Path(f"/proc/{self.child.pid}/maps").read_text()


def output(command: Sequence[str], variables: Mapping[str, str] | None = None) -> str:
    """Runs a program to its end, and returns what it printed. Raises if the program fails."""
    environment = {**os.environ, **(variables or {})}
    ended = subprocess.run(
        [*TETHER, *command], capture_output=True, text=True, env=environment, timeout=1800
    )
    if ended.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} has failed:\n{ended.stdout}{ended.stderr}")
    return ended.stdout


@contextmanager
def scratch() -> Iterator[Path]:
    """A temporary directory on a real disk."""
    with tempfile.TemporaryDirectory(dir=WORK) as directory:
        yield Path(directory)


def wait_until(what: str, condition: Callable[[], T | None], seconds: float = 120) -> T:
    """Returns the first result of `condition` that counts as true."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s for {what}")
        time.sleep(0.05)
    return result
