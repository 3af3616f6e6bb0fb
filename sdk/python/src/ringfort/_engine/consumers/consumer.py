"""Claims messages for the free handlers, and ends their deliveries. It outlasts outages."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from dataclasses import replace

from ringfort import _stream_requests
from ringfort._arguments import as_milliseconds
from ringfort._engine import clock
from ringfort._engine.consumers.leases import ClaimedJob, Leases, Terms, lacks_route
from ringfort._engine.engine import Engine
from ringfort._engine.scope import Scope
from ringfort._options import Tally
from ringfort._wire import Request
from ringfort.errors import ClosedError, RingfortError, TransientError

_WAIT = 10
"""A consumer notices a silent server only after its wait."""
_PAUSE = 1
_BACKOFF_MAX = 3600

_log = logging.getLogger("ringfort")


class Consumer:
    def __init__(self, engine: Engine, terms: Terms, consuming: Scope) -> None:
        """The consumer stops when `consuming`, which it shares with others, is closed."""
        self._engine = engine
        self._terms = terms
        self._consuming = consuming
        self._own = Scope()
        self._leases = Leases(engine, terms)
        self._claiming = asyncio.Lock()
        self._unbegun: deque[ClaimedJob] = deque()
        self._free = terms.concurrency
        self._missed = 0
        self._acknowledging = asyncio.Lock()
        self._unacknowledged: list[ClaimedJob] = []
        self._refused: set[ClaimedJob] = set()

    async def next(self) -> ClaimedJob | None:
        """Returns a job for a free handler, or None if the consumer has stopped."""
        try:
            async with (
                self._engine.scope.guard(),
                self._consuming.guard(),
                self._own.guard(),
                self._claiming,
            ):
                while not self._unbegun:
                    await self._claim()
                if not self._has_stopped():
                    return self._unbegun.popleft()
        except ClosedError:
            if not self._has_stopped():
                raise
        await self._give_back_unbegun()
        return None

    async def finish(self, job: ClaimedJob, *, has_succeeded: bool) -> None:
        """Acknowledges or releases a job whose handler has ended."""
        self._leases.drop(job)
        if job.warning is not None:
            await asyncio.wait([job.warning])
        if has_succeeded:
            await self._acknowledge(job)
        elif job.backoff is not None and job.cancellation != "lease_lost":
            delay = None if job.backoff else self._default_backoff(job)
            receipts = [job.delivery.receipt]
            await self._release(_stream_requests.release(self._terms.route, receipts, delay))
        self._free += 1

    async def stop(self) -> None:
        """Ends the claims. The handlers that are running can finish."""
        await self._own.close()

    async def close(self) -> None:
        await self.stop()
        await self._leases.close()
        await self._give_back_unbegun()

    def _has_stopped(self) -> bool:
        return self._consuming.is_closed or self._own.is_closed

    async def _claim(self) -> None:
        terms = self._terms
        await _until_steady(lambda: self._free)
        lease = as_milliseconds("lease", terms.lease)
        request = _stream_requests.claim(terms.route, self._free, lease, _WAIT)
        try:
            claim = await self._engine.send(request, terms.options)
        except TransientError as error:
            _log.warning("A claim has failed, and will be repeated: %s", error)
            await asyncio.sleep(clock.jittered(_PAUSE))
            return
        for delivery in claim.items:
            job = ClaimedJob(delivery, claim.backoff)
            self._free -= 1
            self._unbegun.append(job)
            if claim.backoff is not None:
                self._leases.keep(job)
        earlier, self._missed = self._missed, claim.missed
        if claim.missed > earlier:
            await terms.report("missed", None, claim.missed)

    async def _acknowledge(self, job: ClaimedJob) -> None:
        """One request is under way at a time. It takes along all jobs that have waited for it."""
        self._unacknowledged.append(job)
        async with self._acknowledging:
            if job in self._unacknowledged:
                await _until_steady(lambda: len(self._unacknowledged))
                jobs, self._unacknowledged = self._unacknowledged, []
                self._refused.update(await self._send_acknowledgements(jobs))
        if job in self._refused:
            self._refused.remove(job)
            await self._terms.report("ack_refused", job.delivery)

    async def _send_acknowledgements(self, jobs: list[ClaimedJob]) -> list[ClaimedJob]:
        """Returns the jobs whose acknowledgement was refused."""
        request = _stream_requests.ack(self._terms.route, [job.delivery.receipt for job in jobs])
        tally = Tally()
        try:
            results = await self._engine.send(request, replace(self._terms.options, tally=tally))
        except TransientError as error:
            _log.warning("An acknowledgement has failed, so the message may come again: %s", error)
            return []
        # An earlier attempt may have ended the receipts itself.
        if tally.was_in_doubt:
            return []
        return [job for job, is_accepted in zip(jobs, results, strict=True) if not is_accepted]

    def _default_backoff(self, job: ClaimedJob) -> float:
        lease, doublings = self._terms.lease, min(job.delivery.deliveries - 1, 32)
        return max(lease, min(lease * 2.0**doublings, _BACKOFF_MAX))

    async def _give_back_unbegun(self) -> None:
        jobs = [job for job in self._unbegun if job.backoff is not None]
        self._unbegun.clear()
        for job in jobs:
            self._leases.drop(job)
        if jobs:
            receipts = [job.delivery.receipt for job in jobs]
            await self._release(_stream_requests.release_unstarted(self._terms.route, receipts))

    async def _release(self, request: Request[list[bool]]) -> None:
        try:
            await self._engine.send(request, self._terms.options)
        except RingfortError as error:
            if not lacks_route(error):
                _log.warning("A job was not given back, and returns after its lease: %s", error)


async def _until_steady(count: Callable[[], int]) -> None:
    """Lets the handlers that are ready now join a request. They arrive one in each turn."""
    earlier = -1
    while earlier != count():
        earlier = count()
        await asyncio.sleep(0)
