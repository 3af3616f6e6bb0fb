"""Runs `ringfort dev` on free ports."""

import os
import random
import shutil
import socket
import subprocess
import tempfile
import threading
import weakref
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Self

_START_TIME_MAX = 60
_STOP_TIME_MAX = 10
_STARTS_MAX = 5
_PORTS = range(10_000, 32_000, 2)
"""The kernel gives higher ports to outgoing connections."""
_DEFAULTS = {"cluster.shards": "4"}
_GUARD = 'exec 3<&0; (read -r _ <&3 || { kill -9 $$; rm -rf "$0"; }) >/dev/null 2>&1 & exec "$@"'
"""Cleans up if its input ends without a line, as when the process of the tests is killed."""


class ServerError(RuntimeError):
    """The server could not be started."""


class Server:
    """A new node with an empty store. `close` stops the node, and removes its data."""

    def __init__(
        self,
        binary: str | os.PathLike[str] | None = None,
        *,
        settings: Mapping[str, str] | None = None,
    ) -> None:
        """Starts the node, and waits until the node is ready.

        Args:
            binary: The executable. The default is `RINGFORT_BINARY`, or `ringfort` on the `PATH`.
            settings: Settings of the node, such as `{"limits.max_value_bytes": "1MiB"}`.
        """
        name = os.fspath(binary or os.environ.get("RINGFORT_BINARY") or "ringfort")
        executable = shutil.which(name)
        if executable is None:
            raise ServerError(
                f"The executable {name!r} was not found. Put `ringfort` on the PATH, or set "
                "RINGFORT_BINARY to its path."
            )
        command = [executable, "dev", "--no-router"]
        for setting, value in {**_DEFAULTS, **(settings or {})}.items():
            command += ["--set", f"{setting}={value}"]
        for starts_left in reversed(range(_STARTS_MAX)):
            port = _free_port()
            try:
                self._start([*command, "--base-port", str(port)])
                break
            except ServerError:
                # Another program may have taken the port meanwhile.
                if not starts_left or _is_free(port):
                    raise
        self.url = f"http://127.0.0.1:{port}"
        """The URL for a client."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the node, and removes its data. This also happens when the program exits."""
        self._stop()

    def _start(self, command: list[str]) -> None:
        directory = Path(tempfile.mkdtemp(prefix="ringfort-test-"))
        # The variables could hold the settings or credentials of a real cluster.
        variables = {
            name: it for name, it in os.environ.items() if not name.startswith("RINGFORT_")
        }
        guard = ["/bin/sh", "-c", _GUARD, str(directory)] if os.name == "posix" else []
        with (directory / "log").open("wb") as log:
            process = subprocess.Popen(
                [*guard, *command, "--data-dir", str(directory / "data")],
                env=variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        self._stop = weakref.finalize(self, _stop, os.getpid(), process, directory)
        deadline = threading.Timer(_START_TIME_MAX, process.terminate)
        deadline.start()
        try:
            if process.stdout is None or b"ready\n" not in process.stdout:
                output = (directory / "log").read_text(errors="replace")
                raise ServerError(f"The server has not become ready. Its log says:\n{output}")
        except BaseException:
            self.close()
            raise
        finally:
            deadline.cancel()


def _stop(owner: int, process: "subprocess.Popen[bytes]", directory: Path) -> None:
    # The exit of a forked process must not stop the server of its parent.
    if owner != os.getpid():
        return
    with process:
        process.terminate()
        try:
            process.communicate(b"\n", _STOP_TIME_MAX)
        except subprocess.TimeoutExpired:
            process.kill()
    shutil.rmtree(directory)


def _free_port() -> int:
    # Tests may seed the shared generator, and would then all choose the same port.
    for port in random.SystemRandom().sample(_PORTS, 100):
        if _is_free(port):
            return port
    raise ServerError("No free port was found on 127.0.0.1.")


def _is_free(port: int) -> bool:
    """A node needs this port for clients, and the next one for its peers."""
    with (
        suppress(OSError),
        socket.create_server(("127.0.0.1", port)),
        socket.create_server(("127.0.0.1", port + 1)),
    ):
        return True
    return False
