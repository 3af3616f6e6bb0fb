"""The loop of a consumer, which runs the caller's functions."""

import logging
from collections.abc import Awaitable, Callable

from ringfort._engine.consumers.consumer import Consumer
from ringfort._engine.consumers.leases import ClaimedJob
from ringfort._on_asyncio import AsyncRuntime
from ringfort.errors import JobCancelledError
from ringfort.results import Delivery

_log = logging.getLogger("ringfort")


class AsyncWorkers:
    def __init__(
        self,
        runtime: AsyncRuntime,
        consumer: Consumer,
        handler: Callable[[Delivery], Awaitable[object]],
        on_error: Callable[[Delivery, Exception], object] | None,
    ) -> None:
        self._runtime = runtime
        self._consumer = consumer
        self._handler = handler
        self._on_error = on_error

    async def run(self, count: int) -> None:
        try:
            if count == 1:
                # A single handler stays in the caller's thread or task.
                await self._work()
            elif errors := await self._runtime.run_workers(self._work, count, self._stop):
                for other in errors[1:]:
                    _log.error("Another handler has failed too.", exc_info=other)
                raise errors[0]
        finally:
            await self._runtime.end(self._consumer.close)

    async def _stop(self) -> None:
        await self._runtime.end(self._consumer.stop)

    async def _work(self) -> None:
        try:
            while job := await self._runtime.run(self._consumer.next):
                await self._handle(job)
        except BaseException:
            await self._stop()
            raise

    async def _handle(self, job: ClaimedJob) -> None:
        try:
            has_succeeded = await self._run_handler(job)
        except Exception:
            await self._stop()
            await self._runtime.end(lambda: self._consumer.finish(job, has_succeeded=False))
            raise
        await self._runtime.run(self._consumer.finish, job, has_succeeded=has_succeeded)

    async def _run_handler(self, job: ClaimedJob) -> bool:
        """Returns whether the handler has succeeded. Raises the errors that end the loop."""
        try:
            await self._runtime.run_handler(self._handler, job)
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
