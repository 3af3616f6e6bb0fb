"""The calls that manage streams, and the messages of a transaction."""

import dataclasses
import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from ringfort import (
    NO_LIMIT,
    Check,
    Client,
    Delivery,
    GroupInfo,
    HistoryGoneError,
    InvalidArgumentError,
    PreconditionFailedError,
    StreamInfo,
    Transaction,
    UnavailableError,
)
from tests.server import ABSENT, STORED, Server, refusal, results


def test_info_and_deletes_have_their_routes(server: Server, client: Client) -> None:
    group = dict.fromkeys(("waiting", "dead", "missed", "oldest_waiting_ms", "delayed"), 0)
    settings = {"max_deliveries": None, "backoff_ms": 7, "jitter": False}
    groups = [{"name": "g", "pending": 5, "backlog": 6, **group, **settings}]
    state = {"generation": 1, "retain": "all", "delayed": 0, "groups": groups}
    server.others = [
        (200, {"first_id": 1, "last_id": 2, "messages": 3, "bytes": 4, **state}),
        (200, {"deleted": False}),
        (200, {"deleted": True}),
        (404, ABSENT),
    ]
    stream = client.stream("a/b")
    info = stream.info()
    assert info and info == StreamInfo(1, 2, 3, 4, [GroupInfo("g", 5, 6)])
    assert '"backoff_ms": 7' in json.dumps(dataclasses.asdict(info))
    assert info.groups[0].backoff.total_seconds() == 0.007
    assert (stream.delete_group("g/h"), stream.delete(), stream.info()) == (False, True, None)
    assert [(request.method, request.path) for request in server.requests[:3]] == [
        ("GET", "/v1/streams/a%2Fb/info"),
        ("DELETE", "/v1/streams/a%2Fb/groups/g%2Fh"),
        ("DELETE", "/v1/streams/a%2Fb"),
    ]


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        ({}, {}),
        ({"max_deliveries": None, "backoff": None, "jitter": None}, {}),
        ({"backoff": 5}, {"backoff": "5000ms"}),
        ({"max_deliveries": 3, "jitter": True}, {"max_deliveries": 3, "jitter": True}),
        (
            {"max_deliveries": NO_LIMIT, "backoff": 0, "jitter": False},
            {"max_deliveries": "none", "backoff": "0s", "jitter": False},
        ),
    ],
)
def test_a_group_gets_only_the_settings_that_are_named(
    server: Server, client: Client, given: dict[str, Any], sent: dict[str, Any]
) -> None:
    server.others = [(200, {"created": True, "backoff_ms": 0, "jitter": False})]
    client.stream("s").configure_group("g", **given)
    (request,) = server.requests
    assert (request.method, request.body) == ("PATCH", {"start": "beginning", **sent})


@pytest.mark.parametrize("created", [False, True])
def test_the_settings_of_a_group_are_true_if_it_was_created(
    server: Server, client: Client, created: bool
) -> None:
    answer = {"created": created, "max_deliveries": 5, "backoff_ms": 1000, "jitter": True}
    server.others = [(200, answer)]
    settings = client.stream("s").configure_group("g")
    assert (dataclasses.asdict(settings), settings.backoff) == (answer, timedelta(seconds=1))
    assert (bool(settings), settings == created, settings != created) == (created, True, False)
    assert settings == dataclasses.replace(settings) != dataclasses.replace(settings, jitter=False)


def test_a_delete_is_repeated_only_while_it_is_not_in_doubt(server: Server, client: Client) -> None:
    server.others = [(503, refusal("unavailable")), None, (200, {"deleted": True})]
    with pytest.raises(UnavailableError) as raised:
        client.stream("a").delete()
    assert (raised.value.outcome, len(server.requests)) == ("unknown", 2)


@pytest.mark.parametrize(("stream", "group"), [(".", "g"), ("..", "g"), ("s", ".."), ("s", "")])
def test_a_name_that_would_change_the_route_is_refused(
    server: Server, client: Client, stream: str, group: str
) -> None:
    with pytest.raises(InvalidArgumentError):
        client.stream(stream).delete_group(group)
    assert not server.requests


@pytest.mark.parametrize("name", ["tmp/../other", "a/./b", "a//b", "/a", "a/"])
def test_a_name_that_a_proxy_would_normalise_stays_out_of_the_path(
    server: Server, client: Client, name: str
) -> None:
    deleted = (200, {"deleted": True})
    message = {"type": "message", "value": "", "version": 1, "token": "t"}
    messages = [message | {"channel": name + "x"}, message | {"channel": name}]
    server.others = [results(ABSENT), deleted, deleted, (200, messages)]
    with Client(server.url + "/rf") as proxied:
        with pytest.raises(InvalidArgumentError):
            proxied.stream(name).delete()
        with pytest.raises(InvalidArgumentError):
            proxied.stream("s").delete_group(name)
        assert proxied.get(name, stale=True) is None
        assert proxied.stream("a/.../b.").delete()
    assert [it.path for it in server.requests] == ["/rf/v1/batch", "/rf/v1/streams/a%2F...%2Fb."]
    assert client.stream(name).delete()
    with client.subscribe(name) as watch:
        assert next(iter(watch)).key == name.encode()
    assert server.requests[-1].query["prefix"] == name


