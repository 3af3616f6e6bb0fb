"""The `Authorization` header, and the renewal of tokens."""

import asyncio
import copy
import logging
import re
from collections.abc import Awaitable, Callable

from ringfort._engine import clock
from ringfort._engine.scope import Scope
from ringfort._settings import Settings, read_secret
from ringfort.errors import RingfortError, UnauthenticatedError

TokenFunction = Callable[[], Awaitable[str]]

_TOKEN_AGE_MAX = 60
_FETCH_MAX = 30
"""A function that takes longer is given up, so that it can be called again."""


class Credentials:
    """The token function runs in a task of its own, so it outlasts the calls that wait for it."""

    def __init__(self, settings: Settings, function: TokenFunction | None, scope: Scope) -> None:
        if (path := settings.token_file) is not None:
            function = lambda: asyncio.to_thread(read_secret, "token_file", path)  # noqa: E731
        self._function = function
        self._scope = scope
        self._header = settings.basic
        self._fetched = 0.0
        self._fetching: asyncio.Task[None] | None = None
        self._failure: RingfortError | None = None

    async def header(self, timeout: float) -> str | None:
        """Goes on with the earlier token if its renewal fails, or outlasts the timeout."""
        if self._header is None:
            await self.renew(None)
        elif self._function and clock.since_boot() - self._fetched > _TOKEN_AGE_MAX:
            # Other calls do not wait for it.
            self._fetched = clock.since_boot()
            await asyncio.wait([self._fetch_once(self._function)], timeout=timeout)
        return self._header

    async def renew(self, used: str | None) -> bool:
        """Replaces a header, unless another call has done so. Returns whether it differs now."""
        if self._function and self._header == used:
            await asyncio.wait([self._fetch_once(self._function)])
            if self._failure is not None:
                raise copy.copy(self._failure) from self._failure.__cause__
        return self._header != used

    def _fetch_once(self, function: TokenFunction) -> asyncio.Task[None]:
        if self._fetching is None or self._fetching.done():
            self._fetching = self._scope.spawn(lambda: self._replace(function))
        return self._fetching

    async def _replace(self, function: TokenFunction) -> None:
        try:
            self._header, self._failure = await _fetch(function), None
            self._fetched = clock.since_boot()
        except RingfortError as error:
            self._failure = error
            if self._header is not None:
                logging.getLogger("ringfort").warning("The earlier token stays in use: %s", error)


async def _fetch(function: TokenFunction) -> str:
    try:
        async with asyncio.timeout(_FETCH_MAX):
            token = (await function()).strip()
    except Exception as error:
        # The text of the caller's exception could have a secret.
        cause = error.args[0] if isinstance(error, RingfortError) else type(error).__name__
        raise UnauthenticatedError(f"no token is available: {cause}", "not_applied") from error
    if not re.fullmatch("[!-~]+", token):
        raise UnauthenticatedError("a token has only visible ASCII characters", "not_applied")
    return f"Bearer {token}"
