"""Claims messages, and reports what the answers say about the group."""

import math
from collections.abc import Callable
from dataclasses import replace

from ringfort import _stream_requests
from ringfort._arguments import as_milliseconds
from ringfort._engine import clock
from ringfort._engine.consumers.reporter import REMINDER_INTERVAL, Reporter
from ringfort._engine.consumers.sender import Sender
from ringfort._engine.consumers.terms import ClaimedJob, Terms
from ringfort.results import Claim

_WAIT = 1
"""A consumer that ends awaits the answer to its claim, so the wait is short."""


class Claims:
    def __init__(
        self, terms: Terms, sender: Sender, reporter: Reporter, has_stopped: Callable[[], bool]
    ) -> None:
        self._terms = terms
        self._sender = sender
        self._reporter = reporter
        self._options = replace(terms.options, forbids_retry=has_stopped)
        self._generation: int | None = None
        self._has_seen_group = False
        self._missed = 0
        self._reported_full = -math.inf

    async def take(self, limit: int) -> tuple[list[ClaimedJob], bool]:
        """Returns the jobs, and whether messages were missed before them."""
        lease = as_milliseconds("lease", self._terms.lease)
        request = _stream_requests.claim(
            self._terms.route, limit, lease, _WAIT, creates=not self._has_seen_group
        )
        claim = await self._sender.send(request, self._options)
        self._has_seen_group |= claim.group_exists
        follows_gap = self._report(claim)
        jobs = [ClaimedJob(it, bool(claim.backoff), claim.generation) for it in claim.items]
        return jobs, follows_gap

    def _report(self, claim: Claim) -> bool:
        if claim.generation is not None:
            if self._generation not in (None, claim.generation):
                self._missed = 0
                self._reporter.report("stream_replaced")
            self._generation = claim.generation
        if claim.full and clock.since_boot() - self._reported_full >= REMINDER_INTERVAL:
            self._reported_full = clock.since_boot()
            self._reporter.report("group_full")
        earlier, self._missed = self._missed, claim.missed
        if claim.missed > earlier:
            self._reporter.report("missed", missed=claim.missed)
        return claim.missed > earlier
