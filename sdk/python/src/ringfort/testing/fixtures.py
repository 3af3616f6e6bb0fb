"""Fixtures for pytest, which loads them by itself when this package is installed.

Each test gets a node of its own. Deleting the keys of a shared node would not be enough, because
the node would still remember the idempotency keys, users and streams of earlier tests.
"""

import gc
import os
from collections.abc import Iterator

import pytest

from ringfort import Client
from ringfort._asyncio import core as for_asyncio
from ringfort.generated import core as for_threads
from ringfort.testing.server import Server


@pytest.fixture
def ringfort_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """A node with an empty store. Clients that the test creates without a URL connect to it."""
    _refuse_earlier_clients()
    with Server() as server:
        for name in list(os.environ):
            if name.startswith("RINGFORT_") and name != "RINGFORT_BINARY":
                monkeypatch.delenv(name)
        monkeypatch.setenv("RINGFORT_URL", server.url)
        yield server
    # The clients that this test leaves open know only its node, so they can do no harm.
    for_threads.clients_without_url.clear()
    for_asyncio.clients_without_url.clear()


@pytest.fixture
def ringfort_client(ringfort_server: Server) -> Iterator[Client]:
    """A client of `ringfort_server`."""
    with Client(ringfort_server.url) as client:
        yield client


def _refuse_earlier_clients() -> None:
    if for_threads.clients_without_url or for_asyncio.clients_without_url:
        gc.collect()
    for core in (for_threads, for_asyncio):
        for client in core.clients_without_url:
            pytest.fail(
                "A Ringfort client without a URL was created before the fixture ringfort_server, "
                "for example when a module was imported. That client would send the test's writes "
                f"to {', '.join(client.settings.endpoints)} instead of the test's node. Create the "
                "client in a function that runs during the test, or close the client first.",
                pytrace=False,
            )
