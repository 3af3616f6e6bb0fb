"""Runs the driver's commands in tasks."""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from datetime import timedelta
from typing import Any, TypeVar

from ringfort import ClosedError, Delivery

T = TypeVar("T")

_tasks: set[asyncio.Task[Any]] = set()


class Hold:
    """Keeps a handler waiting. The SDK cancels the wait together with the handler."""

    def __init__(self) -> None:
        self._verdicts: asyncio.Queue[bool] = asyncio.Queue(1)

    def finish(self, *, fails: bool) -> None:
        self._verdicts.put_nowait(fails)

    async def fails(self, _: Delivery) -> bool:
        return await self._verdicts.get()


async def cancel_after(time: timedelta | None, work: Callable[[], Awaitable[T]]) -> T:
    try:
        return await asyncio.wait_for(work(), None if time is None else time.total_seconds())
    except TimeoutError:
        raise ClosedError("the driver has cancelled the call") from None


def spawn(work: Callable[..., Coroutine[Any, Any, Any]], *args: object) -> asyncio.Task[Any]:
    task = asyncio.create_task(work(*args))
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


async def join(task: asyncio.Task[Any]) -> Any:
    return await task


async def lines() -> AsyncIterator[str]:
    reader = asyncio.StreamReader(limit=1 << 28)
    protocol = asyncio.StreamReaderProtocol(reader)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in reader:
        yield line.decode()
