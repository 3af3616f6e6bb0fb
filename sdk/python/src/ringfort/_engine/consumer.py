"""The requests of a consumer, which outlast outages."""

import asyncio
import logging

from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.scope import Scope
from ringfort._options import Options
from ringfort._wire import Request
from ringfort.errors import ClosedError, TransientError
from ringfort.results import Claim, Delivery

_PAUSE = 1

_log = logging.getLogger("ringfort")


async def next_delivery(
    engine: Engine, claim: Request[Claim], options: Options, consuming: Scope
) -> Delivery | None:
    """None: `consuming` was closed."""
    try:
        async with consuming.guard():
            while True:
                try:
                    if items := (await engine.send(claim, options)).items:
                        return items[0]
                except TransientError as error:
                    _log.warning("A claim has failed, and will be repeated: %s", error)
                    await asyncio.sleep(clock.jittered(_PAUSE))
    except ClosedError:
        if consuming.is_closed:
            return None
        raise


async def acknowledge(engine: Engine, ack: Request[list[bool]], options: Options) -> None:
    try:
        await engine.send(ack, options)
    except TransientError as error:
        _log.warning("An acknowledgement has failed, so the message may come again: %s", error)
