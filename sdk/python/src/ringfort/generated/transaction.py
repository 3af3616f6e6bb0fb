# Generated from src/ringfort/_asyncio/transaction.py by `task generate`.
"""Transactions that read before they write. They commit with the versions read as checks."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TypeVar

from ringfort._arguments import (
    DELETE,
    Data,
    DeleteType,
    Duration,
    as_flag,
    as_json,
    as_key,
    as_keys,
    as_value,
    finished,
    invalid,
)
from ringfort._on_threads import Runtime
from ringfort.errors import ConflictError, PreconditionFailedError, RingfortError
from ringfort.generated.keys import Keys
from ringfort.operations import Append, Check, Delete, Get, Operation, Publish, Put
from ringfort.results import Item

T = TypeVar("T")
Updater = Callable[[bytes | None], Data | DeleteType]


@dataclass(frozen=True)
class Conflict:
    """Why a run was not committed: this key has changed, or has stayed locked."""

    error: RingfortError
    key: bytes


class Transaction:
    """Records reads, and keeps writes until the commit. Its reads may be from different moments."""

    def __init__(self, keys: Keys, timeout: Duration | None) -> None:
        self._keys = keys
        self._timeout = timeout
        self._reads: dict[bytes, Item | None] = {}
        self._values: dict[bytes, bytes | None] = {}
        """The latest value that was read or written."""
        self._writes: dict[bytes, Operation[object]] = {}
        self._ttls: dict[bytes, Duration | None] = {}
        """The times to live that the writes so far have set or removed."""
        self._messages: list[Operation[object]] = []
        self._required: list[Check] = []

    def get(self, key: Data) -> bytes | None:
        """Returns the value that this transaction has written or read, or else the present one."""
        name = as_key(key)
        if name not in self._values:
            self._record(name, self._keys.get(name, timeout=self._timeout))
        return self._values[name]

    def get_many(self, keys: Iterable[Data]) -> list[bytes | None]:
        """Like `get`, in one request."""
        names = as_keys(keys)
        if missing := sorted(set(names) - self._values.keys()):
            items = self._keys.txn(map(Get, missing), timeout=self._timeout)
            for name, item in zip(missing, items, strict=True):
                self._record(name, item)
        return [self._values[name] for name in names]

    def put(
        self, key: Data, value: Data, *, ttl: Duration | None = None, keep_ttl: bool = False
    ) -> None:
        """Sets a key at the commit. Without `ttl` or `keep_ttl`, the key never expires.

        With `keep_ttl`, an absent key fails the commit, unless this transaction has read, checked
        or written the key.
        """
        name = as_key(key)
        if as_flag("keep_ttl", keep_ttl) and ttl is None and name in self._ttls:
            # This put replaces an earlier write of the transaction, whose time to live counts.
            ttl, keep_ttl = self._ttls[name], False
        self._write(Put(name, value, ttl=ttl, keep_ttl=keep_ttl), as_value(value))
        if not keep_ttl:
            self._ttls[name] = ttl

    def put_json(
        self, key: Data, document: object, *, ttl: Duration | None = None, keep_ttl: bool = False
    ) -> None:
        """Like `put`, with the JSON of an object as the value."""
        self.put(key, as_json(document), ttl=ttl, keep_ttl=keep_ttl)

    def delete(self, key: Data) -> None:
        """Removes a key at the commit."""
        self._write(Delete(key), None)
        self._ttls[as_key(key)] = None

    def publish(self, channel: Data, value: Data) -> None:
        """Sends a message to a channel at the commit."""
        self._messages.append(Publish(channel, value))

    def append(
        self, stream: Data, value: Data, *, ttl: Duration | None = None, delay: Duration = 0
    ) -> None:
        """Adds a message to a stream at the commit."""
        self._messages.append(Append(stream, value, ttl=ttl, delay=delay))

    def require(self, check: Check) -> None:
        """Lets the commit fail unless a check holds. The function does not run again for that."""
        self._required.append(check)

    def _record(self, key: bytes, item: Item | None) -> None:
        first = self._reads.setdefault(key, item)
        self._values.setdefault(key, first.value if first else None)

    def _write(self, operation: Operation[object], value: bytes | None) -> None:
        self._writes[operation.key], self._values[operation.key] = operation, value

    def _send(self, operations: list[Operation[object]], required: list[Check]) -> None:
        checks = [Check(key, if_version=i.version if i else 0) for key, i in self._reads.items()]
        # One read is a snapshot.
        if len(checks) > 1 or operations or required:
            self._keys.txn(operations, checks=checks + required, timeout=self._timeout)


def run_once(
    keys: Keys, function: Callable[[Transaction], T], timeout: Duration | None
) -> tuple[T] | Conflict:
    """Returns the function's result, or the conflict after which it may run again."""
    transaction = Transaction(keys, timeout)
    result: tuple[T] | Exception
    try:
        result = (finished(function(transaction)),)
    except Exception as error:
        result = error
    operations = [*transaction._writes.values(), *transaction._messages]
    try:
        if isinstance(result, Exception):
            # The function may have failed only because its reads were inconsistent.
            transaction._send([], [])
        else:
            transaction._send(operations, transaction._required)
    except (PreconditionFailedError, ConflictError) as error:
        if not _is_conflict(error, len(transaction._reads)):
            raise
        if error.failed_check is None:
            return Conflict(error, operations[error.failed_op or 0].key)
        checked = [*transaction._reads, *(check.key for check in transaction._required)]
        return Conflict(error, checked[error.failed_check])
    if isinstance(result, Exception):
        raise result
    return result


def update_once(
    keys: Keys, key: bytes, function: Updater, timeout: Duration | None
) -> tuple[bytes | None] | Conflict:
    """Like `run_once`, for one key."""
    item = keys.get(key, timeout=timeout)
    version = item.version if item else 0
    result: Data | DeleteType | None
    result = Runtime.resolve(function(item.value if item else None))
    if result is None:
        refusal = invalid(
            "the function of update has returned None: return the value that the key should "
            "have, or ringfort.DELETE to delete the key"
        )
        refusal.key = key
        raise refusal
    value = None if result is DELETE else as_value(result)
    try:
        if value is not None:
            keys.put(key, value, keep_ttl=True, if_version=version, timeout=timeout)
        elif item is not None:
            keys.delete(key, if_version=version, timeout=timeout)
    except PreconditionFailedError as error:
        if error.outcome == "unknown":
            raise
        return Conflict(error, key)
    return (value,)


def _is_conflict(error: RingfortError, reads: int) -> bool:
    """Whether nothing was applied, because a read is outdated or a key has stayed locked."""
    if error.outcome == "unknown":
        return False
    if isinstance(error, ConflictError):
        return error.failed_check is not None or error.failed_op is not None
    return error.failed_check is not None and error.failed_check < reads
