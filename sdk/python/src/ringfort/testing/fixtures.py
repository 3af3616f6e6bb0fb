"""Fixtures for pytest, which loads them by itself when this package is installed.

Each test gets a node of its own. Deleting the keys of a shared node would not be enough, because
the node would still remember the idempotency keys, users and streams of earlier tests.
"""

import os
from collections.abc import Iterator

import pytest

from ringfort import Client
from ringfort.testing.server import Server


@pytest.fixture
def ringfort_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """A node with an empty store. During the test, clients without a URL connect to this node."""
    with Server() as server:
        for name in list(os.environ):
            if name.startswith("RINGFORT_") and name != "RINGFORT_BINARY":
                monkeypatch.delenv(name)
        monkeypatch.setenv("RINGFORT_URL", server.url)
        yield server


@pytest.fixture
def ringfort_client(ringfort_server: Server) -> Iterator[Client]:
    """A client of `ringfort_server`."""
    with Client(ringfort_server.url) as client:
        yield client
