"""Connections that fall silent, names with several addresses, and bounded memory."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from ringfort import AsyncClient, Client, Event
from ringfort._engine.feed import _Versions
from tests.server import Server


def test_a_retry_after_a_silent_connection_takes_a_new_one() -> None:
    connections: list[asyncio.StreamWriter] = []
    forgotten: list[asyncio.StreamWriter] = []

    async def main() -> None:
        burst = asyncio.Barrier(8)

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connections.append(writer)
            with suppress(asyncio.IncompleteReadError):
                while await reader.readuntil(b"\r\n\r\n"):
                    if not forgotten:
                        await burst.wait()
                    if writer not in forgotten:
                        writer.write(b'HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{"nodes":[]}')
            writer.close()

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as listener:
            url = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
            async with AsyncClient(url, timeout=20) as client:
                await asyncio.gather(*(client.ping() for _ in range(8)))
                forgotten.extend(connections)
                await client.ping(timeout=1.5)

    asyncio.run(main())
    assert (len(forgotten), len(connections)) == (8, 9)


def test_a_name_leads_to_its_next_address_if_the_first_one_hangs(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    def resolve(*_: object, **__: object) -> list[Any]:
        hosts = ("127.0.0.2", "127.0.0.1")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, port)) for host in hosts]

    port = server.server_port
    with socket.create_server(("127.0.0.2", port)), Client(f"localhost:{port}") as client:
        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        client.ping(timeout=1.5)
        client.ping(timeout=1.5)
    assert len(server.requests) == 2


def change(number: int) -> Event:
    return Event(type="put", token="t", key=b"%d" % number, version=1)


def remembered(versions: _Versions) -> int:
    return sum(len(it) for it in vars(versions).values() if isinstance(it, dict))


def test_a_watch_that_stays_behind_keeps_only_what_can_repeat(
    suspend: Callable[[float], None],
) -> None:
    versions = _Versions()
    versions.admit(change(0))
    versions.handle_resumption()
    for second in range(1, 200):
        suspend(1)
        assert versions.admit(change(second))
        versions.handle_new_token()
        versions.handle_progress(3)
    assert remembered(versions) <= 22
    assert not versions.admit(change(0))


def test_a_watch_that_keeps_reconnecting_has_bounded_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("ringfort._engine.feed._VERSIONS_MAX", 10)
    versions = _Versions()
    for number in range(1000):
        versions.admit(change(number))
        if number % 100 == 0:
            versions.handle_resumption()
        assert remembered(versions) <= 30
