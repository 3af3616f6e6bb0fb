"""Extends the leases of a consumer's jobs, and cancels the jobs that cannot go on."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

from ringfort import _stream_requests
from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.scope import stop
from ringfort._options import Options
from ringfort._stream_requests import Route
from ringfort.errors import RingfortError
from ringfort.results import ConsumerWarning, Delivery

_REQUEST_TIME_MIN = 1
_RETRY_PAUSE_MAX = 1


@dataclass(frozen=True)
class Terms:
    route: Route
    group: str
    lease: float
    concurrency: int
    timeout: float
    """The longest time of a job."""
    options: Options
    warn: Callable[[ConsumerWarning], Awaitable[None]]

    async def report(
        self,
        kind: Literal["ack_refused", "lease_lost", "timeout", "missed"],
        delivery: Delivery | None,
        missed: int = 0,
    ) -> None:
        stream, group = self.route.stream, self.group
        await self.warn(
            ConsumerWarning(kind=kind, stream=stream, group=group, delivery=delivery, missed=missed)
        )


@dataclass(eq=False)
class ClaimedJob:
    """A message that this consumer has claimed."""

    delivery: Delivery
    backoff: timedelta | None
    """The group's backoff. None: the cluster cannot extend and release."""
    cancellation: Literal["lease_lost", "timeout"] | None = None
    interrupt: Callable[[], None] | None = None
    """Stops the handler, where the runtime can do that."""
    warning: asyncio.Task[None] | None = None


def lacks_route(error: RingfortError) -> bool:
    """A router of version 0.2.0 passes claims on, but knows no extension and no release."""
    return error.status in (404, 405) and error.code != "key_not_found"


class Leases:
    def __init__(self, engine: Engine, terms: Terms) -> None:
        self._engine = engine
        self._terms = terms
        # A request that hangs must leave time for another one.
        self._options = Options(min(terms.options.timeout, max(terms.lease / 3, _REQUEST_TIME_MIN)))
        self._due: dict[ClaimedJob, float] = {}
        """When each lease has to be extended."""
        self._timeouts: dict[ClaimedJob, asyncio.TimerHandle] = {}
        self._extending: asyncio.Task[None] | None = None

    def keep(self, job: ClaimedJob) -> None:
        self._due[job] = clock.since_boot() + self._terms.lease / 3
        loop = asyncio.get_running_loop()
        self._timeouts[job] = loop.call_later(self._terms.timeout, self._cancel, job, "timeout")
        if self._extending is None or self._extending.done():
            self._extending = self._engine.scope.spawn(self._extend_when_due)

    def drop(self, job: ClaimedJob) -> None:
        if self._due.pop(job, None) is not None:
            self._timeouts.pop(job).cancel()

    async def close(self) -> None:
        for job in list(self._due):
            self.drop(job)
        await stop(self._extending)

    async def _extend_when_due(self) -> None:
        while self._due:
            due = min(self._due.values())
            if due > clock.since_boot():
                await clock.sleep_until(due)
            else:
                await self._extend(list(self._due))

    async def _extend(self, jobs: list[ClaimedJob]) -> None:
        """Takes the leases that are not due yet along, so that all need only one request."""
        terms, due = self._terms, clock.since_boot() + self._terms.lease / 3
        receipts = [job.delivery.receipt for job in jobs]
        request = _stream_requests.extend(terms.route, receipts, terms.lease)
        try:
            results = await self._engine.send(request, self._options, alone=True)
        except RingfortError as error:
            if lacks_route(error):
                for job in jobs:
                    job.backoff = None
                    self.drop(job)
                return
            if error.code == "key_not_found":
                results = [False] * len(jobs)
            else:
                message = "An extension of leases has failed, and will be repeated: %s"
                logging.getLogger("ringfort").warning(message, error)
                results = [True] * len(jobs)
                due = clock.since_boot() + clock.jittered(min(terms.lease / 6, _RETRY_PAUSE_MAX))
        for job, is_kept in zip(jobs, results, strict=True):
            # The handler may have ended meanwhile, and with it the receipt.
            if job in self._due and is_kept:
                self._due[job] = due
            elif job in self._due:
                self._cancel(job, "lease_lost")

    def _cancel(self, job: ClaimedJob, cause: Literal["lease_lost", "timeout"]) -> None:
        self.drop(job)
        job.cancellation = cause
        job.delivery._cancellation.set()
        if job.interrupt is not None:
            job.interrupt()
        if not self._engine.scope.is_closed:
            report = self._terms.report
            job.warning = self._engine.scope.spawn(lambda: report(cause, job.delivery))
