"""Checks the arguments of calls, and converts them."""

import functools
import inspect
import json
import logging
import math
from collections.abc import Iterable
from datetime import timedelta
from enum import Enum
from typing import Final, TypeVar

from ringfort.errors import InvalidArgumentError, TooLargeError

Data = bytes | bytearray | memoryview | str
"""Bytes. A string stands for its UTF-8."""
Duration = timedelta | float
"""A number is in seconds."""

KEY_BYTES_MAX = 4096
VALUE_BYTES_MAX = 8 << 20
TIMEOUT_MAX = 60

T = TypeVar("T")


class DeleteType(Enum):
    """The type of `DELETE`, for annotations."""

    DELETE = "DELETE"


class NoLimitType(Enum):
    """The type of `NO_LIMIT`, for annotations."""

    NO_LIMIT = "NO_LIMIT"


DELETE: Final = DeleteType.DELETE
"""The function of `update` returns this value to delete the key."""
NO_LIMIT: Final = NoLimitType.NO_LIMIT
"""Removes the `max_deliveries` of a group, and stands for no `min` or `max` of an increment."""


def invalid(message: str) -> InvalidArgumentError:
    return InvalidArgumentError(message, "not_applied")


def as_bytes(data: Data) -> bytes:
    if isinstance(data, str):
        try:
            return data.encode()
        except UnicodeEncodeError:
            raise invalid("a string has a lone surrogate, and so no UTF-8") from None
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"expected bytes or str, not {type(data).__name__}")


def as_key(data: Data) -> bytes:
    key = as_bytes(data)
    if not key:
        raise invalid("a key or name must not be empty")
    if len(key) > KEY_BYTES_MAX:
        raise TooLargeError("a key or name has at most 4,096 bytes", "not_applied")
    return key


def as_keys(keys: Iterable[Data]) -> list[bytes]:
    if isinstance(keys, str | bytes):
        raise TypeError("get_many takes a list of keys")
    return [as_key(key) for key in keys]


def as_value(data: Data) -> bytes:
    value = as_bytes(data)
    if len(value) > VALUE_BYTES_MAX:
        raise TooLargeError("a value has at most 8 MiB", "not_applied")
    return value


def as_json(document: object) -> str:
    """NaN and infinity are refused, because programs in other languages could not read them."""
    try:
        return json.dumps(document, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    except ValueError as error:
        raise invalid(f"the value cannot be encoded as JSON: {error}") from error


def as_integer(name: str, number: int, low: int = -(2**63), high: int = 2**63 - 1) -> int:
    if not isinstance(number, int) or not low <= number <= high:
        raise invalid(f"{name} must be an integer from {low} to {high}")
    return int(number)


def as_flag(name: str, flag: bool | None) -> bool:
    """The truth of another value would mislead, as that of the string "false" does."""
    if not isinstance(flag, bool | None):
        raise invalid(f"{name} must be True or False, not {type(flag).__name__}")
    return bool(flag)


def as_seconds(name: str, duration: Duration) -> float:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not 0 <= seconds < math.inf:
        raise invalid(f"{name} must be finite, and not negative")
    return seconds


def as_wait(duration: Duration | None) -> float | None:
    return None if duration is None else as_seconds("a wait", duration)


def as_timeout(duration: Duration) -> float:
    seconds = as_seconds("timeout", duration)
    if not 0 < seconds <= TIMEOUT_MAX:
        raise invalid("timeout must be above 0, and at most 60 s")
    return seconds


def as_milliseconds(name: str, duration: Duration) -> str:
    """Formats a positive duration for the server, rounded up."""
    seconds = as_seconds(name, duration)
    if seconds == 0:
        raise invalid(f"{name} must be above 0")
    # The inner rounding removes the error of binary fractions.
    return f"{max(1, math.ceil(round(seconds * 1000, 6)))}ms"


def as_delay(name: str, duration: Duration) -> str:
    """Like `as_milliseconds`, for a duration that may be zero."""
    return as_milliseconds(name, duration) if as_seconds(name, duration) else "0s"


@functools.cache
def warn_once(message: str) -> None:
    """Uses the log, because `warnings` can be set to raise, which would break the program."""
    logging.getLogger("ringfort").warning(message)


def finished(result: T) -> T:
    """The result of a caller's function. A coroutine or generator has not done its work."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(
            "the function has returned a coroutine, which nothing runs: with AsyncClient, add the "
            "missing `await` in the function; with Client, use `def` instead of `async def`"
        )
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(
            "the function has returned a generator, which nothing runs: remove its `yield`, or "
            "return a list"
        )
    return result
