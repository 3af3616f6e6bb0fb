"""The requests for keys: batches, transactions, stale gets and listings.

`scope` is the client's prefix. Operations and checks already have that prefix.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import TypeVar

from ringfort import _wire
from ringfort._wire import Answer, Document, Request, binary, member
from ringfort.errors import RingfortError
from ringfort.operations import Check, Operation
from ringfort.results import Item

T = TypeVar("T")
Page = tuple[T, str | None]
"""A part of a result, and the cursor of the next part."""

_BATCH = "/v1/batch?encoding=base64"


def batch(operations: Sequence[Operation[T]]) -> Request[list[tuple[T | RingfortError, bool]]]:
    """Each result comes with whether it was replayed."""

    def decode(answer: Answer) -> list[tuple[T | RingfortError, bool]]:
        return [
            (_result(operation, result), result.get("replayed") is True)
            for operation, result in zip(operations, answer.json()["results"], strict=True)
        ]

    writes = any(operation.writes for operation in operations)
    return Request("POST", _BATCH, decode, _body(operations), writes=writes, is_numbered=writes)


def atomic_batch(operations: Sequence[Operation[T]]) -> Request[list[T]]:
    return _all_or_nothing(_BATCH, operations, ',"atomic":true')


def txn(checks: Sequence[Check], operations: Sequence[Operation[T]]) -> Request[list[T]]:
    encoded = ",".join(check.encoded for check in checks)
    request = _all_or_nothing("/v1/txn?encoding=base64", operations, f',"checks":[{encoded}]')
    return replace(request, check_keys=[check.key for check in checks])


def ping() -> Request[object]:
    """Unlike the health checks, this route needs valid credentials. It needs no grant."""
    return Request("GET", "/v1/cluster/nodes", lambda answer: answer.json()["nodes"])


def stale_get(scope: bytes, key: bytes, parameters: Mapping[str, str]) -> Request[Item]:
    def decode(answer: Answer) -> Item:
        version = int(answer.headers["etag"].removeprefix("W/").strip('"'))
        ttl_ms = answer.headers.get("ringfort-ttl-ms")
        ttl = None if ttl_ms is None else timedelta(milliseconds=int(ttl_ms))
        return Item(key=key, value=answer.body, version=version, ttl=ttl)

    target = _wire.target(f"/v1/kv/{_wire.segment(scope + key)}", parameters)
    return Request("GET", target, decode, key=key)


def scan(
    scope: bytes, parameters: Mapping[str, str | bytes | int | None], cursor: str | None
) -> Request[Page[list[Item]]]:
    def decode(answer: Answer) -> Page[list[Item]]:
        page = answer.json()
        items = [
            _wire.item(binary(i, "key").removeprefix(scope), binary(i, "value", b""), i)
            for i in page["items"]
        ]
        return items, _wire.optional(page, "next_cursor", str)

    query = {**parameters, "cursor": cursor, "encoding": "base64"}
    return Request("GET", _wire.target("/v1/kv", query), decode)


def count(
    parameters: Mapping[str, str | bytes | int | None], cursor: str | None
) -> Request[Page[int]]:
    target = _wire.target("/v1/count", {**parameters, "cursor": cursor})
    return Request("GET", target, lambda answer: _counted(answer.json(), "count"))


def delete_prefix(prefix: bytes, cursor: str | None) -> Request[Page[int]]:
    return Request(
        "POST",
        "/v1/delete",
        lambda answer: _counted(answer.json(), "deleted"),
        json.dumps({"prefix_b64": _wire.base64(prefix), "cursor": cursor}).encode(),
        writes=True,
        is_numbered=True,
    )


def _counted(page: Document, name: str) -> Page[int]:
    return member(page, name, int), _wire.optional(page, "next_cursor", str)


def _all_or_nothing(
    target: str, operations: Sequence[Operation[T]], members: str
) -> Request[list[T]]:
    def decode(answer: Answer) -> list[T]:
        pairs = zip(operations, answer.json()["results"], strict=True)
        results = [_result(operation, result) for operation, result in pairs]
        values = [result for result in results if not isinstance(result, RingfortError)]
        if len(values) < len(results):
            raise ValueError("only a part of the operations has succeeded")
        return values

    writes = any(operation.writes for operation in operations)
    body = _body(operations, members)
    keys = [operation.key for operation in operations]
    return Request(
        "POST", target, decode, body, writes=writes, is_numbered=writes, operation_keys=keys
    )


def _body(operations: Sequence[Operation[object]], members: str = "") -> bytes:
    encoded = ",".join(operation.encoded for operation in operations)
    return f'{{"ops":[{encoded}]{members}}}'.encode()


def _result(operation: Operation[T], result: Document) -> T | RingfortError:
    if result["status"] == 200 or (result["code"] == "key_not_found" and not operation.writes):
        return operation.decode(result)
    error = _wire.refusal(result)
    error._is_of_operation = True
    return error
