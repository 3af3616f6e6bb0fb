"""Sends a consumer's requests, and reports an outage if they fail or remain unanswered."""

import asyncio
import math
from collections.abc import Callable
from dataclasses import replace
from typing import TypeVar

from ringfort._engine import clock
from ringfort._engine.consumers.reporter import REMINDER_INTERVAL, Reporter
from ringfort._engine.engine import Engine
from ringfort._options import Options, Tally
from ringfort._wire import Request
from ringfort.errors import DeadlineError, RingfortError, TransientError

T = TypeVar("T")

RETRY_PAUSE = 1
_SILENCE_MAX = 6
"""A call that takes longer counts as an outage, although it goes on until the client's timeout."""


class Sender:
    def __init__(self, engine: Engine, reporter: Reporter) -> None:
        self._engine = engine
        self._reporter = reporter
        self._reported = -math.inf
        self._failing_route = ""
        """Only an answer on the route of the latest failure ends an outage."""

    async def send(self, request: Request[T], options: Options, *, alone: bool = False) -> T:
        loop, tally = asyncio.get_running_loop(), options.tally or Tally()
        route = request.target.partition("?")[0]
        timer: asyncio.TimerHandle

        def handle_silence() -> None:
            nonlocal timer
            self._report(route, tally.error or DeadlineError("no server has answered yet"))
            timer = loop.call_later(_SILENCE_MAX, handle_silence)

        timer = loop.call_later(request.wait + _SILENCE_MAX, handle_silence)
        try:
            answer = await self._engine.send(request, replace(options, tally=tally), alone=alone)
        except TransientError as error:
            self._report(route, error)
            raise
        finally:
            timer.cancel()
        if route == self._failing_route:
            self._reported = -math.inf
        return answer

    def _report(self, route: str, error: RingfortError) -> None:
        self._failing_route = route
        if clock.since_boot() - self._reported >= REMINDER_INTERVAL:
            self._reported = clock.since_boot()
            self._reporter.report("outage", error=error)


async def until_steady(count: Callable[[], int]) -> None:
    """Lets the handlers that are ready now join a request. They arrive one in each turn."""
    earlier = -1
    while earlier != count():
        earlier = count()
        await asyncio.sleep(0)
