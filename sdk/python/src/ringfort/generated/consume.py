# Generated from src/ringfort/_asyncio/consume.py by `task generate`.
"""The loop of a consumer, which runs the caller's functions."""

import logging
from collections.abc import Callable

from ringfort._engine.consumers.consumer import Consumer
from ringfort._engine.consumers.leases import ClaimedJob
from ringfort._on_threads import Runtime
from ringfort.errors import JobCancelledError
from ringfort.results import Delivery

_log = logging.getLogger("ringfort")


class Workers:
    def __init__(
        self,
        runtime: Runtime,
        consumer: Consumer,
        handler: Callable[[Delivery], object],
        on_error: Callable[[Delivery, Exception], object] | None,
    ) -> None:
        self._runtime = runtime
        self._consumer = consumer
        self._handler = handler
        self._on_error = on_error

    def run(self, count: int) -> None:
        try:
            if count == 1:
                # A single handler stays in the caller's thread or task.
                self._work()
            elif errors := self._runtime.run_workers(self._work, count, self._stop):
                for other in errors[1:]:
                    _log.error("Another handler has failed too.", exc_info=other)
                raise errors[0]
        finally:
            self._runtime.end(self._consumer.close)

    def _stop(self) -> None:
        self._runtime.end(self._consumer.stop)

    def _work(self) -> None:
        try:
            while job := self._runtime.run(self._consumer.next):
                self._handle(job)
        except BaseException:
            self._stop()
            raise

    def _handle(self, job: ClaimedJob) -> None:
        try:
            has_succeeded = self._run_handler(job)
        except Exception:
            self._stop()
            self._runtime.end(lambda: self._consumer.finish(job, has_succeeded=False))
            raise
        self._runtime.run(self._consumer.finish, job, has_succeeded=has_succeeded)

    def _run_handler(self, job: ClaimedJob) -> bool:
        """Returns whether the handler has succeeded. Raises the errors that end the loop."""
        try:
            self._runtime.run_handler(self._handler, job)
        except Exception as error:
            if job.cancellation is not None:
                if not isinstance(error, JobCancelledError):
                    _log.warning("The handler of a cancelled job has failed.", exc_info=error)
            elif self._on_error is None:
                raise
            else:
                self._on_error(job.delivery, error)
            return False
        return True
