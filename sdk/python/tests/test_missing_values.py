"""A value that is missing by accident deletes nothing, and drops no condition."""

from collections.abc import Callable
from typing import Any

import pytest

from ringfort import (
    DELETE,
    Check,
    Client,
    Delete,
    Expire,
    Increment,
    InvalidArgumentError,
    Item,
    KeyNotFoundError,
    Put,
)
from tests.server import ABSENT, STORED, Server, refusal, results

FOUND = STORED | {"value_b64": ""}
NOTHING: Any = None


@pytest.mark.parametrize("state", [FOUND, ABSENT])
def test_an_update_without_a_result_fails(server: Server, client: Client, state: Any) -> None:
    server.script(results(state))
    with pytest.raises(InvalidArgumentError, match=r"ringfort\.DELETE") as raised:
        client.update("a", lambda _: NOTHING)
    assert (raised.value.outcome, raised.value.key) == ("not_applied", b"a")
    assert len(server.batches) == 1


def test_an_update_deletes_only_the_version_that_it_has_seen(
    server: Server, client: Client
) -> None:
    server.script(results(FOUND), results(STORED | {"deleted": True}), results(ABSENT))
    assert [client.update("a", lambda _: DELETE) for _ in range(2)] == [None, None]
    sent = [(batch.ops[0]["op"], batch.ops[0].get("if_version")) for batch in server.batches]
    assert sent == [("get", None), ("delete", 1), ("get", None)]


@pytest.mark.parametrize("others", [{}, {"if_unchanged": None}, {"if_exists": True}])
@pytest.mark.parametrize("name", ["if_version", "if_value", "if_exists"])
def test_a_condition_of_none_is_refused(
    server: Server, client: Client, name: str, others: dict[str, Any]
) -> None:
    calls: list[tuple[Any, ...]] = [
        *[(call, "a", "") for call in (Put, client.put, client.put_json)],
        *[(call, "a", 1) for call in (Expire, client.expire, Increment, client.increment)],
        *[(call, "a") for call in (Delete, client.delete, Check)],
    ]
    for call, *arguments in calls:
        with pytest.raises(InvalidArgumentError, match=f"{name} is None.*if_unchanged") as raised:
            call(*arguments, **others | {name: None})
        assert raised.value.outcome == "not_applied"
    assert not server.batches


def test_a_falsy_condition_is_a_condition() -> None:
    assert '"if_version":0' in Put("a", "", if_version=0).encoded
    assert '"if_exists":false' in Put("a", "", if_exists=False).encoded
    assert '"if_value_b64":""' in Put("a", "", if_value="").encoded


def test_if_unchanged_covers_an_absent_key() -> None:
    item = Item(key=b"a", version=7)
    assert '"if_version":7' in Put("a", "", if_unchanged=item).encoded
    assert '"if_version":0' in Put("a", "", if_unchanged=None).encoded
    with pytest.raises(InvalidArgumentError):
        Put("b", "", if_unchanged=item)
    with pytest.raises(InvalidArgumentError):
        Put("a", "", if_unchanged=None, if_exists=True)


def test_transact_does_not_repeat_a_put_that_finds_no_ttl_to_keep(
    server: Server, client: Client
) -> None:
    absent = refusal("key_not_found") | {"failed_op": 0, "current_version": 0}
    server.others = [(404, absent)]
    with pytest.raises(KeyNotFoundError) as raised:
        client.transact(lambda txn: txn.put("a", "", keep_ttl=True))
    assert (raised.value.key, len(server.requests)) == (b"a", 1)


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.increment("a", None),
        lambda client: client.increment("a", -1, min=None),
        lambda client: client.increment("a", max=None),
        lambda client: client.stream("s").read(None),
        lambda client: client.stream("s").trim(keep=None),
        lambda client: client.stream("s").set_retention(None),
        lambda client: client.delete_prefix(""),
        lambda client: client.watch("a", after="").open(),
        lambda client: client.subscribe("a", after="").open(),
    ],
)
def test_a_missing_argument_gets_no_other_meaning(
    server: Server, client: Client, call: Callable[[Client], object]
) -> None:
    with pytest.raises(InvalidArgumentError):
        call(client)
    assert not server.requests and not server.batches


def test_a_transaction_takes_no_string_for_a_list_of_keys(client: Client) -> None:
    with pytest.raises(TypeError, match="list of keys"):
        client.transact(lambda txn: txn.get_many("abc"))