def test_a_missing_group_does_not_stand_for_the_stream(server: Server, client: Client) -> None:
    with pytest.raises(TypeError):
        client.stream("s").delete_group(None)  # type: ignore[arg-type]
    assert not server.requests


def test_a_function_runs_again_for_its_reads_but_not_for_a_required_check(
    server: Server, client: Client
) -> None:
    def function(txn: Transaction) -> None:
        txn.require(Check("lock", if_exists=True))
        txn.publish("channel", "")
        txn.append("stream", "", ttl=1)
        txn.put("a", txn.get("a") or "")

    server.script(results(STORED | {"value_b64": ""}))
    failed = refusal("precondition_failed")
    server.others = [(412, failed | {"failed_check": check}) for check in (0, 1)]
    with pytest.raises(PreconditionFailedError):
        client.transact(function)
    first, second = [request.body for request in server.requests]
    assert first == second
    assert [op["op"] for op in first["ops"]] == ["put", "publish", "append"]
    assert first["checks"] == [
        {"key_b64": "YQ==", "if_version": 1},
        {"key_b64": "bG9jaw==", "if_exists": True},
    ]


def test_a_coarse_clock_does_not_lengthen_a_wait(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    # With this time, adding 60 rounds up. The deadline lies far ahead.
    monkeypatch.setattr("ringfort._engine.clock.now", lambda: 2**30 - 0.1)
    server.others = [(200, {"items": []})]
    client.stream("a").claim("g", wait=60)
    assert server.requests[0].query["wait"] == "60000ms"


def test_a_function_that_never_runs_is_no_success(server: Server, client: Client) -> None:
    async def work(_: object) -> None:
        raise AssertionError

    item = {"id": 1, "value_b64": "", "receipt": "1-1", "deliveries": 1}
    server.others = [(200, {"items": [item]}), results({"status": 200})]
    with pytest.raises(TypeError, match="coroutine"):
        client.stream("a").consume("g", work)
    with pytest.raises(TypeError, match="coroutine"):
        client.transact(work).close()
    assert [it.path.rpartition("/")[2] for it in server.requests] == ["claim", "release"]


def test_a_reader_notices_that_its_last_message_has_changed(server: Server, client: Client) -> None:
    items = [{"id": number, "value_b64": "YQ=="} for number in (1, 2, 3)]
    page = {"first_id": 1, "last_id": 3, "generation": 7}
    server.routes["s"] = lambda it: (200, {**page, "items": [items[int(it.query["after"])]]})
    stream = client.stream("s")
    assert [stream.read(after, generation=7).items[0].id for after in (0, 1)] == [1, 2]
    items[1]["value_b64"] = "Yg=="
    with pytest.raises(HistoryGoneError):
        stream.read(2, generation=7)


def test_a_listing_passes_an_empty_page_and_has_errors(server: Server, client: Client) -> None:
    item = {"id": 1, "deliveries": 2, "error": "e", "failed_at": "2027-01-02T16:00:00.123Z"}
    server.others = [(200, {"items": [], "next_cursor": "c"}), (200, {"items": [item]})]
    (job,) = client.stream("s").waiting("g")
    assert (job.error, job.failed_at) == ("e", datetime(2027, 1, 2, 16, 0, 0, 123_000, UTC))


class UnprintableError(Exception):
    def __str__(self) -> str:
        raise ValueError


@pytest.mark.parametrize(
    ("error", "text"),
    [
        ("€" * 400, "€" * 341),
        (OSError("\udc80"), "OSError: ?"),
        (
            ExceptionGroup("g", [OSError()]),
            "ExceptionGroup: g (1 sub-exception)\ncaused by OSError",
        ),
        (UnprintableError(), "UnprintableError: (the error cannot be converted to text)"),
    ],
    ids=["long", "surrogate", "group", "unprintable"],
)
def test_any_error_becomes_short_and_valid_text(
    server: Server, client: Client, error: str | Exception, text: str
) -> None:
    server.others = [results(STORED)]
    client.stream("s").release("g", [Delivery(id=1, receipt="r", deliveries=1)], error=error)
    assert server.requests[0].body["error"] == text
