import asyncio
import threading
from collections.abc import Iterator
from itertools import islice

import pytest

from ringfort import (
    AsyncClient,
    Client,
    Delivery,
    Get,
    InvalidArgumentError,
    NotPrimaryError,
    Put,
    RingfortError,
    TransientError,
    UnauthenticatedError,
)
from tests.server import WAIT_MAX, Server, refusal
from tests.sites import Sites
from tests.test_retries import verdicts

ALL = "a1 b1 a2 b2"


@pytest.fixture(params=[True, False], ids=["session_first", "role_first"])
def sites(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sites]:
    """A client begins with its first endpoint."""
    monkeypatch.setattr("random.randrange", lambda _: 0)
    sites = Sites(checks_session_first=request.param)
    for node in sites.nodes.values():
        threading.Thread(target=node.serve_forever, args=(0.01,)).start()
    yield sites
    sites.switch_over(0)
    for node in sites.nodes.values():
        node.shutdown()
        node.server_close()


@pytest.fixture
def both(sites: Sites) -> Iterator[Client]:
    with Client(sites.url(ALL), timeout=20) as client:
        yield client


@pytest.mark.parametrize(("hint", "visited"), [("a1", "b1 a1"), ("a2", "b1 b2 a1")])
def test_a_client_finds_the_primary_and_stays(sites: Sites, hint: str, visited: str) -> None:
    sites.hints["b"] = sites.url(hint)
    with Client(sites.url("b1 b2 a1")) as client:
        assert client.put("x", "") == 1
        assert list(dict.fromkeys(sites.seen)) == visited.split()
        sites.seen.clear()
        assert (client.put("y", ""), client.get("x"), sites.seen) == (2, None, ["a1", "a1"])


def test_a_hint_to_a_node_that_is_down_is_followed_once(sites: Sites) -> None:
    sites.down = {"a1"}
    with Client(sites.url("b1 a2 a1")) as client:
        assert (client.get("x"), sites.seen) == (None, ["b1", "a1", "b1", "a2"])


def test_a_client_of_only_a_mirror_fails_at_once(sites: Sites) -> None:
    with Client(sites.url("b1 b2"), timeout=60) as client:
        with pytest.raises(NotPrimaryError) as raised:
            client.put("x", "")
        assert (raised.value.outcome, raised.value.primary) == ("not_applied", sites.url("a1"))
        assert sites.seen == ["b1", "b1", "b2"]
        with pytest.raises(RingfortError) as batch:
            client.batch([Get("x"), Put("y", "")])
        assert verdicts([batch.value]) == [("not_primary", "not_applied")]
        with pytest.raises(NotPrimaryError), client.watch("k"):
            pass
        with pytest.raises(NotPrimaryError):
            client.stream("s").consume("g", print)
    assert set(sites.seen) == {"b1", "b2"}


def write_during_a_switchover(sites: Sites, *, has_hints: bool, gets: int) -> None:
    async def main() -> None:
        async with AsyncClient(sites.url(ALL), timeout=20) as client:
            await client.put("first", "")
            sites.switch_over(100)
            reads = [client.get("x") for _ in range(gets)]
            await asyncio.gather(*reads, *[client.put(key, "") for key in "0123456789"])

    sites.hints = sites.hints if has_hints else {}
    asyncio.run(main())
    assert sorted(sites.applied) == [*"0123456789", "first"]


@pytest.mark.parametrize("has_hints", [True, False])
def test_calls_wait_while_both_refuse(sites: Sites, has_hints: bool) -> None:
    write_during_a_switchover(sites, has_hints=has_hints, gets=1)


@pytest.mark.parametrize("has_hints", [True, False])
def test_waiting_writes_open_one_session_per_endpoint(sites: Sites, has_hints: bool) -> None:
    """A get could move the client just before a session is opened, which costs a second one."""
    write_during_a_switchover(sites, has_hints=has_hints, gets=0)
    assert len(set(sites.sessions)) == len(sites.sessions)


def test_a_switchover_beyond_the_deadline_is_an_outage(sites: Sites, both: Client) -> None:
    sites.switch_over(0)
    with pytest.raises(TransientError):
        both.get("x", timeout=0.5)


