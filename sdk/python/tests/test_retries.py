import asyncio
import pickle
from collections.abc import Callable, Sequence

import pytest

from ringfort import AsyncClient, BatchError, Client, DeadlineError, Get, Put, RingfortError
from ringfort._engine.budget import Budget
from ringfort._engine.sessions import WINDOW, Session
from tests.server import STORED, Server, refusal, results


def verdicts(outcomes: Sequence[object]) -> list[object]:
    return [(it.code, it.outcome) if isinstance(it, RingfortError) else it for it in outcomes]


def test_a_refusal_is_held_back_while_its_batch_is_repeated(server: Server, client: Client) -> None:
    first = results(refusal("storage_full"), refusal("unavailable"))
    server.script(first, results(STORED, STORED))
    assert client.batch([Put("a", ""), Put("b", "")]) == [1, 1]
    assert server.batches[0] == server.batches[1]


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        (refusal("storage_full"), ("storage_full", "unknown")),
        (refusal("session_expired"), ("unavailable", "unknown")),
        (refusal("conflict") | {"current_version": 3}, ("conflict", "not_applied")),
    ],
)
def test_only_a_remembered_answer_ends_the_doubt(
    server: Server, client: Client, second: dict[str, object], expected: object
) -> None:
    server.script(None, results(second))
    with pytest.raises(RingfortError) as raised:
        client.put("a", "")
    assert verdicts([pickle.loads(pickle.dumps(raised.value))]) == [expected]


def test_a_write_moves_to_a_new_session_twice(server: Server, client: Client) -> None:
    server.script(results(refusal("session_expired")))
    with pytest.raises(BatchError) as raised:
        client.batch([Put("a", "")])
    assert verdicts(raised.value.results) == [("session_expired", "not_applied")]
    assert [batch.session for batch in server.batches] == ["s1, 1, 1", "s2, 1, 1", "s3, 1, 1"]


def test_a_batch_with_an_order_is_not_repeated_for_a_part(server: Server, client: Client) -> None:
    found = STORED | {"value_b64": ""}
    server.script(None, results(found, STORED | {"replayed": True}, refusal("overloaded")))
    with pytest.raises(BatchError) as raised:
        client.batch([Get("a"), Put("a", ""), Put("b", "")])
    assert verdicts(raised.value.results) == [("unavailable", None), 1, ("overloaded", "unknown")]
    assert len(server.batches) == 2


def test_no_write_is_repeated_after_a_long_suspension(
    server: Server, client: Client, suspend: Callable[[float], None]
) -> None:
    server.reply = lambda _: suspend(7200)
    with pytest.raises(RingfortError) as raised:
        client.batch([Put("a", "")])
    assert verdicts([raised.value]) == [("unavailable", "unknown")]
    assert len(server.batches) == 1


def test_a_session_ends_at_its_window_and_when_idle(suspend: Callable[[float], None]) -> None:
    session = Session("s", 0)
    lowest = session.take()
    while session.is_usable:
        latest = session.take()
        session.finish(latest)
    assert (latest, session.header(latest)) == (WINDOW, f"s, {WINDOW}, 1")
    session.finish(lowest)
    usable = [session.is_usable]
    suspend(300)
    assert [*usable, session.is_usable] == [True, False]


def test_retries_beyond_the_reserve_wait_for_tokens() -> None:
    budget = Budget()
    assert {budget.reserve(1, 0) for _ in range(256)} == {0}
    assert [budget.reserve(1, 0.25) for _ in range(3)] == [0.1, 0.2, None]
    for _ in range(16):
        budget.add_call()
    assert [budget.reserve(1, 0), budget.reserve(1, 0), budget.reserve(1.1, 0)] == [0, None, 0]


def test_each_operation_keeps_its_own_error_at_the_deadline(server: Server) -> None:
    async def token() -> str:
        if server.batches:
            await asyncio.Event().wait()
        return "t"

    async def main() -> object:
        async with AsyncClient(server.url, token=token, timeout=0.5) as client:
            with pytest.raises(BatchError) as raised:
                await client.batch([Put("a", ""), Put("b", "")])
            return verdicts(raised.value.results)

    server.script(results(refusal("unauthenticated"), refusal("storage_full")))
    assert asyncio.run(main()) == [
        ("unauthenticated", "not_applied"),
        ("storage_full", "not_applied"),
    ]


def test_an_attempt_that_lasts_until_the_deadline_leaves_its_endpoint(
    server: Server, other_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("random.randrange", lambda _: 0)
    server.reply = server.store_after_gate
    with Client(f"{server.url},{other_server.url}") as client:
        with pytest.raises(DeadlineError):
            client.put("a", bytes(64 << 10), timeout=0.3)
        assert client.put("a", bytes(64 << 10)) == 1


def test_an_answer_has_a_limit(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringfort._engine.transport._ANSWER_BYTES_MAX", 1000)
    server.script(results(STORED | {"padding": "x" * 1000}))
    with pytest.raises(RingfortError) as raised:
        client.batch([Put("a", "")])
    assert verdicts([raised.value]) == [("invalid_response", "unknown")]


def test_a_failed_read_gives_an_update_and_a_transaction_their_outcome(
    server: Server, client: Client
) -> None:
    server.script(results(refusal("permission_denied")))
    with pytest.raises(RingfortError) as update:
        client.update("a", lambda _: "")
    with pytest.raises(RingfortError) as transact:
        client.transact(lambda txn: txn.get("a"))
    assert verdicts([update.value, transact.value]) == [("permission_denied", "not_applied")] * 2
