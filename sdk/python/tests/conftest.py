import threading
from collections.abc import Callable, Iterator

import pytest

from ringfort import Client
from ringfort._engine import clock
from tests.server import Server


def _serve() -> Iterator[Server]:
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.gate.set()
        server.shutdown()


server = pytest.fixture(_serve, name="server")
other_server = pytest.fixture(_serve, name="other_server")


@pytest.fixture
def client(server: Server) -> Iterator[Client]:
    with Client(server.url, timeout=20) as client:
        yield client


@pytest.fixture
def suspend(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Lets time pass that the timers miss, as in a suspension of the machine."""

    def suspend(seconds: float) -> None:
        before = clock.since_boot
        monkeypatch.setattr(clock, "since_boot", lambda: before() + seconds)

    return suspend
