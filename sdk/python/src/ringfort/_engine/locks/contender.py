"""Waits for a lock, and takes it."""

import asyncio
import math
from contextlib import suppress

from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.feed import STATE, Feed, Selector
from ringfort._engine.locks import eviction
from ringfort._engine.locks.holder import Holder, Terms
from ringfort.errors import LockHeldError, PreconditionFailedError, RingfortError, TransientError
from ringfort.operations import Get

_PAUSE_MIN = 0.05
_PAUSE_MAX = 1
_WATCH_MAX = 10
"""A watch that cannot connect again does not say so."""
_EXTRA_ATTEMPTS = 6
"""Made whatever the wait: to settle a put in doubt, or until a new node says whether it evicts."""
_HELD = "another holder has the lock"


class Contender:
    def __init__(self, engine: Engine, terms: Terms) -> None:
        self._engine = engine
        self._terms = terms
        self._unsettled: Holder | None = None
        """The holder of the latest put that may have been applied."""
        self._is_checked = False
        self._can_watch = True

    async def acquire(self, wait: float | None) -> Holder:
        try:
            return await self._contend(wait)
        except (asyncio.CancelledError, RingfortError) as error:
            if isinstance(error, RingfortError):
                error.key = self._terms.key
            if self._unsettled and not self._engine.scope.is_closed:
                self._engine.scope.spawn_cleanup(self._unsettled.abandon)
            raise

    async def _contend(self, wait: float | None) -> Holder:
        end = math.inf if wait is None else clock.since_boot() + wait
        pause, extra, was_held = _PAUSE_MIN, 0, False
        while True:
            try:
                return await self._attempt()
            except (LockHeldError, TransientError, eviction.EvictionUnknownError) as error:
                is_held = isinstance(error, LockHeldError)
                was_held |= is_held
                left = end - clock.since_boot()
                is_open = self._unsettled or isinstance(error, eviction.EvictionUnknownError)
                if not was_held or left <= 0:
                    if is_held or not is_open or extra == _EXTRA_ATTEMPTS:
                        raise
                    extra, left = extra + 1, pause
            if is_held and self._can_watch and self._unsettled is None:
                await self._watch(min(left, _WATCH_MAX))
            else:
                await asyncio.sleep(min(clock.jittered(pause), left))
            pause = min(2 * pause, _PAUSE_MAX)

    async def _attempt(self) -> Holder:
        """Reads first, so that waiting contenders write nothing to the log."""
        engine, options, is_first = self._engine, self._terms.options, not self._is_checked
        if is_first:
            await eviction.check(engine, options)
            self._is_checked = True
        item = await engine.call(Get(self._terms.key), options, alone=True)
        if item is None:
            if not is_first:
                await eviction.check(engine, options)
            holder = Holder(engine, self._terms)
        elif self._unsettled is not None and item.value == self._unsettled.value:
            # Its put was applied at an unknown time. Another one gives a known deadline.
            holder = self._unsettled
        else:
            raise LockHeldError(_HELD)
        try:
            await holder.acquire(item.version if item else 0)
        except PreconditionFailedError:
            raise LockHeldError(_HELD) from None
        except asyncio.CancelledError:
            self._unsettled = holder
            raise
        except RingfortError as error:
            if error.outcome == "unknown":
                self._unsettled = holder
            raise
        return holder

    async def _watch(self, seconds: float) -> None:
        """Waits until the key is absent. If the watch is refused, later waits poll."""
        selector = Selector(self._terms.key, is_exact=True, keys_only=True)
        feed = Feed(self._engine, selector, STATE, self._terms.options)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await _until_absent(feed)
        except RingfortError:
            self._can_watch = False
        finally:
            await feed.close()


async def _until_absent(feed: Feed) -> None:
    await feed.open()
    exists = False
    while True:
        kind = (await feed.next()).type
        if kind in ("delete", "expire") or (kind == "current" and not exists):
            return
        exists = kind == "put" or (exists and kind != "reset")
