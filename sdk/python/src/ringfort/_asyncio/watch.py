"""Watches and local copies."""

import os
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Self

from ringfort._arguments import Data, Duration, as_bytes, as_wait, invalid, warn_once
from ringfort._asyncio.core import AsyncCore
from ringfort._engine import clock
from ringfort._engine.copier import Copier
from ringfort._engine.feed import STATE, Feed, Selector
from ringfort._engine.scope import closed
from ringfort._engine.watcher import Watcher
from ringfort._on_asyncio import AsyncRuntime
from ringfort._options import Options
from ringfort.errors import ClosedError, RingfortError
from ringfort.results import Event, Item

OnChange = Callable[[bytes, Item | None], object]

_cores_with_callbacks: weakref.WeakSet[AsyncCore] = weakref.WeakSet()


class AsyncWatch:
    """An iterator of events. It connects again by itself, and drops repeats.

    It raises an error only if a server refuses it for a reason that does not pass, and then ends.
    """

    def __init__(self, runtime: AsyncRuntime, watcher: Watcher) -> None:
        self._runtime = runtime
        self._watcher = watcher
        # Nobody can take the events of a watch that the program has dropped.
        self._finalizer = weakref.finalize(self, runtime.end_soon, watcher.close)
        self._finalizer.atexit = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        event = await self.poll(None)
        if event is None:
            raise StopAsyncIteration
        return event

    async def poll(self, wait: Duration | None = 0) -> Event | None:
        """Returns the next event, or None if the wait is over or the watch has ended.

        Without a wait, None means that all events that have reached this machine were returned.
        """
        return await self._runtime.run(self._watcher.next, as_wait(wait))

    async def close(self) -> None:
        """Ends the watch, and an iteration that waits for it."""
        await self._runtime.end(self._watcher.close)
        self._finalizer.detach()

    async def _leave(self, _: BaseException | None) -> None:
        await self.close()


class AsyncLocalCopy:
    """A prefix in memory. Its reads send no request, and go on while no server answers.

    It may show a part of a transaction before the rest. If its client is closed while the copy is
    open, reads raise `ClosedError`.
    """

    def __init__(
        self, core: AsyncCore, prefix: bytes, on_change: OnChange | None, options: Options
    ) -> None:
        self._core = core
        self._selector = Selector(prefix, is_exact=False)
        self._on_change = on_change
        self._runtime, self._copier = self._new_copier(options)
        self._reopening: dict[int, threading.Lock] = {}
        """A mutex for each process, because a fork can inherit a mutex that is locked."""

    def get(self, key: Data) -> Item | None:
        """Returns the item of a key, or None."""
        return self._items().get(as_bytes(key))

    def items(self) -> list[Item]:
        """Returns all items, in the order of their keys."""
        return sorted(self._items().copy().values(), key=lambda item: item.key)

    @property
    def staleness(self) -> timedelta:
        """It has all changes that were acknowledged this long ago: usually a few seconds."""
        confirmed = self._own_copier().confirmed
        return timedelta(seconds=clock.since_boot() - confirmed)

    @property
    def error(self) -> RingfortError | None:
        """Why the copy does not follow changes, such as a missing permission or a closed client."""
        return self._own_copier().error

    async def wait_changed(self, wait: Duration | None = None) -> bool:
        """Waits until the items or the error have changed since the last call of this method.

        Returns False if the wait is over first.
        """
        copier = self._own_copier()
        return await self._runtime.run(copier.wait_changed, as_wait(wait))

    async def close(self) -> None:
        """Stops following changes. The items stay as they are."""
        self._copier.is_closed = True
        self._core.resumers.discard(self._resume)
        await self._runtime.end(self._copier.close)
        self._finalizer.detach()

    async def _leave(self, _: BaseException | None) -> None:
        await self.close()

    def _items(self) -> dict[bytes, Item]:
        copier = self._own_copier()
        if isinstance(copier.error, ClosedError) and not copier.is_closed:
            raise closed(
                "the client of this local copy or its event loop has ended: keep the client open "
                "while you use the copy, or close the copy to read its last state"
            )
        return copier.items

    def _own_copier(self) -> Copier:
        if self._runtime.is_inherited and not self._copier.is_closed:
            self._runtime.reopen_copy(self._reopen)
        return self._copier

    def _resume(self) -> None:
        # A copy for asyncio cannot go on, which must not fail another call of the client.
        with suppress(ClosedError):
            self._own_copier()

    async def _reopen(self) -> None:
        """The first use after a fork waits for the present state, for up to the timeout."""
        # A new runtime resumes this copy, so it must exist before the mutex is taken.
        self._core.runtime()
        with self._reopening.setdefault(os.getpid(), threading.Lock()):
            if not self._runtime.is_inherited:
                return
            options = await self._core.options(None)
            runtime, copier = self._new_copier(options)
            try:
                if not await runtime.run(copier.take_over, self._copier, options.timeout):
                    warn_once("A local copy has reached no server since the fork, and may be old.")
            finally:
                self._copier, self._runtime = copier, runtime

    def _new_copier(self, options: Options) -> tuple[AsyncRuntime, Copier]:
        runtime, on_change = self._core.runtime(), self._on_change
        feed = Feed(runtime.engine, self._selector, STATE, options)
        listener = None if on_change is None else partial(runtime.notify, on_change)
        copier = Copier(feed, runtime.engine.scope, listener)
        self._finalizer = weakref.finalize(self, runtime.end_soon, copier.close)
        self._finalizer.atexit = False
        # A copy with a callback is of use even if the program has dropped the object.
        if on_change is not None:
            self._finalizer.detach()
        return runtime, copier


async def open_watch(core: AsyncCore, selector: Selector, token: str | None) -> AsyncWatch:
    if token == "":
        raise invalid("after is empty: pass the token of an event, or None to begin now")
    runtime = core.runtime()
    feed = Feed(runtime.engine, selector, token or "now", await core.options(None))
    watcher = Watcher(feed, runtime.engine.scope)
    try:
        await runtime.run(watcher.open)
    except BaseException:
        await runtime.end(watcher.close)
        raise
    return AsyncWatch(runtime, watcher)


async def open_copy(core: AsyncCore, prefix: bytes, on_change: OnChange | None) -> AsyncLocalCopy:
    copy = AsyncLocalCopy(core, prefix, on_change, await core.options(None))
    try:
        await copy._runtime.run(copy._copier.open)
    except BaseException:
        await copy.close()
        raise
    if on_change is not None:
        core.resumers.add(copy._resume)
        _cores_with_callbacks.add(core)
    return copy


def _warn_of_fork() -> None:
    if any(core.resumers for core in _cores_with_callbacks):
        warn_once(
            "The process has forked while a local copy with on_change is open. The callback does "
            "not run in a child that never uses the client, or that uses asyncio. If the child "
            "needs the callback, open the copy after the fork."
        )


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_parent=_warn_of_fork)
