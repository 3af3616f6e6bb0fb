"""The attempts of one request: their endpoints, patience and pauses."""

import asyncio
import math
import random
from collections.abc import Callable
from functools import partial
from typing import Any

from ringfort import _wire
from ringfort._engine import clock
from ringfort._engine.budget import Budget
from ringfort._engine.credentials import Credentials, TokenFunction
from ringfort._engine.scope import Scope
from ringfort._engine.sessions import IDLE_MAX
from ringfort._engine.transport import Exchange, Lines, Transport
from ringfort._settings import Settings
from ringfort._wire import Answer, Request
from ringfort.errors import (
    DeadlineError,
    OverloadedError,
    RingfortError,
    TlsError,
    TransientError,
    UnavailableError,
)

LARGE_BYTES = 64 << 10
_PATIENCE_FIRST = 2
_PAUSE_FIRST = 0.01
_PAUSE_MAX = 0.5
_ATTEMPT_MIN = 0.025
"""A retry with less time could only put the write in doubt."""


class Link:
    """What the attempts of all requests share."""

    def __init__(self, settings: Settings, token: TokenFunction | None, scope: Scope) -> None:
        self.transport = Transport(settings)
        self.credentials = Credentials(settings, token, scope)
        self.budget = Budget()
        self.endpoints = len(settings.endpoints)
        self.turn = random.randrange(self.endpoints)
        """Counts the moves. Its remainder is the present endpoint."""

    def leave(self, turn: int) -> None:
        """Moves on from the endpoint of a turn, unless another failure has done so."""
        self.turn = max(self.turn, turn + 1)


class Attempts:
    def __init__(self, link: Link, request: Request[Any], lines: Lines | None) -> None:
        self._link = link
        self._request = request
        self._lines = lines
        self._began = clock.since_boot()
        self._wait_end = clock.now() + request.wait
        self._exchange: Exchange | None = None
        self._is_under_way = False
        self._turn = 0
        self._patience = 0.0
        self._raised_patience: float | None = None
        self._pause_max = 0.0
        self._refused_endpoints: set[int] = set()
        self._has_renewed = False

    @property
    def is_on_wire(self) -> bool:
        """Whether a request was sent, and its attempt has not ended."""
        return self._is_under_way and self._exchange is not None and self._exchange.is_sent

    def withdraw(self) -> None:
        if self._exchange is not None:
            self._exchange.is_withdrawn = True

    def handle_deadline(self) -> None:
        """An attempt that had all the time ends with its calls, before its own timeout."""
        if self._is_under_way:
            self._link.leave(self._turn)

    async def send(self, headers: dict[str, str], deadline: Callable[[], float]) -> Answer:
        """Makes one attempt. The outcome of its error covers only this attempt."""
        request, link = self._request, self._link
        self._exchange = None
        left = deadline() - max(clock.now(), self._wait_end)
        if authorization := await link.credentials.header(min(_PATIENCE_FIRST, left / 2)):
            headers["Authorization"] = authorization
        # The servers may have forgotten the earlier attempts, and would apply the write again.
        if request.writes and clock.since_boot() - self._began > IDLE_MAX:
            raise UnavailableError("the machine was suspended during the call", "not_applied")
        if request.body:
            headers["Content-Type"] = "application/json"
        wait = min(max(0, self._wait_end - clock.now()), request.wait)
        self._patience = self._next_patience(deadline() - clock.now() - wait)
        limit = self._patience - min(self._patience / 10, 0.1)
        headers["Ringfort-Timeout-Ms"] = str(min(max(1, int(limit * 1000)), 60_000))
        target = request.target + (f"&wait={math.ceil(wait * 1000)}ms" if wait else "")
        self._turn = link.turn
        while (endpoint := self._turn % link.endpoints) in self._refused_endpoints:
            self._turn += 1
        self._exchange = Exchange(
            endpoint, request, target, headers, self._patience + wait, self._lines
        )
        if self._lines:
            self._lines.on_failure = partial(link.leave, self._turn)
        self._is_under_way = True
        try:
            answer = await link.transport.send(self._exchange)
        finally:
            self._is_under_way = False
        if answer.status != 200:
            raise _wire.failure(answer)
        return answer

    async def prepare_retry(self, error: RingfortError, deadline: float) -> bool:
        """Waits until the request may be repeated after an error. False: it may not."""
        if self._exchange is None:
            return False
        if error.code == "unauthenticated" and not self._has_renewed:
            self._has_renewed = True
            return await self._link.credentials.renew(self._exchange.headers.get("Authorization"))
        if not isinstance(error, TransientError | TlsError):
            return False
        self._link.leave(self._turn)
        if isinstance(error, TlsError):
            self._refused_endpoints.add(self._exchange.endpoint)
            return len(self._refused_endpoints) < self._link.endpoints
        if error.outcome != "not_applied" and not self._request.repeats_in_doubt:
            return False
        if isinstance(error, DeadlineError):
            self._raised_patience = 2 * self._patience
        return await self._pause(error, deadline, takes_token=self._exchange.is_sent)

    def _next_patience(self, left: float) -> float:
        if len(self._request.body) >= LARGE_BYTES:
            return left
        if self._raised_patience is None:
            return min(_PATIENCE_FIRST, left / 2)
        return left if left < 2 * self._raised_patience else self._raised_patience

    async def _pause(self, error: RingfortError, deadline: float, *, takes_token: bool) -> bool:
        pause = random.uniform(0, self._pause_max)
        self._pause_max = min(max(2 * self._pause_max, _PAUSE_FIRST), _PAUSE_MAX)
        if isinstance(error, OverloadedError):
            pause = max(pause, error.retry_after)
        pause_max = deadline - clock.now() - _ATTEMPT_MIN
        if pause > pause_max:
            return False
        wait = self._link.budget.reserve(clock.now(), pause_max) if takes_token else 0
        if wait is None:
            return False
        await asyncio.sleep(max(pause, wait))
        return True
