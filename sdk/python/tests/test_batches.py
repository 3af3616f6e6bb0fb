"""A batch returns only if each operation has succeeded or has failed its condition."""

import pickle
from typing import Any

import pytest

from ringfort import BatchError, CallReport, Client, Get, Put, RingfortError
from tests.server import ABSENT, STORED, Reply, Server, refusal, results
from tests.test_retries import verdicts

UNMET = refusal("precondition_failed") | {"current_version": 3}
FULL = refusal("storage_full") | {"cause": "quota_exceeded"}


def test_a_failed_condition_is_a_result(server: Server, client: Client) -> None:
    server.script(results(UNMET, STORED))
    outcomes = client.batch([Put("a", "", if_exists=False), Put("b", "")])
    assert verdicts(outcomes) == [("precondition_failed", "not_applied"), 1]


def test_another_failure_is_raised_and_reported_with_all_results(server: Server) -> None:
    reports: list[CallReport] = []
    server.script(results(UNMET, FULL, STORED, refusal("permission_denied")))
    with (
        Client(server.url, prefix="p/", on_call=reports.append) as client,
        pytest.raises(BatchError, match="2 of 4") as raised,
    ):
        client.batch(Put(key, "") for key in "abcd")
    assert [report.error for report in reports] == [raised.value]
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.code, error.cause_name, error.key) == ("storage_full", "quota_exceeded", b"b")
    assert verdicts(error.results) == [
        ("precondition_failed", "not_applied"),
        ("storage_full", "not_applied"),
        1,
        ("permission_denied", "not_applied"),
    ]


@pytest.mark.parametrize(
    ("last", "outcome"),
    [
        (STORED, "unknown"),
        (refusal("conflict", "unknown"), "unknown"),
        (UNMET, "not_applied"),
        (FULL, "not_applied"),
    ],
)
def test_the_outcome_covers_all_writes(
    server: Server, client: Client, last: dict[str, Any], outcome: str
) -> None:
    server.script(results(ABSENT, FULL, last))
    with pytest.raises(BatchError) as raised:
        client.batch([Get("a"), Put("b", ""), Put("c", "")])
    assert raised.value.outcome == outcome


@pytest.mark.parametrize(
    ("replies", "verdict"),
    [
        ([(400, refusal("invalid_argument"))], ("invalid_argument", "not_applied")),
        ([None, (403, refusal("permission_denied"))], ("permission_denied", "unknown")),
        ([(200, {})], ("invalid_response", "unknown")),
    ],
)
def test_a_request_that_fails_as_a_whole_raises_its_own_error(
    server: Server, client: Client, replies: list[Reply], verdict: object
) -> None:
    server.script(*replies)
    with pytest.raises(RingfortError) as raised:
        client.batch([Get("a"), Put("b", "")])
    assert not isinstance(raised.value, BatchError)
    assert (verdicts([raised.value]), raised.value.key) == ([verdict], None)


def test_a_refused_retry_keeps_the_results_of_the_first_attempt(
    server: Server, client: Client
) -> None:
    server.script(results(STORED, refusal("unavailable")), (403, refusal("permission_denied")))
    with pytest.raises(BatchError) as raised:
        client.batch([Put("a", ""), Put("b", "")])
    assert (raised.value.results[0], raised.value.outcome) == (1, "unknown")


def test_the_message_does_not_doubt_a_refused_write(server: Server, client: Client) -> None:
    server.script(results(STORED, FULL), results(STORED, FULL))
    with pytest.raises(BatchError, match=r"'b' \(other writes of the batch were or may"):
        client.batch([Put("a", ""), Put("b", "")])
    with pytest.raises(RingfortError, match=r"'b' \(other writes of the batch were or may"):
        client.put_many({"a": "", "b": ""})
