"""Measures client tracking: the delay of invalidations, and the memory of many connections."""

import random
import select
import socket
import time
from argparse import Namespace
from collections.abc import Sequence
from contextlib import ExitStack
from statistics import median, quantiles

from . import table
from .faults import await_health
from .leader_loss import is_upgraded
from .processes import wait_until
from .servers import HOST, Server, leader, ringfort, valkey

# Each connection tracks this many keys of its own, and one key that all connections share.
OWN_KEYS = 10
READS_AT_ONCE = 100
TIMEOUT_SECONDS = 60


def tracking(options: Namespace) -> None:
    """Measure the time from a write to its invalidation, among many tracking connections."""
    table.header(
        *["system", "median ms", "p99 ms", "shared key: median ms", "shared key: p99 ms"],
        *["peak MiB", "limit MiB"],
    )
    connections = options.connections + 100
    with valkey(f"maxclients {connections}") as peer:
        table.row("Valkey", *measure(peer, peer, options), "none")
    settings = [f"limits.connections={connections}", f"limits.memory_bytes={options.memory}MiB"]
    for title, count in [("one node", 1), ("three nodes, tracking on a follower", 3)]:
        with ringfort(options.executable, count, settings) as nodes:
            await_health(nodes)
            wait_until("Redis 7.4", lambda: all(map(is_upgraded, nodes)))
            writer = leader(nodes)
            node = nodes[nodes.index(writer) - 1]
            table.row(title, *measure(writer, node, options), options.memory)
            if node.process.peak_resident_bytes() > options.memory << 20:
                raise SystemExit("The node has exceeded its memory limit.")


def measure(writer: Server, server: Server, options: Namespace) -> list[str | float]:
    """The delays for keys with one reader and for the shared key, and the peak of the memory."""
    if (allowed := server.call("INFO", "clients")["maxclients"]) < options.connections + 10:
        raise SystemExit(
            f"The server allows {allowed} connections: "
            "raise `ulimit -Hn` or --memory, or lower --connections."
        )
    with ExitStack() as stack:
        writing = stack.enter_context(connect(writer))
        readers = []
        for index in range(options.connections):
            readers.append(stack.enter_context(connect(server)))
            keys = " ".join(f"{index}:{key}" for key in range(OWN_KEYS))
            call(readers[-1:], f"HELLO 3\r\nCLIENT TRACKING ON\r\nMGET {keys}")
        own, shared = [], []
        for index in random.Random(0).choices(range(len(readers)), k=options.requests):
            own += delays(writing, f"{index}:0", [readers[index]])
        for _ in range(options.rounds):
            shared += delays(writing, "shared", readers)
    figures = [it for times in (own, shared) for it in (median(times), quantiles(times, n=100)[-1])]
    return [*(f"{1000 * it:.2f}" for it in figures), server.process.peak_resident_bytes() >> 20]


def delays(writing: socket.socket, key: str, readers: Sequence[socket.socket]) -> list[float]:
    """The seconds from sending a write until its invalidation has arrived, for each reader."""
    times: list[float] = []
    for first in range(0, len(readers), READS_AT_ONCE):
        call(readers[first : first + READS_AT_ONCE], f"GET {key}")
    with select.epoll() as arrivals:
        for reader in readers:
            arrivals.register(reader, select.EPOLLIN | select.EPOLLONESHOT)
        began = time.perf_counter()
        writing.sendall(f"SET {key} value\r\n".encode())
        while len(times) < len(readers):
            arrived = arrivals.poll(TIMEOUT_SECONDS)
            assert arrived, f"an invalidation of {key} is missing"
            times += [time.perf_counter() - began] * len(arrived)
    assert receive(writing, "\r\n") == "+OK\r\n"
    expected = f">2\r\n$10\r\ninvalidate\r\n*1\r\n${len(key)}\r\n{key}\r\n"
    for reader in readers:
        assert (message := receive(reader, f"{key}\r\n")) == expected, message
    return times


def connect(server: Server) -> socket.socket:
    return socket.create_connection((HOST, server.port), TIMEOUT_SECONDS)


def call(connections: Sequence[socket.socket], commands: str) -> None:
    for connection in connections:
        connection.sendall(f"{commands}\r\nPING\r\n".encode())
    for connection in connections:
        replies = receive(connection, "+PONG\r\n")
        assert "\n-" not in f"\n{replies}", replies


def receive(connection: socket.socket, end: str) -> str:
    text = ""
    while not text.endswith(end):
        part = connection.recv(4096)
        assert part, f"the connection was closed after {text!r}"
        text += part.decode()
    return text
