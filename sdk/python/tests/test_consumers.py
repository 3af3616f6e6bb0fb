"""What `consume` sends while its handlers succeed, fail and hang."""

import asyncio
import pickle
import threading
from typing import Any

import pytest

from ringfort import (
    AsyncClient,
    Client,
    ConflictError,
    ConsumerWarning,
    Delivery,
    InvalidArgumentError,
)
from tests.server import WAIT_MAX, Reply, Request, Server, refusal, results

OK, REFUSED = {"status": 200}, {"status": 412, "code": "precondition_failed"}


def offer(server: Server, count: int = 1, deliveries: int = 1, **members: int) -> None:
    """The first claim gets these jobs. Later claims wait, and all receipts are accepted."""
    items = [
        {"id": id, "value": "", "receipt": f"r{id}", "deliveries": deliveries}
        for id in range(1, count + 1)
    ]
    answers = [{"items": items, "backoff_ms": 0, "generation": 1, **members}]

    def claim(_: Request) -> Reply:
        if answers:
            return 200, answers.pop()
        server.gate.wait(0.05)
        return 200, {"items": []}

    server.routes["claim"] = claim
    for route in ("ack", "extend", "release"):
        server.routes[route] = lambda request: results(*[OK] * len(request.body["receipts"]))


def sent(server: Server, route: str) -> list[Any]:
    return [request.body for request in server.requests if request.path.endswith(route)]


def fail(_: Delivery) -> None:
    raise KeyError


def test_blocked_handlers_share_their_claim_and_extensions(server: Server, client: Client) -> None:
    stream, extended = client.stream("s"), threading.Event()

    def extend(_: Request) -> Reply:
        if len(sent(server, "extend")) == 2:
            extended.set()
        return results(OK, OK, OK)

    def work(_: Delivery) -> None:
        assert extended.wait(WAIT_MAX)
        stream.stop_consuming()

    offer(server, 3)
    server.routes["extend"] = extend
    stream.consume("g", work, lease=0.15, concurrency=3, timeout=WAIT_MAX)
    assert server.requests[0].query["limit"] == "3"
    assert sent(server, "extend")[1] == {"receipts": ["r1", "r2", "r3"], "lease": "150ms"}
    assert sorted(it for ack in sent(server, "ack") for it in ack["receipts"]) == ["r1", "r2", "r3"]


def test_handlers_that_end_together_share_the_ack_and_the_next_claim(server: Server) -> None:
    async def main() -> None:
        async with AsyncClient(server.url) as client:
            stream = client.stream("s")
            work = stream.consume("g", lambda _: asyncio.sleep(0), concurrency=5)
            consuming = asyncio.create_task(work)
            async with asyncio.timeout(WAIT_MAX):
                while len(sent(server, "claim")) < 2:
                    await asyncio.sleep(0.01)
            await stream.stop_consuming()
            await consuming

    offer(server, 5)
    asyncio.run(main())
    assert [request.query.get("limit") for request in server.requests[:3]] == ["5", None, "5"]


@pytest.mark.parametrize(
    ("lease", "deliveries", "backoff_ms", "delay"),
    [
        (30, 1, 0, {"delay": "30000ms"}),
        (30, 3, 0, {"delay": "120000ms"}),
        (30, 5000, 0, {"delay": "3600000ms"}),
        (7200, 2, 0, {"delay": "7200000ms"}),
        (30, 3, 100, {}),
    ],
)
def test_a_failed_job_is_released_before_its_error_ends_the_loop(
    server: Server, client: Client, lease: int, deliveries: int, backoff_ms: int, delay: Any
) -> None:
    offer(server, deliveries=deliveries, backoff_ms=backoff_ms)
    with pytest.raises(KeyError):
        client.stream("s").consume("g", fail, lease=lease)
    (release,) = sent(server, "release")
    assert release.pop("error").startswith("KeyError")
    assert release == {"receipts": ["r1"], **delay}


