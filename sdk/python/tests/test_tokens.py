import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from ringfort import (
    AsyncClient,
    Client,
    ClosedError,
    DeadlineError,
    UnauthenticatedError,
    UnavailableError,
)
from tests.server import ABSENT, WAIT_MAX, Batch, Reply, Server, refusal, results, store


def test_a_token_is_renewed(server: Server, suspend: Callable[[float], None]) -> None:
    tokens, valid = ["old", "new"], ["Bearer new"]

    def reply(batch: Batch) -> Reply:
        return store(batch) if batch.authorization in valid else (401, refusal("unauthenticated"))

    server.reply = reply
    with Client(server.url, token=lambda: tokens.pop(0)) as client:
        assert client.put("a", "") == 1
        # The function fails from now on.
        suspend(61)
        assert client.put("a", "") == 1
        valid.clear()
        with pytest.raises(UnauthenticatedError, match="IndexError"):
            client.put("a", "")


def test_a_token_file_is_read_every_minute(
    server: Server, suspend: Callable[[float], None], tmp_path: Path
) -> None:
    with Client(f"{server.url}?token_file={tmp_path / 'token'}") as client:
        for token, seconds in ("a", 0), ("b", 50), ("c", 11), ("d", 50):
            (tmp_path / "token").write_text(token)
            suspend(seconds)
            client.put("a", "")
    assert [batch.authorization for batch in server.batches] == [f"Bearer {t}" for t in "aacc"]


def test_a_renewal_that_hangs_fails_no_call(
    server: Server, suspend: Callable[[float], None]
) -> None:
    def token() -> str:
        assert not server.batches or server.gate.wait(WAIT_MAX)
        return "t"

    with Client(server.url, token=token) as client:
        client.put("a", "")
        suspend(61)
        assert client.put("a", "", timeout=1) == 1


def test_a_slow_function_outlasts_the_call_that_has_asked_it(server: Server) -> None:
    threads = []

    def token() -> str:
        threads.append(threading.current_thread())
        assert server.gate.wait(WAIT_MAX)
        return "t"

    with Client(server.url, token=token) as client:
        for _ in range(2):
            with pytest.raises(DeadlineError):
                client.put("a", "", timeout=0.05)
        server.gate.set()
        assert (client.put("a", ""), len(threads)) == (1, 1)


def test_a_function_that_never_returns_is_called_again(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringfort._engine.credentials._FETCH_MAX", 0.01)
    waits = [0, WAIT_MAX]

    async def main() -> None:
        async with AsyncClient(server.url, token=lambda: asyncio.sleep(waits.pop(), "t")) as client:
            with pytest.raises(UnauthenticatedError, match="TimeoutError"):
                await client.put("a", "")
            assert await client.put("a", "") == 1

    asyncio.run(main())


def test_the_wait_for_a_token_leaves_an_attempt_its_timeout(server: Server) -> None:
    async def main() -> None:
        has_left = asyncio.Event()

        async def token() -> str:
            await has_left.wait()
            return "t"

        async with AsyncClient(server.url, token=token) as client:
            short, long = [asyncio.create_task(client.get("a", timeout=t)) for t in (0.5, 3)]
            with pytest.raises(DeadlineError):
                await short
            has_left.set()
            assert await long is None

    server.script(results(ABSENT, ABSENT))
    asyncio.run(main())


def test_a_function_that_ignores_cancellation_lets_no_write_through(server: Server) -> None:
    async def main() -> None:
        is_asked = asyncio.Event()

        async def token() -> str:
            is_asked.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            return "t"

        async with AsyncClient(server.url, token=token) as client:
            put = asyncio.create_task(client.put("a", "", idempotency_key="1"))
            await is_asked.wait()
        with pytest.raises(ClosedError) as raised:
            await put
        assert (raised.value.outcome, server.batches) == ("not_applied", [])

    asyncio.run(main())


def test_no_write_is_repeated_after_a_suspension_in_the_function(
    server: Server, suspend: Callable[[float], None]
) -> None:
    def token() -> str:
        suspend(7200 if server.batches else 0)
        return "t"

    server.reply = lambda _: suspend(61)
    with Client(server.url, token=token) as client, pytest.raises(UnavailableError) as raised:
        client.put("a", "")
    assert (raised.value.outcome, len(server.batches)) == ("unknown", 1)
