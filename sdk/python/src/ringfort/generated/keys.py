# Generated from src/ringfort/_asyncio/keys.py by `task generate`.
"""The calls for keys: one at a time, by range, and several in a request."""

import hashlib
from collections.abc import Iterable, Iterator
from typing import TypeVar, Unpack

from ringfort import _requests
from ringfort._arguments import Data, Duration, as_bytes, as_key, as_milliseconds, invalid
from ringfort._wire import changes_in_path
from ringfort.errors import KeyNotFoundError, RingfortError
from ringfort.generated.core import Core
from ringfort.operations import Check, Condition, Delete, Expire, Get, Increment, Operation, Put
from ringfort.results import Item

T = TypeVar("T")


class Keys:
    def __init__(self, core: Core) -> None:
        self._core = core

    def get(
        self,
        key: Data,
        *,
        stale: bool = False,
        max_staleness: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Item | None:
        """Returns an item, or None. With `stale`, any replica may answer from its own state.

        `max_staleness` limits the age of that state. If no replica qualifies, it is `unavailable`.
        """
        consistency = _consistency(stale, max_staleness)
        if not stale or changes_in_path(as_key(key), has_path=bool(self._core.settings.path)):
            return self._core.call(Get(key), timeout)
        try:
            return self._core.send(_requests.stale_get(as_key(key), consistency), timeout)
        except KeyNotFoundError:
            return None

    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        **condition: Unpack[Condition],
    ) -> int:
        """Sets a key, and returns its new version. Without `ttl` or `keep_ttl`, it stays."""
        operation = Put(key, value, ttl=ttl, keep_ttl=keep_ttl, **condition)
        return self._core.call(operation, timeout, idempotency_key)

    def delete(
        self,
        key: Data,
        *,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        **condition: Unpack[Condition],
    ) -> bool:
        """Removes a key, and returns whether it existed."""
        return self._core.call(Delete(key, **condition), timeout, idempotency_key)

    def increment(
        self,
        key: Data,
        by: int = 1,
        *,
        min: int | None = None,
        max: int | None = None,
        ttl: Duration | None = None,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        **condition: Unpack[Condition],
    ) -> int:
        """Adds to a 64-bit number, and returns the new one. `ttl` applies only to a new key.

        Raises `PreconditionFailedError` if the result would be below `min` or above `max`.
        """
        operation = Increment(key, by, min=min, max=max, ttl=ttl, **condition)
        return self._core.call(operation, timeout, idempotency_key)

    def expire(
        self,
        key: Data,
        ttl: Duration | None,
        *,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        **condition: Unpack[Condition],
    ) -> int:
        """Sets a time to live, or removes it with None. Returns the new version.

        Raises `KeyNotFoundError` if the key is absent.
        """
        return self._core.call(Expire(key, ttl, **condition), timeout, idempotency_key)

    def scan(
        self,
        prefix: Data = b"",
        *,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        page_size: int | None = None,
        stale: bool = False,
        max_staleness: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[Item]:
        """Yields the items from `start` on and before `end`, in the order of their keys.

        It is not a snapshot. The timeout applies to each page. Staleness is as for `get`.
        """
        flags = {"reverse": str(reverse).lower(), "keys_only": str(keys_only).lower()}
        flags |= _consistency(stale, max_staleness)
        parameters = {**_range(prefix, start, end), **flags, "limit": page_size}
        cursor = None
        while True:
            items, cursor = self._core.send(_requests.scan(parameters, cursor), timeout)
            for item in items:
                yield item
            if cursor is None:
                return

    def count(
        self,
        prefix: Data = b"",
        *,
        start: Data | None = None,
        end: Data | None = None,
        stale: bool = False,
        max_staleness: Duration | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Counts the keys that `scan` would yield. The timeout applies to each page."""
        parameters = _range(prefix, start, end) | _consistency(stale, max_staleness)
        total, cursor = 0, None
        while True:
            counted, cursor = self._core.send(_requests.count(parameters, cursor), timeout)
            total += counted
            if cursor is None:
                return total

    def delete_prefix(
        self, prefix: Data, *, idempotency_key: str | None = None, timeout: Duration | None = None
    ) -> int:
        """Deletes the keys with a prefix, which must not be empty. Returns their number.

        It is not atomic. The timeout applies to each page.
        """
        name, total, cursor = as_bytes(prefix), 0, None
        if not name:
            raise invalid("an empty prefix would delete all keys")
        while True:
            request = _requests.delete_prefix(name, cursor)
            try:
                deleted, cursor = self._core.send(request, timeout, idempotency_key)
            except RingfortError as error:
                error.outcome = "unknown" if total else error.outcome
                raise
            total += deleted
            if cursor is None:
                return total
            # Each page needs a key of its own, and the same one when the call is repeated.
            if idempotency_key is not None:
                idempotency_key = hashlib.sha256(idempotency_key.encode()).hexdigest()

    def batch(
        self,
        operations: Iterable[Operation[T]],
        *,
        atomic: bool = False,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
    ) -> list[T | RingfortError]:
        """Sends up to 1,000 operations, and returns a result or an error for each.

        An atomic batch needs keys with one hash tag. It raises its error, and has no other.
        """
        listed = list(operations)
        if not listed:
            return []
        if atomic:
            request = _requests.atomic_batch(listed)
            return [*self._core.send(request, timeout, idempotency_key)]
        runtime, options = self._core.runtime(), self._core.options(timeout, idempotency_key)
        return runtime.run(runtime.engine.batch, listed, options)

    def txn(
        self,
        operations: Iterable[Operation[T]],
        *,
        checks: Iterable[Check] = (),
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
    ) -> list[T]:
        """Applies all operations at one moment if all checks hold, and returns their results.

        Otherwise it applies none. The error then has `failed_check` or `failed_op`.
        """
        request = _requests.txn(list(checks), list(operations))
        return self._core.send(request, timeout, idempotency_key)


def _consistency(stale: bool, max_staleness: Duration | None) -> dict[str, str]:
    if max_staleness is None:
        return {"consistency": "stale"} if stale else {}
    if not stale:
        raise invalid("max_staleness needs stale=True")
    bound = as_milliseconds("max_staleness", max_staleness)
    return {"consistency": "stale", "max_staleness": bound}


def _range(prefix: Data, start: Data | None, end: Data | None) -> dict[str, bytes]:
    bounds = {"prefix": prefix, "start": start, "end": end}
    return {name: as_bytes(bound) for name, bound in bounds.items() if bound is not None}
