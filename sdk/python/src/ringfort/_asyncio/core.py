"""The way from a public call to the engine."""

import logging
import os
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import timedelta
from typing import TypeVar

from ringfort._arguments import Duration, as_timeout
from ringfort._engine.scope import closed
from ringfort._on_asyncio import AsyncRuntime
from ringfort._options import Options, Tally, trace_headers
from ringfort._positions import Positions
from ringfort._settings import read_settings
from ringfort._wire import Request
from ringfort.errors import ClosedError, KeyNotFoundError, RingfortError
from ringfort.operations import Operation
from ringfort.results import CallReport

T = TypeVar("T")

clients_without_url: "weakref.WeakSet[AsyncCore]" = weakref.WeakSet()
"""The open clients that have their settings from the environment, for the pytest fixture."""


class AsyncCore:
    def __init__(
        self,
        url: str | None,
        timeout: Duration | None,
        token: Callable[[], Awaitable[str]] | None,
        trace_context: Callable[[], Mapping[str, str] | Awaitable[Mapping[str, str]]] | None,
        prefix: bytes,
        on_call: Callable[[CallReport], object] | None,
    ) -> None:
        settings = read_settings(url, os.environ, has_token_function=token is not None)
        self.settings = replace(settings, prefix=prefix)
        self._on_call = on_call
        self._options = Options(self.settings.timeout if timeout is None else as_timeout(timeout))
        self._token = token
        self._trace_context = trace_context
        self._runtimes: dict[Hashable, AsyncRuntime] = {}
        self._is_closed = False
        self.resumers: set[Callable[[], None]] = set()
        """Each new runtime calls these functions, which continue local copies after a fork."""
        self.consumed_streams: list[bytes] = []
        """The name of the stream of each running `consume`."""
        self.positions = Positions()
        if url is None:
            clients_without_url.add(self)

    def runtime(self) -> AsyncRuntime:
        """A forked process gets its own, and with it its own connections and session."""
        place = AsyncRuntime.place()
        runtime = self._runtimes.get(place)
        if runtime is None and not self._is_closed:
            for other_place, other in self._runtimes.copy().items():
                if other.is_over:
                    self._runtimes.pop(other_place, None)
            runtime = self._runtimes.setdefault(place, AsyncRuntime(self.settings, self._token))
            for resume in self.resumers.copy():
                resume()
        if runtime is None or self._is_closed:
            raise closed()
        return runtime

    async def options(
        self, timeout: Duration | None, idempotency_key: str | None = None
    ) -> Options:
        trace = {}
        if self._trace_context:
            trace = trace_headers(await AsyncRuntime.resolve(self._trace_context()))
        if timeout is None and idempotency_key is None and not trace:
            return self._options
        seconds = self._options.timeout if timeout is None else as_timeout(timeout)
        return Options(seconds, idempotency_key, trace)

    async def call(
        self, operation: Operation[T], timeout: Duration | None, idempotency_key: str | None = None
    ) -> T:
        runtime, options = self.runtime(), await self.options(timeout, idempotency_key)
        if self._on_call is None:
            return await runtime.run(runtime.engine.call, operation, options)
        async with self.reported(operation.kind, options) as counted:
            return await runtime.run(runtime.engine.call, operation, counted)

    async def send(
        self,
        name: str,
        request: Request[T],
        timeout: Duration | None,
        idempotency_key: str | None = None,
    ) -> T:
        """`name` is the operation that the hook `on_call` reports."""
        runtime = self.runtime()
        async with self.reported(name, await self.options(timeout, idempotency_key)) as options:
            return await runtime.run(runtime.engine.send, request, options)

    async def find(self, name: str, request: Request[T], timeout: Duration | None) -> T | None:
        """Like `send`, for a read of something that may be absent."""
        runtime = self.runtime()
        async with self.reported(name, await self.options(timeout)) as options:
            try:
                return await runtime.run(runtime.engine.send, request, options)
            except KeyNotFoundError:
                return None

    @asynccontextmanager
    async def reported(self, name: str, options: Options) -> AsyncIterator[Options]:
        """Reports a call that uses the yielded options. The hook runs where the caller does."""
        if self._on_call is None:
            yield options
            return
        tally, began, failure = Tally(), time.perf_counter(), None
        try:
            yield replace(options, tally=tally)
        except RingfortError as error:
            failure = error
            raise
        except BaseException:
            failure = ClosedError("the call was interrupted")
            raise
        finally:
            latency = timedelta(seconds=time.perf_counter() - began)
            report = CallReport(
                operation=name, latency=latency, attempts=tally.attempts, error=failure
            )
            try:
                await AsyncRuntime.call_hook(self._on_call, report)
            except Exception:
                logging.getLogger("ringfort").exception("The hook on_call has failed.")

    async def close(self) -> None:
        self._is_closed = True
        clients_without_url.discard(self)
        self.resumers.clear()
        for runtime in self._runtimes.copy().values():
            await runtime.close()
