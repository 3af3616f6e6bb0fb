"""Limits the requests outside the queues. A burst of thousands would all time out together."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

_PLACES = 128
_HOLD_MAX = 0.5
"""A request then goes on without its place, so a slow shard holds up no other."""


class Places:
    def __init__(self) -> None:
        self._free = asyncio.Semaphore(_PLACES)

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        def release() -> None:
            if not timer.cancelled():
                timer.cancel()
                self._free.release()

        await self._free.acquire()
        timer = asyncio.get_running_loop().call_later(_HOLD_MAX, release)
        try:
            yield
        finally:
            release()
