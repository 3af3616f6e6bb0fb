"""The requests for streams, except for the append, which is an operation."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from ringfort._arguments import as_delay, as_key, as_milliseconds
from ringfort._failures import shorten
from ringfort._requests import Page
from ringfort._settings import Settings
from ringfort._wire import (
    Answer,
    Document,
    Request,
    binary,
    duration,
    member,
    optional,
    segment,
    target,
    unix_milliseconds,
)
from ringfort.results import (
    Claim,
    Delivery,
    GroupInfo,
    GroupSettings,
    Message,
    Messages,
    StreamInfo,
    UnfinishedMessage,
)

T = TypeVar("T")

ITEMS_MAX = 1000
"""The most messages, receipts or ids of one request."""


@dataclass(frozen=True)
class Route:
    """The path of a stream, or of one of its groups."""

    path: str
    stream: bytes

    @classmethod
    def of(cls, settings: Settings, stream: bytes, *group: str) -> "Route":
        names = [as_key(settings.prefix + stream), *map(as_key, group)]
        segments = [segment(name, has_path=bool(settings.path)) for name in names]
        return cls("/v1/streams/" + "/groups/".join(segments), stream)


def read(
    route: Route, after: int, limit: int, wait: float, generation: int | None
) -> Request[Messages]:
    def decode(answer: Answer) -> Messages:
        page = answer.json()
        items = [Message(id=member(i, "id", int), value=binary(i, "value")) for i in page["items"]]
        return Messages(items, page["first_id"], page["last_id"], page["generation"])

    query = {"after": after, "limit": limit, "generation": generation}
    path = target(route.path, {**query, "encoding": "base64"})
    return Request("GET", path, decode, wait=wait, key=route.stream)


def claim(
    route: Route, limit: int, lease: str, wait: float, *, creates: bool = True
) -> Request[Claim]:
    """Without `creates`, the claim fails if the group does not exist."""

    def decode(answer: Answer) -> Claim:
        page = answer.json()
        items = [
            Delivery(
                id=member(item, "id", int),
                value=binary(item, "value"),
                receipt=member(item, "receipt", str),
                deliveries=member(item, "deliveries", int),
            )
            for item in page["items"]
        ]
        return Claim(
            items,
            expired=page.get("expired", []),
            missed=optional(page, "missed", int) or 0,
            backoff=duration(page, "backoff_ms"),
            full=page.get("full") is True,
            generation=optional(page, "generation", int),
            keeps_errors=page.get("keeps_errors") is True,
            group_exists=page.get("group_exists") is True,
        )

    query = {"lease": lease, "create": None if creates else "false", "encoding": "base64"}
    path = target(route.path + "/claim", {"limit": limit, **query})
    return Request("POST", path, decode, writes=True, wait=wait, key=route.stream)


def ack(route: Route, receipts: Sequence[str]) -> Request[list[bool]]:
    return _each(route, "/ack", "receipts", receipts, {})


def extend(route: Route, receipts: Sequence[str], lease: float) -> Request[list[bool]]:
    members = {"lease": as_milliseconds("lease", lease)}
    return _each(route, "/extend", "receipts", receipts, members)


def mark_timed_out(route: Route, receipts: Sequence[str]) -> Request[list[bool]]:
    """Changes no lease. If a lease ends, the error of its message names the handler's timeout."""
    return _each(route, "/extend", "receipts", receipts, {"lease": "1ms", "timed_out": True})


def release(
    route: Route, receipts: Sequence[str], delay: float | None, error: str | None
) -> Request[list[bool]]:
    members = {} if delay is None else {"delay": as_delay("delay", delay)}
    if error is not None:
        members["error"] = shorten(error)
    return _each(route, "/release", "receipts", receipts, members)


def release_unstarted(route: Route, receipts: Sequence[str]) -> Request[list[bool]]:
    """Gives back messages at a shutdown. Their deliveries do not count."""
    return _each(route, "/release", "receipts", receipts, {"delay": "0s", "unstarted": True})


def retry(route: Route, ids: Sequence[int]) -> Request[list[bool]]:
    return _each(route, "/retry", "ids", ids, {})


def discard(route: Route, ids: Sequence[int]) -> Request[list[bool]]:
    return _each(route, "/discard", "ids", ids, {})


