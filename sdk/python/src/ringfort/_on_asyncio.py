"""Runs an engine in the caller's event loop."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from typing import ParamSpec, TypeVar

from ringfort._engine.engine import Engine
from ringfort._engine.scope import closed
from ringfort._settings import Settings

P = ParamSpec("P")
T = TypeVar("T")


class AsyncRuntime:
    def __init__(self, settings: Settings, token: Callable[[], Awaitable[str]] | None) -> None:
        self.engine = Engine(settings, token)
        self._process = os.getpid()
        self._loop = asyncio.get_running_loop()

    @staticmethod
    def place() -> Hashable:
        """Callers in the same place share a runtime."""
        return os.getpid(), asyncio.get_running_loop()

    @property
    def is_over(self) -> bool:
        return self._loop.is_closed()

    async def run(
        self, work: Callable[P, Coroutine[None, None, T]], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        if self.place() != (self._process, self._loop):
            raise closed("this object belongs to another process or event loop")
        return await work(*args, **kwargs)

    async def end(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        """Ends a part of the engine, unless that belongs to the parent of a forked process."""
        if self._process == os.getpid():
            await self.run(work)

    async def close(self) -> None:
        if self.place() == (self._process, self._loop):
            await self.engine.close()
        elif self._process == os.getpid() and not self.is_over:
            self._loop.call_soon_threadsafe(self._close_soon)

    def _close_soon(self) -> None:
        self._closing = asyncio.create_task(self.engine.close())
