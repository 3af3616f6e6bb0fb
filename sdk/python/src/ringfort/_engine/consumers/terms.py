"""The settings of a consumer, and the state of each job."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Literal

from ringfort._options import Options
from ringfort._stream_requests import Route
from ringfort.results import ConsumerWarning, Delivery

Cause = Literal["lease_lost", "timeout", "shutdown"]


@dataclass(frozen=True)
class Terms:
    route: Route
    group: str
    lease: float
    concurrency: int
    timeout: float
    """The longest time of a job."""
    options: Options
    warn: Callable[[ConsumerWarning], Awaitable[None]] | None

    @property
    def is_inline(self) -> bool:
        """A single handler runs in the caller's thread or task, so it cannot be abandoned."""
        return self.concurrency == 1

    @property
    def grace(self) -> float:
        """A handler that still runs so long after its timeout is stuck."""
        return max(self.timeout, self.lease)


@dataclass(eq=False)
class ClaimedJob:
    """A message that this consumer has claimed."""

    delivery: Delivery
    has_backoff: bool
    """Whether the group delays a failed job by itself."""
    generation: int | None
    cancellation: Cause | None = None
    interrupt: Callable[[], None] | None = None
    """Stops the handler, where the runtime can do that."""
    is_stuck: bool = False
    is_abandoned: bool = False
    """The handler is stuck, and the consumer ends without it."""
    has_succeeded: bool = False
    error: str | None = None
    """A job that ends with neither a success nor an error is released as unstarted."""

    def cancel(self, cause: Cause) -> None:
        self.cancellation = cause
        self.delivery._cancellation.set()
        if self.interrupt is not None:
            self.interrupt()