def all_dead(route: Route, action: str) -> Request[int]:
    return _write("POST", route, f"/{action}", {"all": True}, lambda it: member(it, "count", int))


def configure_group(route: Route, settings: Document) -> Request[GroupSettings]:
    def decode(answer: Document) -> GroupSettings:
        return GroupSettings(
            created=member(answer, "created", bool),
            max_deliveries=optional(answer, "max_deliveries", int),
            backoff_ms=member(answer, "backoff_ms", int),
            jitter=member(answer, "jitter", bool),
        )

    return _write("PATCH", route, "", settings, decode)


def set_retention(route: Route, retain: str) -> Request[str]:
    body = {"retain": retain}
    return _write("PUT", route, "/settings", body, lambda it: member(it, "retain", str))


def trim(route: Route, bound: Document) -> Request[int]:
    return _write("POST", route, "/trim", bound, lambda it: member(it, "trimmed", int))


def unfinished(
    route: Route, state: str, cursor: str | None
) -> Request[Page[list[UnfinishedMessage]]]:
    def decode(answer: Answer) -> Page[list[UnfinishedMessage]]:
        page = answer.json()
        items = [
            UnfinishedMessage(
                id=member(item, "id", int),
                deliveries=member(item, "deliveries", int),
                lease=duration(item, "lease_ms"),
                delay=duration(item, "delay_ms"),
                error=optional(item, "error", str),
                failed_at_ms=unix_milliseconds(item, "failed_at"),
            )
            for item in page["items"]
        ]
        return items, optional(page, "next_cursor", str)

    path = target(f"{route.path}/{state}", {"limit": ITEMS_MAX, "cursor": cursor})
    return Request("GET", path, decode, key=route.stream)


def info(route: Route) -> Request[StreamInfo]:
    path = route.path + "/info"
    return Request("GET", path, lambda answer: _info(answer.json()), key=route.stream)


def streams(
    scope: bytes, prefix: bytes, cursor: str | None
) -> Request[Page[list[tuple[bytes, StreamInfo]]]]:
    def decode(answer: Answer) -> Page[list[tuple[bytes, StreamInfo]]]:
        page = answer.json()
        listed = [(binary(it, "name").removeprefix(scope), _info(it)) for it in page["streams"]]
        return [entry for entry in listed if entry[0]], optional(page, "next_cursor", str)

    query = {"prefix": scope + prefix, "cursor": cursor, "encoding": "base64"}
    return Request("GET", target("/v1/streams", query), decode)


def delete(route: Route) -> Request[bool]:
    """A repetition could hit a new stream or group of the same name."""
    return Request(
        "DELETE",
        route.path,
        lambda answer: member(answer.json(), "deleted", bool),
        writes=True,
        repeats_in_doubt=False,
        key=route.stream,
    )


def _write(
    method: str, route: Route, suffix: str, body: Document, decode: Callable[[Document], T]
) -> Request[T]:
    return Request(
        method,
        route.path + suffix,
        lambda answer: decode(answer.json()),
        json.dumps(body).encode(),
        writes=True,
        key=route.stream,
    )


def _each(
    route: Route, suffix: str, name: str, subjects: Sequence[object], members: Document
) -> Request[list[bool]]:
    """A request that says for each receipt or id whether the server has accepted it."""

    def decode(answer: Document) -> list[bool]:
        pairs = zip(subjects, answer["results"], strict=True)
        return [result["status"] == 200 for _, result in pairs]

    return _write("POST", route, suffix, {name: subjects, **members}, decode)


def _info(stream: Document) -> StreamInfo:
    groups = [
        GroupInfo(
            name=group["name"],
            pending=group["pending"],
            backlog=group["backlog"],
            waiting=group["waiting"],
            dead=group["dead"],
            missed=group["missed"],
            oldest_waiting_ms=group["oldest_waiting_ms"],
            max_deliveries=group["max_deliveries"],
            backoff_ms=group["backoff_ms"],
            jitter=group["jitter"],
            delayed=group["delayed"],
        )
        for group in stream["groups"]
    ]
    return StreamInfo(
        first_id=stream["first_id"],
        last_id=stream["last_id"],
        messages=stream["messages"],
        bytes=stream["bytes"],
        groups=groups,
        generation=stream["generation"],
        retain=stream["retain"],
        delayed=stream["delayed"],
    )
