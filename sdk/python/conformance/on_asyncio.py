"""Runs the driver's commands in tasks."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

_tasks: set[asyncio.Task[Any]] = set()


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
