"""The attempts of one request: their endpoints, timeouts and pauses."""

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
from ringfort._engine.search import Endpoints, Search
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
_TIMEOUT_FIRST = 2
_PAUSE_FIRST = 0.01
_PAUSE_MAX = 0.5
_ATTEMPT_MIN = 0.025
"""A retry with less time could only put the write in doubt."""
_RENEWAL_INTERVAL = 1
"""During a switchover, the token function may begin to give tokens of the other cluster."""


class Link:
    """What the attempts of all requests share."""

    def __init__(self, settings: Settings, token: TokenFunction | None, scope: Scope) -> None:
        self.transport = Transport(settings)
        self.credentials = Credentials(settings, token, scope)
        self.budget = Budget()
        self.endpoints = Endpoints(settings)


class Attempts:
    def __init__(
        self, link: Link, search: Search, request: Request[Any], lines: Lines | None
    ) -> None:
        self._link = link
        self._search = search
        self._request = request
        self._lines = lines
        self._began = clock.since_boot()
        self._wait_end = clock.now() + request.wait
        self._exchange: Exchange | None = None
        self._is_under_way = False
        self._timeout = 0.0
        self._raised_timeout: float | None = None
        self._refused_endpoints: set[int] = set()
        self._renewed = -math.inf

    @property
    def is_on_wire(self) -> bool:
        """Whether a request was sent, and its attempt has not ended."""
        return self._is_under_way and self._exchange is not None and self._exchange.is_sent

    def withdraw(self) -> None:
        if self._exchange is not None:
            self._exchange.is_withdrawn = True

    def handle_deadline(self) -> None:
        """An attempt that had all the time ends with its calls, before its own timeout."""
        if self._is_under_way and self._exchange is not None:
            self._link.transport.handle_failure(self._exchange)
            self._link.endpoints.leave(self._search.turn)

    async def send(self, headers: dict[str, str], deadline: Callable[[], float]) -> Answer:
        """Makes one attempt. The outcome of its error covers only this attempt."""
        request, link, search = self._request, self._link, self._search
        self._exchange = None
        left = deadline() - max(clock.now(), self._wait_end)
        if authorization := await link.credentials.header(min(_TIMEOUT_FIRST, left / 2)):
            headers["Authorization"] = authorization
        # The servers may have forgotten the earlier attempts, and would apply the write again.
        if request.writes and clock.since_boot() - self._began > IDLE_MAX:
            raise UnavailableError("the machine was suspended during the call", "not_applied")
        if request.body:
            headers["Content-Type"] = "application/json"
        wait = min(max(0, self._wait_end - clock.now()), request.wait)
        self._timeout = self._next_timeout(deadline() - clock.now() - wait)
        limit = self._timeout - min(self._timeout / 10, 0.1)
        headers["Ringfort-Timeout-Ms"] = str(min(max(1, int(limit * 1000)), 60_000))
        target = request.target + (f"&wait={math.ceil(wait * 1000)}ms" if wait else "")
        search.begin_attempt(self._refused_endpoints)
        self._exchange = Exchange(
            search.endpoint, request, target, headers, self._timeout + wait, self._lines
        )
        if self._lines:
            self._lines.on_failure = partial(link.endpoints.leave, search.turn)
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
        if error.code == "unauthenticated":
            return await self._handle_refused_login(self._exchange.headers.get("Authorization"))
        if not isinstance(error, TransientError | TlsError):
            return False
        was_sent = self._exchange.is_sent
        if not isinstance(error, OverloadedError):
            self._link.transport.handle_failure(self._exchange)
        self._search.leave(was_sent=was_sent, goes_alone=isinstance(error, TlsError))
        if isinstance(error, TlsError):
            self._refused_endpoints.add(self._exchange.endpoint)
            return len(self._refused_endpoints) < len(self._link.endpoints.urls)
        if error.outcome != "not_applied" and not self._request.repeats_in_doubt:
            return False
        if isinstance(error, DeadlineError):
            self._raised_timeout = 2 * self._timeout
        takes_token = was_sent and not self._search.is_turned_away
        return await self._pause(error, deadline, takes_token=takes_token)

    async def _handle_refused_login(self, header: str | None) -> bool:
        """A password is the same in both clusters, but a token may be valid only in one."""
        if header is None or not header.startswith("Bearer "):
            return False
        if clock.now() - self._renewed >= _RENEWAL_INTERVAL:
            is_new = await self._link.credentials.renew(header)
            self._renewed = clock.now()
            if is_new:
                return True
        return self._search.pass_token_on()

    def _next_timeout(self, left: float) -> float:
        if len(self._request.body) >= LARGE_BYTES:
            return left
        if self._raised_timeout is None:
            return min(_TIMEOUT_FIRST, left / 2)
        return left if left < 2 * self._raised_timeout else self._raised_timeout

    async def _pause(self, error: RingfortError, deadline: float, *, takes_token: bool) -> bool:
        pause = random.uniform(0, self._search.pause_max)
        self._search.pause_max = min(max(2 * self._search.pause_max, _PAUSE_FIRST), _PAUSE_MAX)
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
