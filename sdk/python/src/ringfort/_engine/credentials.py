"""The `Authorization` header, and the renewal of tokens."""

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable

from ringfort._engine import clock
from ringfort._settings import Settings, read_secret
from ringfort.errors import RingfortError, UnauthenticatedError

TokenFunction = Callable[[], Awaitable[str]]

_TOKEN_AGE_MAX = 60


class Credentials:
    def __init__(self, settings: Settings, function: TokenFunction | None) -> None:
        if (path := settings.token_file) is not None:
            function = lambda: asyncio.to_thread(read_secret, "token_file", path)  # noqa: E731
        self._function = function
        self._header = settings.basic
        self._fetched = 0.0
        self._fetching = asyncio.Lock()

    async def header(self) -> str | None:
        if self._header is None:
            await self.renew(None)
        elif clock.since_boot() - self._fetched > _TOKEN_AGE_MAX:
            # Other calls go on with the earlier token meanwhile.
            self._fetched = clock.since_boot()
            try:
                await self.renew(self._header)
            except RingfortError as error:
                logging.getLogger("ringfort").warning("The earlier token stays in use: %s", error)
        return self._header

    async def renew(self, used: str | None) -> bool:
        """Replaces a header, unless another call has done so. Returns whether it differs now."""
        if self._function is None:
            return False
        async with self._fetching:
            if self._header == used:
                self._header = await _fetch(self._function)
                self._fetched = clock.since_boot()
        return self._header != used


async def _fetch(function: TokenFunction) -> str:
    try:
        token = (await function()).strip()
    except Exception as error:
        # The text of the caller's exception could have a secret.
        cause = error.args[0] if isinstance(error, RingfortError) else type(error).__name__
        raise UnauthenticatedError(f"no token is available: {cause}", "not_applied") from error
    if not re.fullmatch("[!-~]+", token):
        raise UnauthenticatedError("a token has only visible ASCII characters", "not_applied")
    return f"Bearer {token}"
