"""What calls return."""

import json
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal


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


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivery(Message):
    """A message that one consumer has until its lease ends."""

    receipt: str
    deliveries: int
    """How often it was claimed, including this time."""


@dataclass(frozen=True, slots=True)
class Messages:
    """The result of a read of a stream."""

    items: list[Message]
    first_id: int
    last_id: int
    generation: int
    """If it has changed, the stream was deleted: read again from 0."""


@dataclass(frozen=True, slots=True)
class Claim:
    """The result of a claim."""

    items: list[Delivery]
    expired: list[int]
    """The ids of messages that expired before they were acknowledged."""


@dataclass(frozen=True, slots=True)
class GroupInfo:
    """The state of a group of consumers."""

    name: str
    pending: int
    """Messages that were claimed and not acknowledged."""
    backlog: int
    """At most so many messages were never claimed."""


@dataclass(frozen=True, slots=True)
class StreamInfo:
    """The state of a stream."""

    first_id: int
    last_id: int
    messages: int
    bytes: int
    groups: list[GroupInfo]
