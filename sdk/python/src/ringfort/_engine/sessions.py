"""Numbers the writes, so that a repetition is applied once."""

import asyncio
import re
from collections.abc import Awaitable, Callable

from ringfort._engine import clock
from ringfort._engine.search import Endpoints
from ringfort._wire import Answer, Request

WINDOW = 1024
IDLE_MAX = 300


class Session:
    def __init__(self, name: str, home: int) -> None:
        self.home = home
        """The endpoint that has opened it."""
        self._name = name
        self._next = 1
        self._open: dict[int, None] = {}
        """The numbers that may still be sent, in ascending order."""
        self._used = clock.since_boot()
        self.has_expired = False

    @property
    def is_usable(self) -> bool:
        is_idle = clock.since_boot() - self._used >= IDLE_MAX
        return not (self.has_expired or is_idle or self._next - self._lowest_open() >= WINDOW)

    def take(self) -> int:
        number = self._next
        self._next += 1
        self._open[number] = None
        self._used = clock.since_boot()
        return number

    def header(self, number: int) -> str:
        return f"{self._name}, {number}, {self._lowest_open()}"

    def finish(self, number: int) -> None:
        del self._open[number]

    def _lowest_open(self) -> int:
        return next(iter(self._open), self._next)


class Sessions:
    """Each endpoint has its own, because a client cannot tell which are of one cluster."""

    def __init__(
        self, endpoints: Endpoints, send: Callable[[Request[Session], float], Awaitable[Session]]
    ) -> None:
        self._endpoints = endpoints
        self._send = send
        self._sessions: dict[int, Session] = {}
        self._opening = asyncio.Lock()

    async def usable(self, deadline: float) -> Session:
        async with self._opening:
            session = self._sessions.get(self._endpoints.present)
            if session is None or not session.is_usable:
                session = await self._send(Request("POST", "/v1/sessions", _opened), deadline)
                self._sessions[session.home] = session
            return session


def _opened(answer: Answer) -> Session:
    name: str = answer.json()["session"]
    if not re.fullmatch("[!-~]+", name):
        raise ValueError("the session does not fit into a header")
    return Session(name, answer.endpoint)
