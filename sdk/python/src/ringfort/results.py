"""What calls return."""

import json
import threading
from dataclasses import astuple, dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

from ringfort._arguments import Duration, as_seconds
from ringfort.errors import JobCancelledError, RingfortError

Retention = Literal["all", "unacknowledged"]
WarningKind = Literal[
    "ack_refused",
    "lease_lost",
    "timeout",
    "missed",
    "stuck",
    "unsettled",
    "outage",
    "stream_replaced",
    "group_full",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Content:
    value: bytes = b""

    def text(self) -> str:
        """Decodes the value as UTF-8."""
        return self.value.decode()

    def json(self) -> Any:
        """Decodes the value as JSON."""
        return json.loads(self.value)


@dataclass(frozen=True, slots=True, kw_only=True)
class Item(_Content):
    """A key and its value. With `keys_only`, the value is empty."""

    key: bytes
    version: int
    ttl: timedelta | None = None
    """What was left of the time to live."""


@dataclass(frozen=True, slots=True)
class Page:
    """A page of a listing."""

    items: list[Item]
    next_cursor: str | None
    """The cursor of the next page, or None if this page is the last one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CallReport:
    """What the hook `on_call` receives after each call."""

    operation: str
    """The name of the call, such as `get` or `txn`."""
    latency: timedelta
    """The time of the call with all its attempts."""
    attempts: int
    """1 if the call needed no retry, and 0 if the call failed before its first attempt."""
    error: RingfortError | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Event(_Content):
    """What a watch returns. Only the first four types have a key and a version.

    - `put`, `delete`, `expire`: a key has changed. The state also consists of `put`.
    - `message`: a message was published, and `key` is its channel.
    - `current`: the state is complete.
    - `reset`: changes were missed. The state follows, and replaces what you hold.
    - `progress`: all changes have come that were acknowledged `behind` ago.
    """

    type: Literal["put", "delete", "expire", "message", "current", "reset", "progress"]
    token: str
    """A watch `after` this token misses nothing that follows this event."""
    key: bytes = b""
    version: int = 0
    ttl: timedelta | None = None
    txn: str | None = None
    """The transaction that made the change."""
    behind: timedelta | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Message(_Content):
    """A message of a stream."""

    id: int


class _Cancellation(threading.Event):
    def __reduce__(self) -> tuple[type, tuple[()]]:
        """Lets a program pickle a delivery, for example for a pool of processes."""
        return _Cancellation, ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivery(Message):
    """A message that one consumer has until its lease ends."""

    receipt: str
    deliveries: int
    """How often it was claimed, including this time."""
    _cancellation: _Cancellation = field(default_factory=_Cancellation, repr=False, compare=False)

    def raise_if_cancelled(self, wait: Duration = 0) -> None:
        """Raises `JobCancelledError` if `consume` has given this job up: see `ConsumerWarning`.

        A thread cannot be interrupted, so a long handler of `Client` calls this method between its
        steps. With `wait`, the method replaces `time.sleep`, and blocks the thread.
        """
        if self._cancellation.wait(as_seconds("wait", wait)):
            raise JobCancelledError("the job has timed out, has lost its lease, or is interrupted")


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsumerWarning:
    """A problem that does not end `consume`.

    - `ack_refused`: the handler has succeeded, but another consumer may do the job again.
    - `lease_lost`: the job no longer belongs to this consumer. The handler is cancelled.
    - `timeout`: the handler has exceeded the job's timeout, and is cancelled.
    - `missed`: messages have expired or were trimmed before the group had finished them.
    - `stuck`: the handler still runs long after its timeout. Repeated each minute.
    - `unsettled`: the consumer has ended before it could acknowledge or release the job.
    - `outage`: the cluster does not answer. Repeated each minute.
    - `stream_replaced`: the stream is a new one, so the group's settings may be gone.
    - `group_full`: the group is at its limit of pending messages. At most once a minute.
    """

    kind: WarningKind
    stream: bytes
    group: str
    delivery: Delivery | None = None
    """The job, if the warning is about a single job."""
    missed: int = 0
    """For the kind `missed`, the group's total of missed messages."""
    error: RingfortError | None = None
    """For the kind `outage`, the cause."""

    def __str__(self) -> str:
        message = f"message {self.delivery and self.delivery.id}"
        what = {
            "ack_refused": f"the acknowledgement of {message} was refused, so it may be done twice",
            "lease_lost": f"the lease of {message} was lost, so its handler is cancelled",
            "timeout": f"the handler of {message} has exceeded its timeout, and is cancelled",
            "missed": f"{self.missed} messages have expired or were trimmed before they were done",
            "stuck": f"the handler of {message} ignores its timeout, and still occupies a place",
            "unsettled": f"{message} was not acknowledged or released, and returns after its lease",
            "outage": f"the consumer is waiting for the cluster ({self.error})",
            "stream_replaced": "the stream was replaced, so check the group's settings",
            "group_full": "further jobs must wait, because 1,000 messages are pending",
        }[self.kind]
        stream = self.stream.decode(errors="backslashreplace")
        return f"In the group {self.group!r} of the stream {stream!r}, {what}."


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedMessage:
    """A message that a group has not finished.

    `read(id - 1, limit=1, generation=0)` returns its value.
    """

    id: int
    deliveries: int
    lease: timedelta | None = None
    """What is left of the lease of a pending message."""
    delay: timedelta | None = None
    """What is left of the delay of a waiting or delayed message."""
    error: str | None = field(default=None, compare=False)
    """Why the last delivery of a waiting or dead message has failed, if that is known."""
    failed_at_ms: int | None = field(default=None, compare=False)

    @property
    def failed_at(self) -> datetime | None:
        """When the last delivery of a waiting or dead message has failed, if that is known."""
        if self.failed_at_ms is None:
            return None
        return datetime.fromtimestamp(self.failed_at_ms / 1000, UTC)


@dataclass(frozen=True, slots=True)
class Messages:
    """The result of a read of a stream."""

    items: list[Message]
    first_id: int
    last_id: int
    generation: int
    """Store it with your last id, and pass both to `read` to continue in another process."""


@dataclass(frozen=True, slots=True)
class Claim:
    """The result of a claim."""

    items: list[Delivery]
    expired: list[int]
    """The ids of messages that expired before they were acknowledged."""
    missed: int = 0
    """The group's total of messages that expired or were trimmed before they were finished."""
    backoff: timedelta | None = None
    """The group's backoff. It is None if there is no item."""
    full: bool = field(default=False, compare=False)
    """There is no item only because the group is at its limit of 1,000 pending messages."""
    generation: int | None = field(default=None, compare=False)
    """The stream's generation. It is None if there is no item."""
    keeps_errors: bool = field(default=False, compare=False)
    """It is True if there are items: `release` accepts an error for them."""
    group_exists: bool = field(default=False, compare=False)
    """The group exists, and the cluster can tell a consumer if the group is deleted later."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupSettings:
    """All settings of a group after `configure_group`. As a boolean, it stands for `created`."""

    created: bool
    max_deliveries: int | None
    """None if the group has no limit."""
    backoff_ms: int
    jitter: bool

    @property
    def backoff(self) -> timedelta:
        """The time after which a failed message first comes again."""
        return timedelta(milliseconds=self.backoff_ms)

    def __bool__(self) -> bool:
        return self.created

    def __eq__(self, other: object) -> bool:
        if isinstance(other, bool):
            return self.created == other
        return isinstance(other, GroupSettings) and astuple(self) == astuple(other)


@dataclass(frozen=True, slots=True)
class GroupInfo:
    """The state of a group of consumers. `==` compares only the first three fields."""

    name: str
    pending: int
    """Messages that were claimed and not acknowledged."""
    backlog: int
    """At most so many messages were never claimed."""
    waiting: int = field(default=0, compare=False)
    """Messages that were given back, and will be delivered again."""
    dead: int = field(default=0, compare=False)
    """Messages that have used up `max_deliveries`."""
    missed: int = field(default=0, compare=False)
    """Messages that expired or were trimmed before the group had finished them."""
    oldest_waiting_ms: int = field(default=0, compare=False)
    max_deliveries: int | None = field(default=None, compare=False)
    backoff_ms: int = field(default=0, compare=False)
    jitter: bool = field(default=False, compare=False)
    delayed: int = field(default=0, compare=False)
    """The part of the backlog whose delay has not passed."""

    @property
    def oldest_waiting(self) -> timedelta:
        """For how long the oldest deliverable message has been deliverable."""
        return timedelta(milliseconds=self.oldest_waiting_ms)

    @property
    def backoff(self) -> timedelta:
        """The group's backoff, as `configure_group` has set it."""
        return timedelta(milliseconds=self.backoff_ms)


@dataclass(frozen=True, slots=True)
class StreamInfo:
    """The state of a stream. `==` compares only the first five fields."""

    first_id: int
    last_id: int
    messages: int
    bytes: int
    groups: list[GroupInfo]
    generation: int = field(default=0, compare=False)
    retain: Retention = field(default="all", compare=False)
    delayed: int = field(default=0, compare=False)
    """Messages whose delay has not passed yet."""
