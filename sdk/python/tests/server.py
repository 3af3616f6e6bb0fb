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

Reply = tuple[int, dict[str, Any]] | None
"""A status and a body. None closes the connection."""

STORED = {"status": 200, "version": 1}
PATIENCE = 10


@dataclass
class Batch:
    ops: list[dict[str, Any]]
    session: str | None
    authorization: str | None

    @property
    def keys(self) -> list[str]:
        return [b64decode(op["key_b64"]).decode() for op in self.ops]


def results(*each: dict[str, Any]) -> Reply:
    return 200, {"results": each}


def refusal(code: str, outcome: str = "not_applied") -> dict[str, Any]:
    return {"status": 400, "code": code, "outcome": outcome}


def store(batch: Batch) -> Reply:
    return results(*[STORED] * len(batch.ops))


class Server(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.sessions = 0
        self.batches: list[Batch] = []
        self.arrivals: Queue[Batch] = Queue()
        self.gate = threading.Event()
        self.reply: Callable[[Batch], Reply] = store

    def script(self, *replies: Reply) -> None:
        """Gives these replies, and then repeats the last one."""
        self.reply = lambda _: replies[min(len(self.batches), len(replies)) - 1]

    def store_after_gate(self, batch: Batch) -> Reply:
        assert self.gate.wait(PATIENCE)
        return store(batch)


class _Handler(BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        self._send((200, {"nodes": [{"id": "a", "state": "active", "evicts": False}]}))

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/v1/sessions":
            self.server.sessions += 1
            return self._send((200, {"session": f"s{self.server.sessions}"}))
        headers = self.headers
        batch = Batch(
            json.loads(body)["ops"], headers["Ringfort-Session"], headers["Authorization"]
        )
        self.server.batches.append(batch)
        self.server.arrivals.put(batch)
        self._send(self.server.reply(batch))

    def log_message(self, format: str, *args: Any) -> None:
        """Keeps the output of the tests free of requests."""

    def _send(self, reply: Reply) -> None:
        if reply is not None:
            # A client that has timed out is gone.
            with suppress(ConnectionError):
                self.send_response(reply[0])
                self.end_headers()
                self.wfile.write(json.dumps(reply[1]).encode())
