"""The clocks of an engine, in seconds."""

import asyncio
import random
import sys
import time

_NAP = 0.25


def now() -> float:
    """The time of the event loop. It may stand still while the machine is suspended."""
    return asyncio.get_running_loop().time()


def since_boot() -> float:
    """A time that also counts while the machine is suspended, as that of the cluster does."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


async def sleep_until(end: float) -> None:
    """Waits for a time of `since_boot`. It looks often, because timers miss a suspension."""
    while (left := end - since_boot()) > 0:
        await asyncio.sleep(min(left, _NAP))


def jittered(seconds: float) -> float:
    return random.uniform(seconds / 2, seconds)