def test_a_refused_release_is_logged_and_the_job_is_not_acknowledged(
    server: Server, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    offer(server)
    server.routes["release"] = lambda _: (400, refusal("invalid_argument"))
    with pytest.raises(KeyError):
        client.stream("s").consume("g", fail)
    assert (len(sent(server, "release")), sent(server, "ack")) == (1, [])
    assert "returns after its lease" in caplog.text


def test_the_other_handlers_finish_before_an_error_ends_the_loop(
    server: Server, client: Client
) -> None:
    begun, released = threading.Barrier(2), threading.Event()

    def release(_: Request) -> Reply:
        released.set()
        return results(OK)

    def work(job: Delivery) -> None:
        begun.wait(WAIT_MAX)
        if job.id == 1:
            raise KeyError
        assert released.wait(WAIT_MAX)

    offer(server, 2)
    server.routes["release"] = release
    with pytest.raises(KeyError):
        client.stream("s").consume("g", work, concurrency=2)
    assert sent(server, "ack") == [{"receipts": ["r2"]}]


@pytest.mark.parametrize("kind", ["timeout", "lease_lost"])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_cancelled_handler_is_reported_and_is_no_error(
    server: Server, client: Client, kind: str, is_async: bool
) -> None:
    warnings: list[ConsumerWarning] = []
    options: Any = {"lease": 0.15, "timeout": 0.2 if kind == "timeout" else 60}

    async def main() -> None:
        async with AsyncClient(server.url) as client:
            stream = client.stream("s")

            async def hang(_: Delivery) -> None:
                await stream.stop_consuming()
                await asyncio.sleep(WAIT_MAX)

            await stream.consume("g", hang, on_warning=warnings.append, **options)

    def hang(job: Delivery) -> None:
        stream.stop_consuming()
        job.raise_if_cancelled(wait=WAIT_MAX)

    stream = client.stream("s")
    offer(server)
    if kind == "lease_lost":
        server.routes["extend"] = lambda _: results(REFUSED)
    if is_async:
        asyncio.run(main())
    else:
        stream.consume("g", hang, on_warning=warnings.append, **options)
    assert [(it.kind, it.delivery and it.delivery.id) for it in warnings] == [(kind, 1)]
    assert (sent(server, "ack"), len(sent(server, "release"))) == ([], kind == "timeout")


@pytest.mark.parametrize("is_in_doubt", [False, True])
def test_a_refused_ack_is_logged_unless_its_own_attempt_may_be_the_cause(
    server: Server, client: Client, caplog: pytest.LogCaptureFixture, is_in_doubt: bool
) -> None:
    stream, replies = client.stream("s"), [results(REFUSED), *[None] * is_in_doubt]
    offer(server)
    server.routes["ack"] = lambda _: replies.pop()
    stream.consume("g", lambda _: stream.stop_consuming())
    assert ("acknowledgement of message 1 was refused" in caplog.text) != is_in_doubt


def test_missed_messages_are_reported_when_they_rise_and_a_stop_returns_unbegun_jobs(
    server: Server, client: Client
) -> None:
    stream, totals = client.stream("s"), []
    item = {"id": 1, "value": "", "receipt": "r1", "deliveries": 1}
    claims: list[dict[str, Any]] = [{"items": [], "missed": 2}] * 2
    claims.append({"items": [item], "missed": 3, "backoff_ms": 0})

    def warn(warning: ConsumerWarning) -> None:
        totals.append(warning.missed)
        if warning.missed == 3:
            stream.stop_consuming()

    offer(server)
    server.routes["claim"] = lambda _: (200, claims.pop(0))
    stream.consume("g", fail, on_warning=warn)
    assert totals == [2, 3]
    assert sent(server, "release") == [{"receipts": ["r1"], "delay": "0s", "unstarted": True}]


def test_a_delivery_can_be_passed_to_another_process() -> None:
    delivery = Delivery(id=1, receipt="r", deliveries=1)
    assert pickle.loads(pickle.dumps(delivery)) == delivery


def test_a_stop_on_another_object_is_refused(server: Server, client: Client) -> None:
    stream = client.stream("s")

    def work(_: Delivery) -> None:
        with pytest.raises(InvalidArgumentError, match="same object"):
            client.stream("s").stop_consuming()
        client.stream("other").stop_consuming()
        stream.stop_consuming()

    offer(server)
    stream.consume("g", work)
    client.stream("s").stop_consuming()
    assert len(sent(server, "ack")) == 1


@pytest.mark.parametrize("concurrency", [1, 2])
def test_a_consumer_ends_with_its_group_and_does_not_create_it_again(
    server: Server, client: Client, concurrency: int
) -> None:
    item = {"id": 1, "value": "", "receipt": "r1", "deliveries": 1}
    claims: list[Reply] = [
        (200, {"items": []}),
        (200, {"items": [], "group_exists": True}),
        (200, {"items": [item], "backoff_ms": 0}),
        (409, refusal("conflict") | {"cause": "group_deleted"}),
    ]
    server.routes["claim"] = lambda _: claims.pop(0)
    server.routes["ack"] = lambda _: (404, refusal("key_not_found"))
    with pytest.raises(ConflictError) as raised:
        client.stream("s").consume("g", lambda _: None, concurrency=concurrency)
    assert (raised.value.cause_name, raised.value.outcome) == ("group_deleted", "not_applied")
    creates = [it.query.get("create") for it in server.requests if it.path.endswith("claim")]
    assert creates == [None, None, "false", "false"]


def test_a_stop_does_not_wait_for_an_engine_that_waits_for_the_caller(client: Client) -> None:
    """A signal handler can run while its thread holds a lock that the engine needs."""
    stream, has_returned, waits = client.stream("s"), threading.Event(), []
    stream._has_consumed = True
    client._core.runtime().post(lambda: waits.append(has_returned.wait(WAIT_MAX)))
    stream.stop_consuming()
    has_returned.set()
    stream.consume("g", fail)
    assert waits == [True]


def test_a_stop_before_the_first_call_creates_no_runtime(client: Client) -> None:
    """A signal handler can run while its thread creates the runtime."""
    stream = client.stream("s")
    stream.stop_consuming()
    assert not client._core._runtimes
    stream.consume("g", fail)
