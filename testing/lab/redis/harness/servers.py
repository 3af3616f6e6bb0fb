"""Starts Ringfort and Valkey on loopback. Both sync each write before they answer."""

import json
import random
import socket
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from .processes import Process, output, scratch, wait_until

HOST = "127.0.0.1"
# Below the ports of outgoing connections, which could take the port of a killed server.
PORTS = iter(random.sample(range(10_000, 32_000), 2000))


@dataclass
class Server:
    process: Process
    port: int
    directory: Path

    @property
    def url(self) -> str:
        return f"redis://{HOST}:{self.port}/0"

    def client(self, timeout: float = 60, decode: bool = True) -> redis.Redis:
        """A client without retries, so that no error goes unnoticed."""
        retry = Retry(NoBackoff(), 0)
        return redis.Redis(
            HOST, self.port, decode_responses=decode, retry=retry, socket_timeout=timeout
        )

    def call(self, *command: str | int) -> Any:
        with self.client() as client:
            return client.execute_command(*command)

    def answers(self, *command: str) -> bool:
        self.process.require_running()
        try:
            self.call(*command)
        except redis.RedisError:
            return False
        return True

    def await_ready(self) -> None:
        wait_until("the server to answer", lambda: self.answers("EXISTS", "key"))


@dataclass
class Node(Server):
    """A node of Ringfort. Its id is its position in the cluster."""

    http_port: int

    def get(self, path: str) -> str:
        with urllib.request.urlopen(f"http://{HOST}:{self.http_port}{path}", timeout=30) as answer:
            return str(answer.read().decode())

    def command(self, line: str) -> list[str]:
        """A command of Ringfort's command line that talks to this node."""
        return [
            self.process.command[0],
            *line.split(),
            f"--endpoint=http://{HOST}:{self.http_port}",
        ]

    def set_quota(self, name: str, flags: str) -> None:
        output(self.command(f"quota set {name} {flags} --yes"))
        wait_until("the quota to be counted", lambda: self.quota(name).get("state") == "active")

    def quota(self, name: str) -> Any:
        quotas = json.loads(self.get("/v1/quotas"))["quotas"]
        return next((quota for quota in quotas if quota["name"] == name), {})

    def metric(self, name: str) -> float:
        """The sum of all series that begin with `name`."""
        lines = self.get("/metrics").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name))

    def is_caught_up(self) -> bool:
        try:
            self.get("/readyz?caught_up=true")
        except OSError:
            return False
        return True

    def route(self, key: str = "%7Bredis0%7D/") -> Any:
        """The leader and the replicas of a percent-encoded key, by default of database 0."""
        return json.loads(self.get(f"/v1/cluster/route?key={key}"))


def leader(nodes: Sequence[Node]) -> Node:
    """The node that leads database 0."""
    return nodes[int(wait_until("a leader", lambda: nodes[0].route().get("leader")))]


@contextmanager
def ringfort(
    executable: str,
    count: int = 1,
    settings: Sequence[str] = (),
    port: int | None = None,
    variables: Mapping[str, str] | None = None,
) -> Iterator[list[Node]]:
    """A new cluster. Each node is a zone of its own, so that a test can place the leaders."""
    peers = [f"{HOST}:{free_port()}" for _ in range(count)]
    with scratch() as directory, ExitStack() as stack:
        nodes = []
        for index, peer in enumerate(peers):
            own = [
                f"node.zone={index}",
                f"cluster.seeds={','.join(peers)}",
                f"cluster.bootstrap_expect={count}",
            ]
            data = directory / str(index)
            node = start_node(executable, data, peer, [*own, *settings], port, variables)
            stack.callback(node.process.kill)
            nodes.append(node)
        for node in nodes:
            node.await_ready()
        yield nodes


def start_node(
    executable: str,
    data: Path,
    peer: str,
    settings: Sequence[str],
    port: int | None = None,
    variables: Mapping[str, str] | None = None,
) -> Node:
    """Starts a node whose id is the name of its data directory. The caller has to kill it."""
    http_port, redis_port = free_port(), port or free_port()
    own = [
        f"node.id={data.name}",
        f"node.data_dir={data}",
        f"listen.client={HOST}:{http_port}",
        f"listen.redis={HOST}:{redis_port}",
        f"listen.peer={peer}",
    ]
    flags = [f"--set={setting}" for setting in [*own, *settings]]
    process = Process([executable, "server", *flags], data.with_suffix(".log"), variables)
    return Node(process, redis_port, data, http_port)


@contextmanager
def valkey(
    *settings: str,
    port: int | None = None,
    sentinel: bool = False,
    program: str = "valkey-server",
    variables: Mapping[str, str] | None = None,
) -> Iterator[Server]:
    """A new server, or a Sentinel. Each setting is a line of the configuration file."""
    port = port or free_port()
    with scratch() as directory:
        lines = [f"bind {HOST}", f"port {port}", f'dir "{directory}"', *settings]
        if not sentinel:
            lines += ["appendonly yes", "appendfsync always", 'save ""']
        file = directory / "valkey.conf"
        file.write_text("\n".join(lines) + "\n")
        program = "valkey-sentinel" if sentinel else program
        process = Process([program, str(file)], directory / "log", variables)
        server = Server(process, port, directory)
        try:
            wait_until("Valkey to answer", lambda: server.answers("PING"))
            yield server
        finally:
            server.process.kill()


def free_port() -> int:
    for port in PORTS:
        with socket.socket() as probe:
            try:
                probe.bind((HOST, port))
            except OSError:
                continue
            return port
    raise RuntimeError("no port is free")
