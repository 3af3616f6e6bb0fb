"""Extends the leases of a consumer's jobs, and cancels the jobs that cannot go on."""

import asyncio
import logging
from collections.abc import Callable

from ringfort import _stream_requests
from ringfort._engine import clock
from ringfort._engine.consumers.reporter import REMINDER_INTERVAL, Reporter
from ringfort._engine.consumers.sender import RETRY_PAUSE, Sender
from ringfort._engine.consumers.terms import ClaimedJob, Terms
from ringfort._engine.scope import Scope
from ringfort._options import Options
from ringfort.errors import RingfortError, TransientError

_REQUEST_TIME_MIN = 1

_log = logging.getLogger("ringfort")


class Leases:
    def __init__(
        self,
        terms: Terms,
        sender: Sender,
        reporter: Reporter,
        background: Scope,
        on_stuck: Callable[[], None],
    ) -> None:
        self._terms = terms
        self._sender = sender
        self._reporter = reporter
        self._background = background
        self._on_stuck = on_stuck
        # A request that hangs must leave time for another one.
        self._options = Options(min(terms.options.timeout, max(terms.lease / 3, _REQUEST_TIME_MIN)))
        self._due: dict[ClaimedJob, float] = {}
        """When each lease has to be extended."""
        self._timers: dict[ClaimedJob, asyncio.TimerHandle] = {}
        self._overdue: set[ClaimedJob] = set()
        """The jobs whose handlers still run after the timeout."""
        self._is_extending = False

    def keep(self, job: ClaimedJob) -> None:
        self._due[job] = clock.since_boot() + self._terms.lease / 3
        self._set_timer(job, self._terms.timeout, self._handle_timeout)
        if not self._is_extending:
            self._is_extending = True
            self._background.spawn_persistent(self._extend_when_due)

    def drop(self, job: ClaimedJob) -> None:
        self._due.pop(job, None)
        self._overdue.discard(job)
        if timer := self._timers.pop(job, None):
            timer.cancel()

    def is_overdue(self, job: ClaimedJob) -> bool:
        """Whether a handler has timed out on a delivery of the same message, and still runs."""
        message = job.generation, job.delivery.id
        return any((it.generation, it.delivery.id) == message for it in self._overdue)

    async def _extend_when_due(self) -> None:
        while self._due:
            due = min(self._due.values())
            if due > clock.since_boot():
                await clock.sleep_until(due)
            else:
                await self._extend(list(self._due))
        self._is_extending = False

    async def _extend(self, jobs: list[ClaimedJob]) -> None:
        """Takes the leases that are not due yet along, so that all need only one request."""
        terms, due = self._terms, clock.since_boot() + self._terms.lease / 3
        receipts = [job.delivery.receipt for job in jobs]
        request = _stream_requests.extend(terms.route, receipts, terms.lease)
        try:
            results = await self._sender.send(request, self._options, alone=True)
        except RingfortError as error:
            if error.code == "key_not_found":
                results = [False] * len(jobs)
            else:
                if not isinstance(error, TransientError):
                    _log.warning("An extension has failed, and will be repeated: %s", error)
                results = [True] * len(jobs)
                due = clock.since_boot() + clock.jittered(min(terms.lease / 6, RETRY_PAUSE))
        for job, is_kept in zip(jobs, results, strict=True):
            # The handler may have ended meanwhile, and with it the receipt.
            if job in self._due and is_kept:
                self._due[job] = due
            elif job in self._due:
                # The timer stays, because this handler can become stuck too.
                del self._due[job]
                job.cancel("lease_lost")
                self._reporter.report("lease_lost", delivery=job.delivery)

    def _set_timer(self, job: ClaimedJob, delay: float, then: Callable[[ClaimedJob], None]) -> None:
        self._timers[job] = asyncio.get_running_loop().call_later(delay, then, job)

    def _handle_timeout(self, job: ClaimedJob) -> None:
        self._overdue.add(job)
        self._set_timer(job, self._terms.grace, self._handle_stuck)
        if self._due.pop(job, None) is not None:
            job.cancel("timeout")
            self._reporter.report("timeout", delivery=job.delivery)
            self._background.spawn_unless_closed(lambda: self._mark_timed_out(job))

    def _handle_stuck(self, job: ClaimedJob) -> None:
        job.is_stuck = True
        self._set_timer(job, REMINDER_INTERVAL, self._handle_stuck)
        self._reporter.report("stuck", delivery=job.delivery)
        self._on_stuck()

    async def _mark_timed_out(self, job: ClaimedJob) -> None:
        request = _stream_requests.mark_timed_out(self._terms.route, [job.delivery.receipt])
        try:
            await self._sender.send(request, self._terms.options)
        except RingfortError as error:
            _log.warning("The timeout of message %s was not recorded: %s", job.delivery.id, error)
