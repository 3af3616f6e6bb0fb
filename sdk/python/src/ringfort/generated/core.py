# Generated from src/ringfort/_asyncio/core.py by `task generate`.
"""The way from a public call to the engine."""

import os
from collections.abc import Callable, Hashable, Mapping
from typing import TypeVar

from ringfort._arguments import Duration, as_timeout
from ringfort._engine.scope import closed
from ringfort._on_threads import Runtime
from ringfort._options import Options, trace_headers
from ringfort._settings import read_settings
from ringfort._wire import Request
from ringfort.operations import Operation

T = TypeVar("T")


class Core:
    def __init__(
        self,
        url: str | None,
        timeout: Duration | None,
        token: Callable[[], str] | None,
        trace_context: Callable[[], Mapping[str, str]] | None,
    ) -> None:
        self.settings = read_settings(url, os.environ, has_token_function=token is not None)
        self._options = Options(self.settings.timeout if timeout is None else as_timeout(timeout))
        self._token = token
        self._trace_context = trace_context
        self._runtimes: dict[Hashable, Runtime] = {}
        self._is_closed = False

    def runtime(self) -> Runtime:
        """A forked process gets its own, and with it its own connections and session."""
        place = Runtime.place()
        runtime = self._runtimes.get(place)
        if runtime is None and not self._is_closed:
            for other_place, other in self._runtimes.copy().items():
                if other.is_over:
                    self._runtimes.pop(other_place, None)
            runtime = self._runtimes.setdefault(place, Runtime(self.settings, self._token))
        if runtime is None or self._is_closed:
            raise closed()
        return runtime

    def options(self, timeout: Duration | None, idempotency_key: str | None = None) -> Options:
        trace = trace_headers(self._trace_context()) if self._trace_context else {}
        if timeout is None and idempotency_key is None and not trace:
            return self._options
        seconds = self._options.timeout if timeout is None else as_timeout(timeout)
        return Options(seconds, idempotency_key, trace)

    def call(
        self, operation: Operation[T], timeout: Duration | None, idempotency_key: str | None = None
    ) -> T:
        runtime, options = self.runtime(), self.options(timeout, idempotency_key)
        return runtime.run(runtime.engine.call, operation, options)

    def send(
        self, request: Request[T], timeout: Duration | None, idempotency_key: str | None = None
    ) -> T:
        runtime, options = self.runtime(), self.options(timeout, idempotency_key)
        return runtime.run(runtime.engine.send, request, options)

    def close(self) -> None:
        self._is_closed = True
        for runtime in self._runtimes.copy().values():
            runtime.close()
