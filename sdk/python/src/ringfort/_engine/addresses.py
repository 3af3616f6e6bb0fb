"""Moves on to the other addresses of an endpoint's name.

The HTTP library connects to the first address that accepts a connection. That would always be the
same server, also if the server hangs or is cut off from its cluster.
"""

import asyncio
import re
import socket

from ringfort._engine import clock

_AGE_MAX = 300
"""The name may get other addresses, so the client returns to the name after this time."""


class Addresses:
    def __init__(self, host: str) -> None:
        self._host = host
        self._is_name = ":" not in host and not re.fullmatch(r"[\d.]+", host)
        self._present: str | None = None
        self._untried: list[str] = []
        self._must_move = False
        self._resolved = 0.0
        self._resolving = asyncio.Lock()

    async def choose(self) -> str | None:
        """Returns the address for the next attempt. None leaves the choice to the library."""
        if self._present is not None and clock.since_boot() - self._resolved > _AGE_MAX:
            self._present, self._must_move = None, False
        if self._must_move:
            async with self._resolving:
                if self._must_move:
                    await self._move()
        return self._present

    def leave(self, address: str | None) -> None:
        """Moves on from the address of a failed attempt, unless another failure has done so."""
        self._must_move |= self._is_name and address == self._present

    async def _move(self) -> None:
        try:
            if self._present is None:
                loop = asyncio.get_running_loop()
                found = await loop.getaddrinfo(self._host, None, type=socket.SOCK_STREAM)
                self._untried = list(dict.fromkeys(str(entry[4][0]) for entry in found))[1:]
                self._resolved = clock.since_boot()
            self._present = self._untried.pop(0) if self._untried else None
        finally:
            self._must_move = False
