"""A mock server on the loopback interface, whose answers a test decides."""

import json
import threading
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import Queue
from typing import Any
from urllib.parse import parse_qsl

Line = dict[str, Any]
Reply = tuple[int, dict[str, Any] | list[Line]] | None
"""A status and a body. None closes the connection. Behind lines, it is silent until the gate."""

STORED = {"status": 200, "version": 1}
ABSENT = {"status": 404, "code": "key_not_found"}
WAIT_MAX = 10


@dataclass
class Batch:
    ops: list[dict[str, Any]]
    session: str | None
    authorization: str | None

    @property
    def keys(self) -> list[str]:
        return [b64decode(op["key_b64"]).decode() for op in self.ops]


@dataclass
class Request:
    method: str
    path: str
    query: dict[str, str]
    body: Any


def results(*each: dict[str, Any]) -> Reply:
    return 200, {"results": each}


def refusal(code: str, outcome: str = "not_applied") -> dict[str, Any]:
    return {"status": 400, "code": code, "outcome": outcome}


def store(batch: Batch) -> Reply:
    return results(*[STORED] * len(batch.ops))


def nodes(*, evicts: bool) -> Reply:
    return 200, {"nodes": [{"id": "a", "state": "active", "evicts": evicts}]}


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.sessions = 0
        self.batches: list[Batch] = []
        self.arrivals: Queue[Batch] = Queue()
        self.gate = threading.Event()
        self.has_sent_lines = threading.Event()
        self.reply: Callable[[Batch], Reply] = store
        self.requests: list[Request] = []
        """Those that are neither a batch nor for a session. `others` has their replies."""
        self.others: list[Reply] = [nodes(evicts=False)]
        """The last one is repeated."""
        self.routes: dict[str, Callable[[Request], Reply]] = {}
        """Replies by the last segment of the path. They take precedence over `others`."""

    def script(self, *replies: Reply) -> None:
        """Gives these replies, and then repeats the last one."""
        self.reply = lambda _: replies[min(len(self.batches), len(replies)) - 1]

    def store_after_gate(self, batch: Batch) -> Reply:
        assert self.gate.wait(WAIT_MAX)
        return store(batch)


class _Handler(BaseHTTPRequestHandler):
    server: Server
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        path, _, query = self.path.partition("?")
        if path == "/v1/sessions":
            self.server.sessions += 1
            return self._send((200, {"session": f"s{self.server.sessions}"}))
        if path != "/v1/batch":
            request = Request(self.command, path, dict(parse_qsl(query)), body)
            self.server.requests.append(request)
            if route := self.server.routes.get(path.rpartition("/")[2]):
                return self._send(route(request))
            others = self.server.others
            return self._send(others.pop(0) if len(others) > 1 else others[0])
        headers = self.headers
        batch = Batch(body["ops"], headers["Ringfort-Session"], headers["Authorization"])
        self.server.batches.append(batch)
        self.server.arrivals.put(batch)
        self._send(self.server.reply(batch))

    do_GET = do_PUT = do_PATCH = do_DELETE = do_POST

    def log_message(self, format: str, *args: Any) -> None:
        """Keeps the output of the tests free of requests."""

    def _send(self, reply: Reply) -> None:
        if reply is None:
            return
        status, body = reply
        # A client that has timed out is gone.
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            for line in body if isinstance(body, list) else [body]:
                self.wfile.write(json.dumps(line).encode() + b"\n")
        if isinstance(body, list):
            self.server.has_sent_lines.set()
            self.server.gate.wait(WAIT_MAX)
