"""The life of a lock: it is acquired, renewed in the background, and released or lost."""

import asyncio

from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.locks import eviction
from ringfort._engine.locks.contender import Contender
from ringfort._engine.locks.holder import Holder, Terms
from ringfort._engine.scope import closed, is_set_within, stop
from ringfort.errors import DeadlineError, LockLostError, LockRefusedError, RingfortError

_EVICTION_INTERVAL = 10
_NAP = 0.25
"""Timers miss a suspension of the machine, so a wait looks at the clock this often."""


class Keeper:
    def __init__(self, engine: Engine, terms: Terms) -> None:
        self.is_released = False
        """Whether the program has given the lock up before any loss. Its key may still exist."""
        self._engine = engine
        self._terms = terms
        self._holder: Holder | None = None
        self._task: asyncio.Task[None] | None = None
        self._has_ended = asyncio.Event()
        self._releasing: asyncio.Task[RingfortError | None] | None = None
        self._is_freed = False

    async def acquire(self, wait: float | None) -> Holder:
        async with self._engine.scope.guard():
            holder = await Contender(self._engine, self._terms).acquire(wait)
        self._task = self._engine.scope.spawn(lambda: self._keep(holder))
        self._task.add_done_callback(lambda _: self._handle_end(holder))
        self._holder = holder
        return holder

    async def wait_lost(self, wait: float | None) -> LockLostError | None:
        """None: the wait is over, or the lock was released."""
        await is_set_within(self._has_ended, wait)
        return None if self.is_released or not self._holder else self._holder.loss()

    async def release(self, wait: float | None = None) -> None:
        """The release goes on if its caller is cancelled. If it fails, it can be repeated."""
        holder = self._holder
        if self._is_freed or holder is None:
            return
        if not self.is_released and (loss := holder.loss()):
            await stop(self._task)
            raise loss
        if self._releasing is None or self._releasing.done():
            if self.is_released and self._engine.scope.is_closed:
                return
            self.is_released = True
            self._releasing = self._engine.scope.spawn_cleanup(lambda: self._free(holder))
        releasing = self._releasing
        await asyncio.wait([releasing], timeout=wait)
        if not releasing.done():
            raise DeadlineError("the release goes on in the background")
        if failure := closed() if releasing.cancelled() else releasing.result():
            failure.key = self._terms.key
            raise failure

    async def _free(self, holder: Holder) -> RingfortError | None:
        await stop(self._task)
        try:
            await holder.release()
        except RingfortError as error:
            self._is_freed = isinstance(error, LockLostError)
            return error
        self._is_freed = True
        return None

    def _handle_end(self, holder: Holder) -> None:
        if not self.is_released:
            holder.lose("the client is closed, so the lock is not renewed")
        self._has_ended.set()

    async def _keep(self, holder: Holder) -> None:
        """Ends when the lock is lost, also while a request hangs."""
        tasks = [asyncio.create_task(work(holder)) for work in (self._renew, self._check_eviction)]
        try:
            while left := holder.remaining():
                await asyncio.wait(tasks, timeout=min(left, _NAP), return_when="FIRST_COMPLETED")
                if ended := [task for task in tasks if task.done()]:
                    return ended[0].result()
        finally:
            await stop(*tasks)

    async def _renew(self, holder: Holder) -> None:
        await clock.sleep_until(holder.due)
        while holder.remaining():
            await holder.renew()
            await clock.sleep_until(holder.due)

    async def _check_eviction(self, holder: Holder) -> None:
        while True:
            await asyncio.sleep(max(_EVICTION_INTERVAL, self._terms.ttl / 3))
            try:
                await eviction.check(self._engine, self._terms.options)
            except RingfortError as error:
                # A check without an answer ends no lock: renewals decide that.
                if type(error) is LockRefusedError:
                    return holder.lose("the lock was given up", error)
