"""A function whose body has not run is no success, and a string is no boolean."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest

from ringfort import AsyncClient, Check, Client, InvalidArgumentError, Put
from tests.server import ABSENT, Server, results
from tests.test_consumers import fail, offer, sent


def generator(*_: object) -> Iterator[None]:
    yield


async def async_generator(*_: object) -> AsyncIterator[None]:
    yield


async def coroutine(*_: object) -> None:
    pass


@pytest.mark.parametrize("function", [generator, async_generator])
def test_a_generator_is_refused(server: Server, client: Client, function: Any) -> None:
    with pytest.raises(TypeError, match="`yield`"):
        client.transact(function)
    server.script(results(ABSENT))
    with pytest.raises(TypeError, match="`yield`"):
        client.update("a", function)
    for handler, on_error in [(function, None), (fail, function)]:
        offer(server)
        with pytest.raises(TypeError, match="`yield`"):
            client.stream("s").consume("g", handler, on_error=on_error)
    assert not sent(server, "ack")


@pytest.mark.parametrize(
    ("function", "advice"),
    [(generator, "`yield`"), (async_generator, "`yield`"), (coroutine, "missing `await`")],
)
def test_async_client_refuses_work_that_is_left_undone(
    server: Server, caplog: pytest.LogCaptureFixture, function: Any, advice: str
) -> None:
    async def wrapper(*_: object) -> Any:
        return function()

    async def main() -> None:
        async with AsyncClient(server.url, on_call=wrapper) as client:
            with pytest.raises(TypeError, match=advice):
                await client.transact(wrapper)
            server.script(results(ABSENT))
            with pytest.raises(TypeError, match=advice):
                await client.update("a", wrapper)
            assert advice in caplog.text
            caplog.clear()
            await client._core.runtime().notify(wrapper)
            assert advice in caplog.text
            offer(server)
            with pytest.raises(TypeError, match=advice):
                await client.stream("s").consume("g", wrapper)

    asyncio.run(main())
    assert not sent(server, "ack")


@pytest.mark.parametrize("flag", ["false", "", 1])
@pytest.mark.parametrize(
    "call",
    [
        lambda client, flag: client.put("a", "", if_exists=flag),
        lambda client, flag: Check("a", if_exists=flag),
        lambda client, flag: client.put("a", "", keep_ttl=flag),
        lambda client, flag: client.transact(
            lambda txn: (txn.delete("a"), txn.put("a", "", keep_ttl=flag))
        ),
        lambda client, flag: client.get("a", stale=flag),
        lambda client, flag: client.batch([Put("a", "")], atomic=flag),
        lambda client, flag: client.watch("a", keys_only=flag),
        lambda client, flag: client.watch("a", with_state=flag),
        lambda client, flag: client.stream("s").configure_group("g", jitter=flag),
    ],
)
def test_a_flag_is_a_boolean(
    server: Server, client: Client, call: Callable[[Client, object], object], flag: object
) -> None:
    with pytest.raises(InvalidArgumentError, match="True or False"):
        call(client, flag)
    assert not server.requests and not server.batches
