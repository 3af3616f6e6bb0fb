"""What the readers of streams remember, so that they notice when ids are used again."""

import hashlib
from collections import OrderedDict
from contextlib import suppress
from dataclasses import dataclass

from ringfort.results import Message, Messages

_STREAMS_MAX = 1024


@dataclass(frozen=True, slots=True)
class Position:
    """Where the latest read of a stream has ended."""

    generation: int = 0
    """0 if it is unknown."""
    id: int = 0
    digest: bytes | None = None
    """The hash of the message with that id, if the read has returned the message."""
    refused: int | None = None
    """A read after this id has failed. It must fail again, even if the stream has grown since."""

    def has_message(self, generation: int, id: int) -> bool:
        return self.digest is not None and (self.generation, self.id) == (generation, id)

    def contradicts(self, message: Message) -> bool:
        return message.id == self.id and _digest(message) != self.digest

    def after_read(self, after: int, page: Messages) -> "Position":
        if page.items:
            return Position(page.generation, page.items[-1].id, _digest(page.items[-1]))
        if after > 0 and page.generation == self.generation:
            return Position(self.generation, self.id, self.digest)
        return Position(page.generation)


class Positions:
    """The positions in the streams that a client has read most recently.

    Threads share it without a mutex, because a fork can inherit a mutex that is locked.
    """

    def __init__(self) -> None:
        self._by_name: OrderedDict[bytes, Position] = OrderedDict()

    def get(self, name: bytes) -> Position:
        return self._by_name.get(name, Position())

    def set(self, name: bytes, position: Position) -> None:
        self._by_name[name] = position
        # Another thread may have just removed the entry.
        with suppress(KeyError):
            self._by_name.move_to_end(name)
        if len(self._by_name) > _STREAMS_MAX:
            self._by_name.popitem(last=False)


def _digest(message: Message) -> bytes:
    return hashlib.sha256(message.value).digest()
