"""Numbers the writes, so that a repetition is applied once."""

import asyncio
import re
from collections.abc import Awaitable, Callable

from ringfort._engine import clock
from ringfort._wire import Answer, Request

WINDOW = 1024
IDLE_MAX = 300


class Session:
    def __init__(self, name: str) -> None:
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
    def __init__(self, send: Callable[[Request[str], float], Awaitable[str]]) -> None:
        self._send = send
        self._session: Session | None = None
        self._opening = asyncio.Lock()

    async def usable(self, deadline: float) -> Session:
        async with self._opening:
            if self._session is None or not self._session.is_usable:
                request = Request("POST", "/v1/sessions", _name)
                self._session = Session(await self._send(request, deadline))
            return self._session


def _name(answer: Answer) -> str:
    name: str = answer.json()["session"]
    if not re.fullmatch("[!-~]+", name):
        raise ValueError("the session does not fit into a header")
    return name
