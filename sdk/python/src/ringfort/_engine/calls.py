"""A caller's wait for one result, and what is known about its write."""

import asyncio
import copy
from collections.abc import Callable
from typing import Generic, Protocol, TypeVar

from ringfort._options import Tally
from ringfort.errors import DeadlineError, RingfortError, UnavailableError

T = TypeVar("T")


class Owner(Protocol):
    """The queue or job that has a call."""

    def remove(self, call: "Call[T]", error: RingfortError) -> None:
        """Ends a call early. It must set `in_doubt` if the write may still be applied."""


class Call(Generic[T]):
    def __init__(self, deadline: float, tally: Tally | None, *, writes: bool) -> None:
        loop = asyncio.get_running_loop()
        self.deadline = deadline
        self.writes = writes
        self.in_doubt = False
        self.error: RingfortError | None = None
        """The error of the latest attempt."""
        self.owner: Owner | None = None
        self._tally = tally
        self._attempts = 0
        self._future: asyncio.Future[T] = loop.create_future()
        self._timer = loop.call_at(deadline, self.leave)

    @property
    def is_done(self) -> bool:
        return self._future.done()

    async def result(self) -> T:
        try:
            return await self._future
        except asyncio.CancelledError:
            self.cancel()
            raise

    def cancel(self) -> None:
        """Gives up the result."""
        self._future.cancel()
        if not self._future.cancelled():
            self._future.exception()
        self.leave()

    def leave(self) -> None:
        if self.owner is not None:
            self.owner.remove(self, DeadlineError("no server has answered in time"))

    def count_attempt(self) -> None:
        self._attempts += 1
        if self._tally is not None:
            # The operations of a batch share one tally.
            self._tally.attempts = max(self._tally.attempts, self._attempts)
            self._tally.was_in_doubt |= self.in_doubt

    def note(self, error: RingfortError) -> None:
        """Records the error of an attempt. A remembered one ends the doubt, and the call."""
        is_remembered = error.replayed or error.current_version is not None
        is_open = error.outcome != "not_applied" or (self.in_doubt and not is_remembered)
        self.error, self.in_doubt = error, self.writes and is_open
        if self._tally is not None:
            self._tally.error = error
        if is_remembered:
            self.fail(error)

    def succeed(self, result: T) -> None:
        self._end(lambda: self._future.set_result(result))

    def fail(self, error: Exception) -> None:
        if isinstance(error, RingfortError):
            error = self._own(error)
        self._end(lambda: self._future.set_exception(error))

    def _own(self, error: RingfortError) -> RingfortError:
        """Copies an error that calls may share, with the outcome of all attempts."""
        if error.code == "session_expired" and self.in_doubt:
            own: RingfortError = UnavailableError("the session has expired before an answer came")
            own._is_of_operation = error._is_of_operation
        else:
            own = copy.copy(error)
        own.__cause__ = error.__cause__ if error is self.error else error.__cause__ or self.error
        own.outcome = None if not self.writes else "unknown" if self.in_doubt else "not_applied"
        return own

    def _end(self, resolve: Callable[[], None]) -> None:
        self._timer.cancel()
        self.owner = None
        if not self.is_done:
            resolve()
