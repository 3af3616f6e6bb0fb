# Generated from src/ringfort/_asyncio/keys.py by `task generate`.
"""The calls for keys: one at a time, by range, and several in a request."""

import hashlib
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TypeVar, Unpack, cast

from ringfort import _requests
from ringfort._arguments import (
    KEY_BYTES_MAX,
    NO_LIMIT,
    Data,
    Duration,
    NoLimitType,
    as_bytes,
    as_flag,
    as_integer,
    as_json,
    as_key,
    as_keys,
    as_milliseconds,
    invalid,
)
from ringfort._options import Options
from ringfort._wire import changes_in_path
from ringfort.errors import (
    BatchError,
    Outcome,
    PreconditionFailedError,
    RingfortError,
    TooLargeError,
)
from ringfort.generated.core import Core
from ringfort.operations import Check, Condition, Delete, Expire, Get, Increment, Operation, Put
from ringfort.results import Item, Page

T = TypeVar("T")
K = TypeVar("K", bound=Data)

_OPERATIONS_MAX = 1000
_PART_BYTES_MAX = 512 << 10
_PAGE_ITEMS_MAX = 10_000


class Keys:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._prefix = core.settings.prefix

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
        has_path = bool(self._core.settings.path)
        if not stale or changes_in_path(self._prefix + as_key(key), has_path=has_path):
            return self._core.call(Get(key), timeout)
        request = _requests.stale_get(self._prefix, as_key(key), consistency)
        return self._core.find("get", request, timeout)

    def get_many(
        self, keys: Iterable[Data], *, timeout: Duration | None = None
    ) -> list[Item | None]:
        """Returns an item or None for each of any number of keys. Raises the first error.

        The items are not a snapshot. The timeout applies to each request.
        """
        return self._all("get_many", [Get(key) for key in as_keys(keys)], timeout)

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
        """Sets a key, and returns its new version. Without `ttl` or `keep_ttl`, it stays.

        With `keep_ttl` and no condition, an absent key raises `KeyNotFoundError`.
        """
        operation = Put(key, value, ttl=ttl, keep_ttl=keep_ttl, **condition)
        return self._core.call(operation, timeout, idempotency_key)

    def put_json(
        self,
        key: Data,
        document: object,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
        **condition: Unpack[Condition],
    ) -> int:
        """Like `put`, with the JSON of an object as the value. `Item.json` reads the value."""
        operation = Put(key, as_json(document), ttl=ttl, keep_ttl=keep_ttl, **condition)
        return self._core.call(operation, timeout, idempotency_key)

    def put_many(
        self,
        items: Mapping[K, Data] | Iterable[tuple[Data, Data]],
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> list[int]:
        """Sets any number of keys, and returns their versions. Raises the first error.

        The call is not atomic: after an error with the outcome `unknown`, some keys may be set.
        The timeout applies to each request.
        """
        pairs = items.items() if isinstance(items, Mapping) else items
        puts = []
        for pair in pairs:
            # A string of two characters would pass as a key and a value.
            if isinstance(cast(object, pair), str):
                raise invalid("each item must be a pair of a key and a value")
            key, value = pair
            puts.append(Put(key, value, ttl=ttl))
        return self._all("put_many", puts, timeout)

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
        min: int | NoLimitType = NO_LIMIT,
        max: int | NoLimitType = NO_LIMIT,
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
        parameters = {**self._range(prefix, start, end), **flags, "limit": page_size}
        cursor = None
        while True:
            request = _requests.scan(self._prefix, parameters, cursor)
            items, cursor = self._core.send("scan", request, timeout)
            for item in items:
                yield item
            if cursor is None:
                return

    def scan_page(
        self,
        prefix: Data = b"",
        *,
        limit: int = 100,
        cursor: str | None = None,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        stale: bool = False,
        max_staleness: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Page:
        """Returns the next `limit` items of `scan`, and the cursor of the following page.

        The cursor is safe in a URL, and works in any client. The last page has no cursor.
        """
        size = as_integer("limit", limit, 1, _PAGE_ITEMS_MAX)
        # A server may end its page early, and its own cursor fits only pages of the same size. So
        # this cursor names the last key.
        last = _key_of_cursor(cursor) if cursor else None
        if last is not None and reverse:
            end = min(last, as_bytes(end or last))
        elif last is not None:
            start = max(last, as_bytes(start or last))
        items: list[Item] = []
        for item in self.scan(
            prefix,
            start=start,
            end=end,
            reverse=reverse,
            keys_only=keys_only,
            page_size=min(size + 2, _PAGE_ITEMS_MAX),
            stale=stale,
            max_staleness=max_staleness,
            timeout=timeout,
        ):
            if len(items) == size:
                return Page(items, urlsafe_b64encode(items[-1].key).decode().rstrip("="))
            if item.key != last:
                items.append(item)
        return Page(items, None)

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
        parameters = self._range(prefix, start, end) | _consistency(stale, max_staleness)
        total, cursor = 0, None
        while True:
            request = _requests.count(parameters, cursor)
            counted, cursor = self._core.send("count", request, timeout)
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
            request = _requests.delete_prefix(self._prefix + name, cursor)
            try:
                deleted, cursor = self._core.send(
                    "delete_prefix", request, timeout, idempotency_key
                )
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
        """Sends up to 1,000 operations, and returns their results.

        An operation whose condition does not hold has a `PreconditionFailedError` as its result.
        If an operation fails in another way, the call raises `BatchError`, which has all results.
        If the request fails as a whole, the call raises that error.

        An atomic batch needs keys with one hash tag. It applies all operations, or raises an error.
        """
        listed = [operation._within(self._prefix) for operation in operations]
        if not listed:
            return []
        if as_flag("atomic", atomic):
            request = _requests.atomic_batch(listed)
            return [*self._core.send("batch", request, timeout, idempotency_key)]
        runtime, options = self._core.runtime(), self._core.options(timeout, idempotency_key)
        with self._core.reported("batch", options) as counted:
            results = runtime.run(runtime.engine.batch, listed, counted)
            _raise_failure(listed, results)
        return results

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
        request = _requests.txn(
            [check._within(self._prefix) for check in checks],
            [operation._within(self._prefix) for operation in operations],
        )
        return self._core.send("txn", request, timeout, idempotency_key)

    def _all(
        self, name: str, operations: Sequence[Operation[T]], timeout: Duration | None
    ) -> list[T]:
        """Sends operations in as many batches as they need, one batch after the other."""
        placed = [operation._within(self._prefix) for operation in operations]
        values: list[T] = []
        with self._core.reported(name, self._core.options(timeout)) as options:
            for part in _parts(placed):
                results = self._batch_that_fits(part, options)
                values += [result for result in results if not isinstance(result, RingfortError)]
                if errors := [result for result in results if isinstance(result, RingfortError)]:
                    if part[0].writes and (values or any(e.outcome == "unknown" for e in errors)):
                        errors[0]._note_other_writes()
                    raise errors[0]
        return values

    def _batch_that_fits(
        self, operations: list[Operation[T]], options: Options
    ) -> list[T | RingfortError]:
        """Only the server knows its limit and the sizes of values, so what it refuses is halved."""
        runtime = self._core.runtime()
        results = runtime.run(runtime.engine.batch, operations, options)
        refused = [
            position
            for position, result in enumerate(results)
            if isinstance(result, TooLargeError) and result.outcome != "unknown"
        ]
        middle = len(refused) // 2
        for half in (refused[:middle], refused[middle:]):
            if half and len(operations) > 1:
                repeated = self._batch_that_fits([operations[at] for at in half], options)
                for position, result in zip(half, repeated, strict=True):
                    results[position] = result
        return results

    def _range(self, prefix: Data, start: Data | None, end: Data | None) -> dict[str, bytes]:
        bounds = {"prefix": self._prefix + as_bytes(prefix)}
        if self._prefix and not as_bytes(prefix):
            # A key that equals the client's prefix has no name in this client.
            bounds["start"] = self._prefix + b"\0"
        for name, bound in (("start", start), ("end", end)):
            # The server takes an empty bound as no bound.
            if bound is not None and as_bytes(bound):
                bounds[name] = self._prefix + as_bytes(bound)
        return bounds


def _parts(operations: list[Operation[T]]) -> Iterator[list[Operation[T]]]:
    part: list[Operation[T]] = []
    size = 0
    for operation in operations:
        size += len(operation.encoded)
        if part and (len(part) == _OPERATIONS_MAX or size > _PART_BYTES_MAX):
            yield part
            part, size = [], len(operation.encoded)
        part.append(operation)
    if part:
        yield part


def _raise_failure(operations: list[Operation[T]], results: list[T | RingfortError]) -> None:
    """Raises the error of a batch, unless each operation has succeeded or failed its condition."""
    errors = [result for result in results if isinstance(result, RingfortError)]
    failures = [error for error in errors if not isinstance(error, PreconditionFailedError)]
    if not failures:
        return
    first = failures[0]
    writes = [result for op, result in zip(operations, results, strict=True) if op.writes]
    is_untouched = all(isinstance(it, RingfortError) and it.outcome != "unknown" for it in writes)
    outcome: Outcome = "not_applied" if is_untouched else "unknown"
    if len(failures) == len(results) and not any(it._is_of_operation for it in failures):
        first.key, first.outcome = None, outcome if writes else None
        raise first
    summary = f"{len(failures)} of {len(results)} operations have failed, the first with"
    error = BatchError(f"{summary}: {first.args[0]}", first.outcome or "not_applied")
    if not is_untouched:
        error._note_other_writes()
    error.code, error.cause_name, error.key = first.code, first.cause_name, first.key
    error.results = results
    raise error from first


def _key_of_cursor(cursor: str) -> bytes:
    is_base64 = re.fullmatch("[A-Za-z0-9_-]+", cursor) and len(cursor) % 4 != 1
    key = urlsafe_b64decode(cursor + "==") if is_base64 else b""
    if not 0 < len(key) <= KEY_BYTES_MAX:
        raise invalid("the cursor is not one that scan_page has returned")
    return key


def _consistency(stale: bool, max_staleness: Duration | None) -> dict[str, str]:
    stale = as_flag("stale", stale)
    if max_staleness is None:
        return {"consistency": "stale"} if stale else {}
    if not stale:
        raise invalid("max_staleness needs stale=True")
    bound = as_milliseconds("max_staleness", max_staleness)
    return {"consistency": "stale", "max_staleness": bound}
