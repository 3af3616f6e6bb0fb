"""Keeps a prefix in memory. Other threads may read the public fields."""

import asyncio
from collections.abc import Awaitable, Callable

from ringfort._engine import clock
from ringfort._engine.feed import Feed
from ringfort._engine.scope import Scope, closed, is_set_within, stop
from ringfort.errors import RingfortError
from ringfort.results import Event, Item

Listener = Callable[[bytes, Item | None], Awaitable[None]]

_PAUSE = 2
"""After a refusal. The client may get new credentials."""


class Copier:
    def __init__(self, feed: Feed, scope: Scope, listener: Listener | None) -> None:
        self.items: dict[bytes, Item] = {}
        self.confirmed = 0.0
        """The items have all changes that were acknowledged at this time of `clock.since_boot`."""
        self.error: RingfortError | None = None
        self.is_closed = False
        self._feed = feed
        self._scope = scope
        self._listener = listener
        self._task: asyncio.Task[None] | None = None
        self._incoming: dict[bytes, Item] | None = {}
        """A new state. It replaces the items only when it is complete."""
        self._has_changed = asyncio.Event()
        self._is_complete = asyncio.Event()

    async def open(self) -> None:
        async with self._scope.guard():
            await self._feed.open()
            while self._incoming is not None:
                self._apply(await self._feed.next())
        self._has_changed.clear()
        self._start()

    async def take_over(self, earlier: "Copier", wait: float) -> bool:
        """Continues a copy of the parent process. Returns whether the state has come in time."""
        self.items, self.confirmed = earlier.items, earlier.confirmed
        self._start()
        return await is_set_within(self._is_complete, wait)

    async def wait_changed(self, wait: float | None) -> bool:
        async with self._scope.guard():
            has_changed = await is_set_within(self._has_changed, wait)
        self._has_changed.clear()
        return has_changed

    async def close(self) -> None:
        self.is_closed = True
        # The listener may close the copy. The task then ends when the listener returns.
        if self._task is not asyncio.current_task():
            await stop(self._task)
        await self._feed.close()

    def _start(self) -> None:
        self._task = self._scope.spawn(self._follow)
        self._task.add_done_callback(self._handle_end)

    def _handle_end(self, _: object) -> None:
        if not self.is_closed:
            self.error = closed("the client or its event loop has ended, so the copy is frozen")

    async def _follow(self) -> None:
        while not self.is_closed:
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
            for key in self._apply(event):
                if self._listener is not None and not self.is_closed:
                    await self._listener(key, self.items.get(key))

    def _apply(self, event: Event) -> list[bytes]:
        """Returns the keys that have changed for a reader of the copy."""
        items, changed = self.items if self._incoming is None else self._incoming, []
        if event.type == "put":
            items[event.key] = Item(
                key=event.key, value=event.value, version=event.version, ttl=event.ttl
            )
            changed = [event.key]
        elif event.type in ("delete", "expire"):
            changed = [event.key] if items.pop(event.key, None) else []
        elif event.type == "reset":
            self._incoming = {}
        elif event.type == "current" and self._incoming is not None:
            changed = _differences(self.items, items) if self._listener else []
            self.items, self.confirmed, self._incoming = items, self._feed.connected_at, None
            self._is_complete.set()
        elif event.behind is not None and self._incoming is None:
            self.confirmed = max(self.confirmed, clock.since_boot() - event.behind.total_seconds())
        if self._incoming is not None or event.type == "progress":
            return []
        self._has_changed.set()
        return changed


def _differences(old: dict[bytes, Item], new: dict[bytes, Item]) -> list[bytes]:
    def content(item: Item | None) -> tuple[int, bytes] | None:
        # After a restore, the same version can have another value.
        return None if item is None else (item.version, item.value)

    return sorted(key for key in old | new if content(old.get(key)) != content(new.get(key)))
