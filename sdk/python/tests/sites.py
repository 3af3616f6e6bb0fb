"""Two mock clusters on the loopback interface, `a` and `b`, with two endpoints each."""

import json
import threading
from base64 import b64decode
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl

from tests.server import WAIT_MAX, Line

EXPIRED = {"status": 409, "code": "session_expired", "outcome": "not_applied"}


class Sites:
    def __init__(self, *, checks_session_first: bool) -> None:
        self.nodes = {name: _Node(self, name) for name in ("a1", "a2", "b1", "b2")}
        self.hints = {"a": self.url("b1"), "b": self.url("a1")}
        self.primary: str | None = "a"
        self.applied: list[str] = []
        """The key of each write that was executed."""
        self.seen: list[str] = []
        """The node of each request."""
        self.sessions: list[str] = []
        """The node of each session."""
        self.down: set[str] = set()
        """These nodes close each connection without an answer."""
        self.needs_tokens = False
        """The only token of a cluster is its name."""
        self.loses: str | None = None
        """The next batch loses its `request` or its `answer`, and a switchover begins."""
        self.down_after_loss: set[str] = set()
        self.fence_key: str | None = None
        """A switchover begins within a batch, at this key."""
        self.changed = threading.Condition()
        self._checks_session_first = checks_session_first
        self._refusals_left = 0
        self._answers: dict[tuple[str, int], Line] = {}

    def url(self, names: str) -> str:
        return ",".join(f"http://127.0.0.1:{self.nodes[it].server_port}" for it in names.split())

    def switch_over(self, refusals: int = 8) -> None:
        """Both clusters refuse this many times. Then `b` is the primary."""
        with self.changed:
            self.primary, self._refusals_left = None, refusals
            self.changed.notify_all()

    def refuse(self, cluster: str) -> Line:
        self._refusals_left -= 1
        if self._refusals_left == 0:
            self.primary = "b"
        refusal = {"status": 409, "code": "not_primary", "outcome": "not_applied"}
        return refusal | {"primary": self.hints.get(cluster)}

    def batch(self, cluster: str, ops: list[Line], session: str, key: str) -> Line | None:
        loses, self.loses = self.loses, None
        if loses != "request":
            results = [self._execute(cluster, op, at, session, key) for at, op in enumerate(ops)]
        if loses:
            self.down = self.down_after_loss
            self.switch_over(7)
            return None
        return {"results": results}

    def _execute(self, cluster: str, op: Line, at: int, session: str, key: str) -> Line:
        name = b64decode(op["key_b64"]).decode()
        if name == self.fence_key and self.primary == "a":
            self.switch_over()
        is_primary = self.primary == cluster
        if op["op"] == "get":
            return {"status": 404, "code": "key_not_found"} if is_primary else self.refuse(cluster)
        if session and session[0] != cluster:
            return EXPIRED if is_primary or self._checks_session_first else self.refuse(cluster)
        identity = (key or session.rpartition(",")[0], at)
        if identity in self._answers and (session or is_primary):
            return self._answers[identity] | {"replayed": True}
        if not is_primary:
            return self.refuse(cluster)
        self.applied.append(name)
        self._answers[identity] = {"status": 200, "version": len(self.applied)}
        return self._answers[identity]


class _Node(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, sites: Sites, name: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.sites, self.name, self.cluster = sites, name, name[0]


class _Handler(BaseHTTPRequestHandler):
    server: _Node

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        # A client that has timed out is gone.
        with self.server.sites.changed, suppress(ConnectionError):
            self.server.sites.seen.append(self.server.name)
            if self.server.name not in self.server.sites.down:
                self._answer(body)

    do_GET = do_POST

    def log_message(self, format: str, *args: Any) -> None:
        """Keeps the output of the tests free of requests."""

    def _answer(self, body: Any) -> None:
        sites, cluster = self.server.sites, self.server.cluster
        path, _, query = self.path.partition("?")
        if sites.needs_tokens and self.headers["Authorization"] != f"Bearer {cluster}":
            self._send({"status": 401, "code": "unauthenticated"})
        elif path == "/v1/sessions":
            sites.sessions.append(self.server.name)
            self._send({"session": f"{cluster}{len(sites.sessions)}"})
        elif path == "/v1/cluster/nodes":
            self._send({"nodes": [{"id": "n", "state": "active", "evicts": False}]})
        elif path == "/v1/batch":
            session, key = (self.headers[h] or "" for h in ("Ringfort-Session", "Idempotency-Key"))
            if answer := sites.batch(cluster, body["ops"], session, key):
                self._send(answer)
        elif sites.primary != cluster:
            self._send(sites.refuse(cluster))
        elif path == "/v1/watch":
            self._watch(dict(parse_qsl(query))["from"])
        elif path.endswith("/claim"):
            self._send({"items": [{"id": 1, "value": cluster, "receipt": "r", "deliveries": 1}]})
        else:
            self._send({"results": [{"status": 200}]})

    def _watch(self, token: str) -> None:
        """The state is one key, whose value is the name of the cluster."""
        sites, cluster = self.server.sites, self.server.cluster
        if token not in ("state", cluster):
            return self._send({"status": 410, "code": "history_gone"})
        self._send({"type": "put", "key": "k", "value": cluster, "version": 1, "token": "state"})
        self._write({"type": "current", "token": cluster})
        sites.changed.wait_for(lambda: sites.primary != cluster, WAIT_MAX)
        self._write({"type": "end", "code": "not_primary", "token": cluster})

    def _send(self, body: Line) -> None:
        self.send_response(body.get("status", 200))
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self._write(body)

    def _write(self, line: Line) -> None:
        self.wfile.write(json.dumps(line).encode() + b"\n")
