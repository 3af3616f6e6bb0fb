import asyncio
from contextlib import suppress
from itertools import islice

import pytest

from ringfort import Client
from ringfort._engine.scope import stop
from tests.server import WAIT_MAX, Line, Server, refusal


def put(version: int, token: str) -> Line:
    return {"type": "put", "key": "a", "value": "", "version": version, "token": token}


@pytest.fixture
def short_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringfort._engine.transport._SILENCE_MAX", 0.1)


@pytest.mark.usefixtures("short_silence")
def test_a_silent_watch_goes_on_behind_its_token(server: Server, client: Client) -> None:
    server.others = [(200, [put(1, "t1")]), (200, [put(1, "t1"), put(2, "t2")])]
    with client.watch("a") as watch:
        events = [watch.poll(1.5), watch.poll(1.5)]
    assert [event and event.version for event in events] == [1, 2]
    assert [request.query["from"] for request in server.requests[:2]] == ["now", "t1"]


def test_a_line_of_an_unknown_type_gives_its_token(server: Server, client: Client) -> None:
    server.others = [(200, [{"type": "later", "token": "t1"}]), (200, [put(1, "t2")])]
    server.gate.set()
    with client.watch("a") as watch:
        assert watch.poll(WAIT_MAX)
    assert server.requests[1].query["from"] == "t1"


def test_a_head_without_a_line_costs_one_attempt(server: Server) -> None:
    server.others = [(200, []), (200, [put(1, "t1")])]
    with Client(server.url, timeout=1) as client, client.watch("a") as watch:
        assert watch.poll(WAIT_MAX)


def test_a_reset_follows_the_new_connection(server: Server, client: Client) -> None:
    end = {"type": "end", "code": "history_gone", "token": "state"}
    server.others = [
        (200, [put(5, "t1"), end]),
        (503, refusal("unavailable")),
        (200, [put(5, "state")]),
    ]
    with client.watch("a") as watch:
        assert [event.type for event in islice(watch, 2)] == ["put", "reset"]
        assert len(server.requests) == 3
        assert next(watch).version == 5


def test_a_task_is_stopped_while_its_own_timeout_ends() -> None:
    async def main() -> None:
        async def read() -> None:
            with suppress(TimeoutError):
                async with asyncio.timeout(0):
                    await asyncio.Event().wait()
            await asyncio.Event().wait()

        task = asyncio.create_task(read())
        while not task.cancelling():
            await asyncio.sleep(0)
        async with asyncio.timeout(2):
            await stop(task)

    asyncio.run(main())


def test_a_line_holds_the_largest_value_that_a_server_can_take(
    server: Server, client: Client
) -> None:
    server.others = [(200, [put(1, "t1") | {"value_b64": "AAAA" * ((28 << 20) // 3 + 1)}])]
    with client.watch("a") as watch:
        assert len(next(watch).value) > 28 << 20
