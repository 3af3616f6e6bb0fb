"""The parts of batches and transactions. Each is checked and encoded when it is created."""

import copy
from abc import ABC, abstractmethod
from typing import Generic, Self, TypedDict, TypeVar, Unpack

from ringfort import _wire
from ringfort._arguments import (
    NO_LIMIT,
    Data,
    Duration,
    NoLimitType,
    as_flag,
    as_integer,
    as_key,
    as_milliseconds,
    as_seconds,
    as_value,
    invalid,
)
from ringfort._wire import Document, base64, member
from ringfort.results import Item

T_co = TypeVar("T_co", covariant=True)


class Condition(TypedDict, total=False):
    """The keyword arguments that make a write conditional. It takes at most one."""

    if_unchanged: Item | None
    """The key is still as a get has returned it: at the item's version, or absent for None."""
    if_version: int
    """The key is at this version. 0: it is absent."""
    if_exists: bool
    if_value: Data


class _Keyed:
    """A JSON object of a request that names a key."""

    def __init__(self, head: str, key: Data, members: str) -> None:
        self.key = as_key(key)
        # Base64 and numbers need no escapes.
        self.encoded = f'{{{head}"key_b64":"{base64(self.key)}"{members}}}'
        self._is_placed = False

    def _within(self, prefix: bytes) -> Self:
        """Returns a copy that is sent with a client's prefix. Its `key` has no prefix."""
        if self._is_placed or not prefix:
            return self
        placed = copy.copy(self)
        old, new = (f'"key_b64":"{base64(key)}"' for key in (self.key, as_key(prefix + self.key)))
        placed.encoded, placed._is_placed = self.encoded.replace(old, new, 1), True
        return placed


class Operation(_Keyed, ABC, Generic[T_co]):
    """An operation, with the type of its result."""

    def __init__(self, kind: str, key: Data, members: str = "") -> None:
        super().__init__(f'"op":"{kind}",', key, members)
        self.kind = kind

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.key!r}>"

    @property
    def writes(self) -> bool:
        return self.kind != "get"

    @abstractmethod
    def decode(self, result: Document) -> T_co:
        """Converts the server's result."""


class Get(Operation[Item | None]):
    """Reads a key. Its result is the item, or None."""

    def __init__(self, key: Data) -> None:
        super().__init__("get", key)

    def decode(self, result: Document) -> Item | None:
        if result["status"] != 200:
            return None
        return _wire.item(self.key, _wire.binary(result, "value"), result)


class _Versioned(Operation[int]):
    def decode(self, result: Document) -> int:
        return member(result, "version", int)


class Put(_Versioned):
    """Sets a key. Its result is the new version.

    With `keep_ttl`, the key must exist, unless the put has a condition or its transaction has a
    check of the key.
    """

    def __init__(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        **condition: Unpack[Condition],
    ) -> None:
        if as_flag("keep_ttl", keep_ttl) and ttl is not None:
            raise invalid("a put takes ttl or keep_ttl, not both")
        life = ',"ttl":"keep"' if keep_ttl else _ttl(ttl)
        super().__init__("put", key, _value(value) + life + _condition(key, condition))


class Delete(Operation[bool]):
    """Removes a key. Its result says whether the key existed."""

    def __init__(self, key: Data, **condition: Unpack[Condition]) -> None:
        super().__init__("delete", key, _condition(key, condition))

    def decode(self, result: Document) -> bool:
        return member(result, "deleted", bool)


class Increment(Operation[int]):
    """Adds to a 64-bit number. Its result is the new number."""

    def __init__(
        self,
        key: Data,
        by: int = 1,
        *,
        min: int | NoLimitType = NO_LIMIT,
        max: int | NoLimitType = NO_LIMIT,
        ttl: Duration | None = None,
        **condition: Unpack[Condition],
    ) -> None:
        numbers = f',"by":"{as_integer("by", by)}"' + _bound("min", min) + _bound("max", max)
        super().__init__("increment", key, numbers + _ttl(ttl) + _condition(key, condition))

    def decode(self, result: Document) -> int:
        return int(_wire.binary(result, "value"))


class Expire(_Versioned):
    """Sets the time to live of a key, or removes it with None. Its result is the new version."""

    def __init__(self, key: Data, ttl: Duration | None, **condition: Unpack[Condition]) -> None:
        super().__init__("expire", key, (_ttl(ttl) or ',"ttl":"none"') + _condition(key, condition))


class Publish(_Versioned):
    """Sends a message to a channel. Its result is the message's version."""

    def __init__(self, channel: Data, value: Data) -> None:
        super().__init__("publish", channel, _value(value))


class Append(Operation[int]):
    """Adds a message to a stream. Its result is the message's id."""

    def __init__(
        self, stream: Data, value: Data, *, ttl: Duration | None = None, delay: Duration = 0
    ) -> None:
        members = _value(value) + _ttl(ttl)
        if seconds := as_seconds("delay", delay):
            if ttl is not None and seconds >= as_seconds("ttl", ttl):
                raise invalid("delay must be shorter than ttl, or the message is never delivered")
            members += f',"delay":"{as_milliseconds("delay", delay)}"'
        super().__init__("append", stream, members)

    def decode(self, result: Document) -> int:
        return member(result, "id", int)


class Check(_Keyed):
    """A condition on a key that has to hold for a transaction."""

    def __init__(self, key: Data, **condition: Unpack[Condition]) -> None:
        members = _condition(key, condition)
        if not members:
            raise invalid("a check needs if_unchanged, if_version, if_exists or if_value")
        super().__init__("", key, members)

    def __repr__(self) -> str:
        return f"<Check {self.key!r}>"


def _value(value: Data) -> str:
    return f',"value_b64":"{base64(as_value(value))}"'


def _bound(name: str, bound: int | NoLimitType | None) -> str:
    if bound is None:
        raise invalid(f"{name} is None: pass a number, or ringfort.NO_LIMIT for no bound")
    return "" if bound is NO_LIMIT else f',"{name}":"{as_integer(name, bound)}"'


def _ttl(ttl: Duration | None) -> str:
    return "" if ttl is None else f',"ttl":"{as_milliseconds("ttl", ttl)}"'


def _condition(key: Data, condition: Condition) -> str:
    if not condition:
        return ""
    given: Document = dict(condition)
    for name in ("if_version", "if_exists", "if_value"):
        if name in given and given[name] is None:
            raise invalid(
                f"{name} is None: pass the result of your get as if_unchanged, which also covers "
                f"an absent key, or leave {name} out to write without a condition"
            )
    if "if_unchanged" in given:
        item = given.pop("if_unchanged")
        if _members(**given):
            raise invalid("if_unchanged cannot be combined with another condition")
        if item is not None and not (isinstance(item, Item) and item.key == as_key(key)):
            raise invalid("if_unchanged takes what a get of the same key has returned")
        return _members(if_version=0 if item is None else item.version)
    return _members(**given)


def _members(
    if_version: int | None = None, if_exists: bool | None = None, if_value: Data | None = None
) -> str:
    match if_version, if_exists, if_value:
        case None, None, None:
            return ""
        case version, None, None if version is not None:
            return f',"if_version":{as_integer("if_version", version, 0, 2**64 - 1)}'
        case None, exists, None:
            return ',"if_exists":' + ("true" if as_flag("if_exists", exists) else "false")
        case None, None, value if value is not None:
            return f',"if_value_b64":"{base64(as_value(value))}"'
    raise invalid("only one of if_version, if_exists and if_value is allowed")
