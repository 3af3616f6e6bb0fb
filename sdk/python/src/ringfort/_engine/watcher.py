"""Hands the events of a feed to a caller, whose wait may be cancelled without a loss."""

import asyncio

from ringfort._engine.feed import Feed
from ringfort._engine.scope import Scope, is_set_within, stop
from ringfort.results import Event

_IDLE_TURNS = 12
"""Bytes that wait in a socket pass asyncio, TLS and the HTTP library in fewer turns of the loop."""


class Watcher:
    """Reads at most one event ahead."""

    def __init__(self, feed: Feed, scope: Scope) -> None:
        self._feed = feed
        self._scope = scope
        self._task: asyncio.Task[None] | None = None
        self._next: Event | Exception | None = None
        self._is_ready = asyncio.Event()
        self._is_taken = asyncio.Event()
        self.has_ended = False

    async def open(self) -> None:
        await self._feed.open()
        self._task = self._scope.spawn(self._read)

    async def next(self, wait: float | None) -> Event | None:
        """None: the wait is over, or the watch has ended."""
        async with self._scope.guard():
            while self._next is None and not self.has_ended:
                is_ready = wait != 0 and await is_set_within(self._is_ready, wait)
                if not (is_ready or await self._take_arrived()):
                    return None
        if self.has_ended:
            return None
        event, self._next = self._next, None
        if isinstance(event, Exception):
            self.has_ended = True
            raise event
        self._is_ready.clear()
        self._is_taken.set()
        return event

    async def close(self) -> None:
        self.has_ended = True
        self._is_ready.set()
        await stop(self._task)
        await self._feed.close()

    async def _take_arrived(self) -> bool:
        """Lets the reader work off what has arrived. Returns whether that had an event."""
        idle_turns, received = 0, self._feed.received
        while idle_turns < _IDLE_TURNS and not self._is_ready.is_set():
            await asyncio.sleep(0)
            idle_turns = idle_turns + 1 if received == self._feed.received else 0
            received = self._feed.received
        return self._is_ready.is_set()

    async def _read(self) -> None:
        try:
            while True:
                self._next = await self._feed.next()
                self._is_taken.clear()
                self._is_ready.set()
                await self._is_taken.wait()
        except Exception as error:
            self._next = error
            self._is_ready.set()
