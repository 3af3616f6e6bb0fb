"""Acknowledges and releases jobs, and repeats these requests until they are answered."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal

from ringfort import _stream_requests
from ringfort._engine import clock
from ringfort._engine.consumers.reporter import Reporter
from ringfort._engine.consumers.sender import RETRY_PAUSE, Sender, until_steady
from ringfort._engine.consumers.terms import ClaimedJob, Terms
from ringfort._engine.scope import Scope
from ringfort._options import Tally
from ringfort._wire import Request
from ringfort.errors import KeyNotFoundError, RingfortError, TransientError

_BACKOFF_MAX = 3600

_log = logging.getLogger("ringfort")


@dataclass(frozen=True)
class _Failure:
    delay: float | None
    error: str


_Verdict = Literal["ack", "unstarted"] | _Failure


class Settler:
    """For each verdict, one request is under way. It takes along all jobs that have waited."""

    def __init__(
        self,
        terms: Terms,
        sender: Sender,
        reporter: Reporter,
        background: Scope,
        on_refusal: Callable[[RingfortError], None],
    ) -> None:
        self._terms = terms
        self._sender = sender
        self._reporter = reporter
        self._background = background
        self._on_refusal = on_refusal
        self._queues: dict[_Verdict, list[ClaimedJob]] = {}
        self._unsettled: dict[ClaimedJob, asyncio.Event] = {}
        self._in_doubt: set[ClaimedJob] = set()
        """An earlier attempt may have ended the receipts of these jobs."""

    def add(self, job: ClaimedJob) -> None:
        if (verdict := self._verdict(job)) is None:
            return
        if self._background.is_closed:
            self._reporter.report("unsettled", delivery=job.delivery)
            return
        self._unsettled[job] = asyncio.Event()
        if verdict in self._queues:
            self._queues[verdict].append(job)
        else:
            self._queues[verdict] = [job]
            self._background.spawn_persistent(lambda: self._send_all(verdict))

    async def wait_for(self, job: ClaimedJob) -> None:
        if settled := self._unsettled.get(job):
            await settled.wait()

    async def flush(self) -> None:
        while self._unsettled:
            await self.wait_for(next(iter(self._unsettled)))

    def give_up(self) -> None:
        for job in self._unsettled:
            self._reporter.report("unsettled", delivery=job.delivery)
        self._unsettled.clear()

    def _verdict(self, job: ClaimedJob) -> _Verdict | None:
        if job.has_succeeded:
            return "ack"
        if job.cancellation == "lease_lost":
            return None
        if job.error is None:
            return "unstarted"
        lease, doublings = self._terms.lease, min(job.delivery.deliveries - 1, 32)
        delay = None if job.has_backoff else max(lease, min(lease * 2.0**doublings, _BACKOFF_MAX))
        return _Failure(delay, job.error)

    async def _send_all(self, verdict: _Verdict) -> None:
        queue = self._queues[verdict]
        while queue:
            await until_steady(lambda: len(queue))
            jobs = queue.copy()
            try:
                await self._send(verdict, jobs)
            except TransientError as error:
                if error.outcome == "unknown":
                    self._in_doubt.update(jobs)
                await asyncio.sleep(clock.jittered(RETRY_PAUSE))
                continue
            except RingfortError as error:
                if verdict == "ack":
                    self._on_refusal(error)
                else:
                    _log.warning("A job was not given back, and returns after its lease: %s", error)
            del queue[: len(jobs)]
            self._in_doubt.difference_update(jobs)
            for job in jobs:
                if settled := self._unsettled.pop(job, None):
                    settled.set()
        del self._queues[verdict]

    async def _send(self, verdict: _Verdict, jobs: list[ClaimedJob]) -> None:
        request, tally = self._request(verdict, [job.delivery.receipt for job in jobs]), Tally()
        try:
            results = await self._sender.send(request, replace(self._terms.options, tally=tally))
        except KeyNotFoundError:
            results = [False] * len(jobs)
        if verdict == "ack" and not tally.was_in_doubt:
            for job, is_accepted in zip(jobs, results, strict=True):
                if not is_accepted and job not in self._in_doubt:
                    self._reporter.report("ack_refused", delivery=job.delivery)

    def _request(self, verdict: _Verdict, receipts: list[str]) -> Request[list[bool]]:
        route = self._terms.route
        if isinstance(verdict, _Failure):
            return _stream_requests.release(route, receipts, verdict.delay, verdict.error)
        if verdict == "ack":
            return _stream_requests.ack(route, receipts)
        return _stream_requests.release_unstarted(route, receipts)