@pytest.mark.parametrize(("loses", "key"), [("answer", None), ("answer", "k"), ("request", "k")])
def test_a_write_in_doubt_is_applied_once(
    sites: Sites, both: Client, loses: str, key: str | None
) -> None:
    sites.loses = loses
    assert (both.put("x", "", idempotency_key=key), sites.applied) == (1, ["x"])


def test_a_write_that_may_still_arrive_stays_in_its_session(sites: Sites, both: Client) -> None:
    sites.loses = "request"
    with pytest.raises(TransientError) as raised:
        both.put("x", "", timeout=1.5)
    assert (raised.value.outcome, sites.applied) == ("unknown", [])


def test_a_write_whose_cluster_is_silent_is_unknown(sites: Sites) -> None:
    sites.loses, sites.down_after_loss = "answer", {"a1"}
    # The last refusal is that of b1, so b2 is the primary before a1 is tried again.
    with Client(sites.url("a1 b1 b2")) as client:
        with pytest.raises(TransientError) as raised:
            client.put("x", "", timeout=3)
        assert raised.value.outcome == "unknown"
        sites.primary = "b"
        assert client.get("x") is None
        assert (client.put("y", ""), sites.applied) == (2, ["x", "y"])


def test_a_batch_is_split_by_the_switchover(sites: Sites, both: Client) -> None:
    sites.fence_key = "y"
    assert both.batch([Put("x", ""), Put("y", ""), Get("z")]) == [1, 2, None]
    assert sites.applied == ["x", "y"]


def test_a_batch_with_an_order_moves_as_a_whole(sites: Sites, both: Client) -> None:
    sites.fence_key = "x"
    assert both.batch([Put("x", ""), Get("x"), Put("x", "")]) == [1, None, 2]


def test_a_token_is_tried_at_each_endpoint(sites: Sites) -> None:
    sites.needs_tokens, tokens = True, ["a"] * 2
    with Client(sites.url("b1 b2 a1"), token=tokens.pop) as client:
        assert (client.put("x", ""), client.put("y", "")) == (1, 2)
        assert sites.seen == ["b1", "b2", "a1", "a1", "a1"]
    sites.nodes["a1"].shutdown()
    sites.nodes["a1"].server_close()
    for names in "b1 b2", "b1 a1":
        with Client(sites.url(names), token=lambda: "a") as c, pytest.raises(UnauthenticatedError):
            c.get("x")


def test_a_call_gets_the_token_of_the_new_primary(sites: Sites) -> None:
    sites.needs_tokens = True
    with Client(sites.url(ALL), token=lambda: sites.primary or "a", timeout=20) as client:
        client.put("x", "")
        sites.switch_over(4)
        assert client.put("y", "") == 2


def test_a_watch_begins_again_on_the_new_primary(sites: Sites, both: Client) -> None:
    with both.watch("k", with_state=True) as watch:
        sites.switch_over()
        events = [f"{event.type} {event.text()}".strip() for event in islice(watch, 5)]
    assert events == ["put a", "current", "reset", "put b", "current"]


def test_a_local_copy_follows(sites: Sites, both: Client) -> None:
    with both.local_copy("k") as copy:
        sites.switch_over()
        assert copy.wait_changed(WAIT_MAX)
        assert (item := copy.get("k")) and item.text() == "b"


def test_a_consumer_and_a_lock_go_on(sites: Sites, both: Client) -> None:
    def handle(delivery: Delivery) -> None:
        if delivery.text() == "a":
            sites.switch_over()
        else:
            stream.stop_consuming()

    stream = both.stream("s")
    with both.lock("lock", ttl=600):
        stream.consume("g", handle)
    assert (sites.primary, sites.applied) == ("b", ["lock", "lock"])


def test_max_staleness_goes_with_stale_reads(server: Server, client: Client) -> None:
    page = {"items": [], "count": 0}
    server.others = [(503, refusal("unavailable")), (404, refusal("key_not_found")), (200, page)]
    assert client.get("a", stale=True, max_staleness=2) is None
    assert list(client.scan(stale=True, max_staleness=2)) == []
    assert client.count(stale=True, max_staleness=2) == 0
    with pytest.raises(InvalidArgumentError):
        client.get("a", max_staleness=2)
    with pytest.raises(InvalidArgumentError):
        client.count(stale=True, max_staleness=0)
    sent = [(it.query["consistency"], it.query["max_staleness"]) for it in server.requests]
    assert sent == [("stale", "2000ms")] * 4
