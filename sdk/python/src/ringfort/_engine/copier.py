"""Keeps a prefix in memory. Other threads may read the public fields."""

import asyncio

from ringfort._engine import clock
from ringfort._engine.feed import Feed
from ringfort._engine.scope import Scope, is_set_within, stop
from ringfort.errors import RingfortError
from ringfort.results import Event, Item

_PAUSE = 2
"""After a refusal. The client may get new credentials."""


class Copier:
    def __init__(self, feed: Feed, scope: Scope) -> None:
        self.items: dict[bytes, Item] = {}
        self.confirmed = 0.0
        """The items have all changes that were acknowledged at this time of `clock.since_boot`."""
        self.error: RingfortError | None = None
        self._feed = feed
        self._scope = scope
        self._task: asyncio.Task[None] | None = None
        self._incoming: dict[bytes, Item] | None = {}
        """A new state. It replaces the items only when it is complete."""
        self._has_changed = asyncio.Event()

    async def open(self) -> None:
        async with self._scope.guard():
            await self._feed.open()
            while self._incoming is not None:
                self._apply(await self._feed.next())
        self._has_changed.clear()
        self._task = self._scope.spawn(self._follow)

    async def wait_changed(self, wait: float | None) -> bool:
        async with self._scope.guard():
            has_changed = await is_set_within(self._has_changed, wait)
        self._has_changed.clear()
        return has_changed

    async def close(self) -> None:
        await stop(self._task)
        await self._feed.close()

    async def _follow(self) -> None:
        while True:
            try:
                event = await self._feed.next()
            except RingfortError as error:
                self.error = error
                self._has_changed.set()
                await asyncio.sleep(_PAUSE)
                continue
            if self.error is not None:
                self.error = None
                self._has_changed.set()
            self._apply(event)

    def _apply(self, event: Event) -> None:
        items = self.items if self._incoming is None else self._incoming
        if event.type == "put":
            items[event.key] = Item(
                key=event.key, value=event.value, version=event.version, ttl=event.ttl
            )
        elif event.type in ("delete", "expire"):
            items.pop(event.key, None)
        elif event.type == "reset":
            self._incoming = {}
        elif event.type == "current" and self._incoming is not None:
            self.items, self.confirmed, self._incoming = items, self._feed.connected_at, None
        elif event.behind is not None and self._incoming is None:
            self.confirmed = max(self.confirmed, clock.since_boot() - event.behind.total_seconds())
        if self._incoming is None and event.type != "progress":
            self._has_changed.set()
