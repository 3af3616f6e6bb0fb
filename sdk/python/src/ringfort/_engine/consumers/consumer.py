"""Gives jobs to the free handlers, and ends a consumer in order."""

import asyncio
import logging
from collections import deque
from contextlib import suppress

from ringfort._engine import clock
from ringfort._engine.consumers.claims import Claims
from ringfort._engine.consumers.leases import Leases
from ringfort._engine.consumers.reporter import Reporter
from ringfort._engine.consumers.sender import RETRY_PAUSE, Sender, until_steady
from ringfort._engine.consumers.settler import Settler
from ringfort._engine.consumers.terms import ClaimedJob, Terms
from ringfort._engine.engine import Engine
from ringfort._engine.scope import Scope, closed
from ringfort.errors import ClosedError, ConsumerStuckError, TransientError

_SETTLING_MAX = 10
"""For so long after its last handler, a consumer that ends waits for the servers."""
_REPORTING_MAX = 5
"""For so long, the consumer then waits for the callback that receives its last warnings."""


class Consumer:
    def __init__(self, engine: Engine, terms: Terms, consuming: Scope) -> None:
        """The consumer stops when `consuming`, which it shares with others, is closed."""
        self._errors: list[BaseException] = []
        self._terms = terms
        self._client = engine.scope
        self._consuming = consuming
        self._active = Scope()
        """Is closed when the consumer stops. Running handlers and background tasks go on."""
        background = self._background = Scope()
        reporter = self._reporter = Reporter(terms, engine.scope)
        sender = Sender(engine, reporter)
        self._claims = Claims(terms, sender, reporter, lambda: self._active.is_closed)
        self._leases = Leases(terms, sender, reporter, background, self._handle_stuck)
        self._settler = Settler(terms, sender, reporter, background, self._stop)
        self._turn = asyncio.Lock()
        self._claiming: asyncio.Task[None] | None = None
        self._unbegun: deque[ClaimedJob] = deque()
        self._running: set[ClaimedJob] = set()
        self._free = terms.concurrency
        self._drained = asyncio.Event()
        self._ended = asyncio.Event()

    @property
    def error(self) -> BaseException | None:
        """What `consume` raises. A closed client does not hide the error of a handler."""
        return min(self._errors, key=lambda it: isinstance(it, ClosedError), default=None)

    @property
    def is_drained(self) -> bool:
        """Whether the consumer has stopped, and each handler has ended or was abandoned."""
        return self._drained.is_set()

    async def start(self) -> None:
        if self._client.is_closing:
            raise closed()
        self._client.on_closing.add(self._handle_closing_client)
        self._consuming.on_closing.add(self._stop)
        if self._consuming.is_closed:
            self._stop()

    async def next(self) -> ClaimedJob | None:
        """Returns a job for a free handler, or None if the consumer has stopped."""
        while (job := await self._take()) and self._leases.is_overdue(job):
            job.error = "the handler of an earlier delivery still runs after its timeout"
            await self.finish(job)
        return job

    async def finish(self, job: ClaimedJob) -> None:
        """Takes a job whose handler has ended, and waits until its place is free."""
        self._settle(job)
        with suppress(ClosedError):
            async with self._active.guard():
                await self._settler.wait_for(job)
        self._free += 1

    def note(self, error: BaseException) -> None:
        """Records an error that ends the consumer. Any thread may call this method."""
        self._errors.append(error)
        if error is not self.error and not isinstance(error, ClosedError | KeyboardInterrupt):
            logging.getLogger("ringfort").error("The consumer has a further error.", exc_info=error)

    async def stop(self) -> None:
        """Ends the claims. The handlers that are running can finish."""
        self._stop()

    async def interrupt(self) -> None:
        """Ends the claims, and cancels the handlers."""
        self._stop()
        self._cancel_handlers()

    async def join(self) -> None:
        """Waits until the consumer has ended, or the client is closed."""
        if self._terms.is_inline:
            # A signal can interrupt the caller anywhere between `next` and `finish`.
            for job in list(self._running):
                self._settle(job)
        with suppress(ClosedError):
            async with self._client.guard():
                await self._ended.wait()

    async def _take(self) -> ClaimedJob | None:
        with suppress(ClosedError):
            async with self._active.guard(), self._turn:
                while not self._active.is_closed:
                    if self._unbegun:
                        self._running.add(job := self._unbegun.popleft())
                        return job
                    if self._claiming is None or self._claiming.done():
                        self._claiming = self._background.spawn(self._claim)
                    await asyncio.wait([self._claiming])
        return None

    async def _claim(self) -> None:
        await until_steady(lambda: self._free)
        if self._active.is_closed:
            return
        try:
            jobs, follows_gap = await self._claims.take(self._free)
        except TransientError:
            with suppress(ClosedError):
                async with self._active.guard():
                    await asyncio.sleep(clock.jittered(RETRY_PAUSE))
            return
        except Exception as error:
            if not self._active.is_closed:
                self._stop(error)
            return
        self._free -= len(jobs)
        for job in jobs:
            if self._active.is_closed:
                self._settler.add(job)
            else:
                self._unbegun.append(job)
                self._leases.keep(job)
        if follows_gap:
            # The callback can repair the gap, or stop the consumer, before these jobs begin.
            with suppress(ClosedError):
                async with self._active.guard():
                    await self._reporter.flush(None)

    def _settle(self, job: ClaimedJob) -> None:
        if job in self._running:
            self._running.remove(job)
            self._leases.drop(job)
            self._settler.add(job)
            self._check_drained()

    def _stop(self, error: BaseException | None = None) -> None:
        if error is not None:
            self.note(error)
        if self._active.is_closed:
            return
        self._active.end_waits()
        while self._unbegun:
            self._leases.drop(job := self._unbegun.popleft())
            self._settler.add(job)
        self._check_drained()
        self._client.spawn_persistent(self._end)

    def _cancel_handlers(self) -> None:
        for job in self._running:
            if job.cancellation is None:
                job.cancel("shutdown")

    def _handle_closing_client(self) -> None:
        self._stop(None if self.is_drained else closed())
        self._cancel_handlers()

    def _handle_stuck(self) -> None:
        stuck = sorted(job.delivery.id for job in self._running if job.is_stuck)
        if self._active.is_closed:
            self._check_drained()
        elif len(stuck) == self._terms.concurrency and not self._terms.is_inline:
            message = f"all handlers are stuck, on the messages {stuck}: restart the process"
            self._stop(ConsumerStuckError(message))

    def _check_drained(self) -> None:
        can_leave = not self._terms.is_inline
        if self._active.is_closed and all(can_leave and job.is_stuck for job in self._running):
            while self._running:
                self._leases.drop(job := self._running.pop())
                job.is_abandoned = True
                job.cancel("timeout")
            self._drained.set()

    async def _end(self) -> None:
        try:
            await self._drained.wait()
            with suppress(TimeoutError):
                async with asyncio.timeout(_SETTLING_MAX):
                    if self._claiming is not None:
                        await asyncio.wait([self._claiming])
                    await self._settler.flush()
            self._settler.give_up()
            await self._reporter.flush(_REPORTING_MAX)
        except asyncio.CancelledError:
            if not self._client.is_closed:
                raise
            self._settler.give_up()
        self._client.on_closing.discard(self._handle_closing_client)
        self._consuming.on_closing.discard(self._stop)
        self._reporter.close()
        await self._background.close()
        self._ended.set()
