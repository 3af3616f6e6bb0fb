"""Runs an engine in an event loop of its own, in a daemon thread.

The callers' threads only wait. So an interrupt cannot harm a batch that others share, and a
deadline holds whatever a socket does.
"""

import asyncio
import os
import selectors
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Hashable
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from contextlib import suppress
from typing import ParamSpec, TypeVar

from ringfort._engine.engine import Engine
from ringfort._engine.scope import closed
from ringfort._settings import Settings
from ringfort.errors import ClosedError

P = ParamSpec("P")
T = TypeVar("T")


class Runtime:
    def __init__(self, settings: Settings, token: Callable[[], str] | None) -> None:
        self.engine = Engine(settings, None if token is None else lambda: asyncio.to_thread(token))
        self._process = os.getpid()
        self._loop = _new_loop()
        stopping = asyncio.Event()
        self._thread = threading.Thread(
            target=_serve, args=(self._loop, self.engine, stopping), name="ringfort", daemon=True
        )
        self._thread.start()
        # The thread does not refer to this object, so it ends when the client is dropped.
        self._stop = weakref.finalize(self, _stop, self._process, self._loop, stopping)
        self._stop.atexit = False

    @staticmethod
    def place() -> Hashable:
        """Callers in the same place share a runtime."""
        return os.getpid()

    @property
    def is_over(self) -> bool:
        return not self._stop.alive

    def run(
        self, work: Callable[P, Coroutine[None, None, T]], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        if self._process != os.getpid():
            raise closed("this object belongs to the parent of this process")
        if not self._can_wait():
            raise closed("a finalizer cannot wait for the client")
        coroutine = work(*args, **kwargs)
        try:
            future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        except RuntimeError:
            coroutine.close()
            raise closed() from None
        try:
            if self.is_over:
                # The loop may end before it sees this work.
                self._thread.join()
                future.cancel()
            return future.result()
        except CancelledError:
            raise closed() from None
        finally:
            future.cancel()

    def end(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        """Ends a part of the engine, unless the engine has ended or belongs to another process."""
        if threading.current_thread() is self._thread and self._loop.is_running():
            asyncio.run_coroutine_threadsafe(work(), self._loop)
            return
        with suppress(ClosedError):
            self.run(work)

    def close(self) -> None:
        # A call of the finalizer would do nothing in some handlers of `atexit`.
        if pending := self._stop.detach():
            _stop(*pending[2])
        if self._process == os.getpid() and self._can_wait():
            self._thread.join()

    def _can_wait(self) -> bool:
        """The garbage collector may end a block in the loop's thread, or when that is frozen."""
        return not (sys.is_finalizing() or threading.current_thread() is self._thread)


class _DaemonExecutor(ThreadPoolExecutor):
    """Resolves names and fetches tokens.

    The standard executor would delay the program's exit, and refuses work after the end of the
    main thread.
    """

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def work() -> None:
            try:
                future.set_result(fn(*args, **kwargs))
            except Exception as error:
                future.set_exception(error)

        threading.Thread(target=work, name="ringfort-work", daemon=True).start()
        return future


def _new_loop() -> asyncio.AbstractEventLoop:
    if sys.platform == "win32":
        loop = asyncio.new_event_loop()
    else:
        # Unlike epoll, poll has no state in the kernel that a forked process would share.
        loop = asyncio.SelectorEventLoop(selectors.PollSelector())
    loop.set_default_executor(_DaemonExecutor())
    return loop


def _serve(loop: asyncio.AbstractEventLoop, engine: Engine, stopping: asyncio.Event) -> None:
    async def serve() -> None:
        await stopping.wait()
        await engine.close()
        # Each caller gets the error of its own call, with its outcome.
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(others)

    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(serve())


def _stop(process: int, loop: asyncio.AbstractEventLoop, stopping: asyncio.Event) -> None:
    if process == os.getpid():
        loop.call_soon_threadsafe(stopping.set)
