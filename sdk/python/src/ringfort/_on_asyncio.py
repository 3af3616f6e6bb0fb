"""Runs an engine in the caller's event loop."""

import asyncio
import inspect
import logging
import os
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import suppress
from typing import Any, ParamSpec, TypeVar

from ringfort._arguments import finished
from ringfort._engine.consumers.terms import ClaimedJob
from ringfort._engine.engine import Engine
from ringfort._engine.scope import closed
from ringfort._job_task import JobTask, current_task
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

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that runs the engine."""
        return self._process != os.getpid()

    @staticmethod
    def reopen_copy(_: Callable[[], Awaitable[None]]) -> None:
        """A read of a local copy is no coroutine, so it cannot wait for the servers."""
        raise closed("this local copy belongs to the parent process: open a copy after the fork")

    @staticmethod
    async def notify(callback: Callable[..., object], *args: object) -> None:
        """Runs a caller's callback, which may be a coroutine function, for the engine."""
        try:
            if inspect.isawaitable(result := callback(*args)):
                result = await result
            finished(result)
        except (Exception, asyncio.CancelledError) as error:
            if isinstance(error, asyncio.CancelledError) and current_task().cancelling():
                raise
            logging.getLogger("ringfort").exception("A callback has failed.")

    @staticmethod
    async def resolve(result: T | Awaitable[T]) -> T:
        """Returns the value of a caller's function, which may be a coroutine function."""
        return finished(await result if isinstance(result, Awaitable) else result)

    @staticmethod
    async def call_hook(hook: Callable[..., object], *args: object) -> None:
        """Awaits a hook, but not a task that the hook has started, which may wait for us."""
        if inspect.isawaitable(result := hook(*args)) and not asyncio.isfuture(result):
            result = await result
        finished(result)

    @staticmethod
    async def run_for_job(
        job: ClaimedJob, work: Callable[[], Coroutine[Any, None, None]], *, is_inline: bool
    ) -> BaseException | None:
        """Returns the error of a function. The cancellation of the job interrupts it."""
        return await JobTask(job).run(work(), is_inline=is_inline)

    @staticmethod
    def spawn(work: Callable[[], Coroutine[None, None, None]]) -> asyncio.Task[None]:
        return asyncio.create_task(work())

    @staticmethod
    async def join(workers: list[asyncio.Task[None]], timeout: float) -> None:
        await asyncio.wait(workers, timeout=timeout)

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

    @staticmethod
    def post(action: Callable[[], None]) -> None:
        """Runs an action in the engine before any later call."""
        action()

    def end_soon(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        """Like `end`, for the garbage collector, which may run in any thread and cannot wait."""
        if not self.is_inherited:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self.engine.scope.spawn_unless_closed, work)

    async def close(self) -> None:
        if self.place() == (self._process, self._loop):
            await self.engine.close()
        elif self._process == os.getpid() and not self.is_over:
            self._loop.call_soon_threadsafe(self._close_soon)

    def _close_soon(self) -> None:
        self._closing = asyncio.create_task(self.engine.close())
