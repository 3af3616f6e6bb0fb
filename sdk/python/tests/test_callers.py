"""Callers that are cancelled, time out, fork or exit."""

import asyncio
import subprocess
import sys
import textwrap
from concurrent.futures import ThreadPoolExecutor

import pytest

from ringfort import AsyncClient, Client, ClosedError, DeadlineError
from tests.server import ABSENT, STORED, WAIT_MAX, Batch, Reply, Server, refusal, results


def run_program(server: Server, program: str) -> str:
    start = f"import os, signal, threading, ringfort\nurl = {server.url!r}\n"
    command = [sys.executable, "-c", start + textwrap.dedent(program)]
    return subprocess.check_output(command, text=True, timeout=WAIT_MAX)


def test_a_cancelled_task_leaves_its_batch_alone(server: Server) -> None:
    async def main() -> None:
        async with AsyncClient(server.url, timeout=20) as client:
            queued, sent, other = [asyncio.create_task(client.put(key, "")) for key in "abc"]
            asyncio.get_running_loop().call_soon(queued.cancel)
            batch = await asyncio.to_thread(server.arrivals.get, timeout=WAIT_MAX)
            sent.cancel()
            await asyncio.wait([sent])
            server.gate.set()
            assert (batch.keys, await other, sent.cancelled()) == (["b", "c"], 1, True)

    server.reply = server.store_after_gate
    asyncio.run(main())


def test_each_call_of_a_batch_has_its_own_deadline(server: Server) -> None:
    async def main() -> None:
        async with AsyncClient(server.url, timeout=20) as client:
            long = asyncio.create_task(client.put("a", ""))
            with pytest.raises(DeadlineError) as raised:
                await asyncio.create_task(client.put("b", "", timeout=1))
            server.gate.set()
            assert (raised.value.outcome, await long) == ("unknown", 1)
            assert {(*batch.keys, batch.session) for batch in server.batches} == {
                ("a", "b", "s1, 1, 1")
            }

    server.reply = server.store_after_gate
    asyncio.run(main())


def test_an_async_client_outlives_its_event_loop(server: Server) -> None:
    client = AsyncClient(server.url)
    assert [asyncio.run(client.put("a", "")) for _ in range(2)] == [1, 1]


def test_close_ends_a_call_with_its_outcome(server: Server, client: Client) -> None:
    server.reply = server.store_after_gate
    with ThreadPoolExecutor() as threads:
        under_way = threads.submit(client.put, "a", "")
        server.arrivals.get(timeout=WAIT_MAX)
        client.close()
        for call, outcome in (
            (under_way, "unknown"),
            (threads.submit(client.put, "b", ""), "not_applied"),
        ):
            error = call.exception(WAIT_MAX)
            assert isinstance(error, ClosedError)
            assert error.outcome == outcome


def test_an_interrupt_ends_only_the_call_of_the_main_thread(server: Server) -> None:
    program = """
        signal.signal(signal.SIGINT, signal.default_int_handler)
        asked, interrupted = threading.Event(), threading.Event()
        def token():
            asked.set()
            interrupted.wait()
            return "t"
        def other():
            asked.wait()
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            print(client.put("other", ""))
        client = ringfort.Client(url, token=token)
        try:
            threading.Thread(target=other).start()
            client.put("main", "")
        except KeyboardInterrupt:
            interrupted.set()
    """
    assert run_program(server, program) == "1\n"
    assert [batch.keys for batch in server.batches] == [["other"]]


def test_a_forked_process_has_its_own_session_and_exits_without_close(server: Server) -> None:
    program = """
        client = ringfort.Client(url)
        client.put("parent", "")
        if child := os.fork():
            print(os.waitpid(child, 0)[1], client.put("parent", ""))
        else:
            client.put("child", "")
    """
    assert run_program(server, program) == "0 1\n"
    assert [batch.session for batch in server.batches] == ["s1, 1, 1", "s2, 1, 1", "s1, 2, 2"]


@pytest.mark.parametrize(
    "ending",
    [
        "blocks = contextlib.ExitStack(); blocks.enter_context(client.local_copy(''))",
        "atexit.register(client.close); client.put('a', '')",
    ],
)
def test_a_program_exits_with_what_it_has_left_open(server: Server, ending: str) -> None:
    server.others = [(200, [{"type": "current", "token": "t"}])]
    program = f"import atexit, contextlib; client = ringfort.Client(url); {ending}"
    assert run_program(server, program) == ""


def test_the_clients_thread_may_collect_an_open_watch(server: Server) -> None:
    program = """
        import asyncio, gc
        gc.disable()
        client = ringfort.Client(url)
        async def collect():
            gc.collect()
        cycle = [client.watch("a")]
        cycle += [cycle[0].__enter__(), cycle]
        watcher = cycle[1]._watcher
        del cycle
        client._core.runtime().run(collect)
        print(client.put("a", ""), watcher.has_ended)
    """
    server.others = [(200, [{"type": "of a later version", "token": "t"}])]
    assert run_program(server, program) == "1 True\n"


def test_calls_that_are_sent_alone_wait_for_a_place_but_a_lock_does_not(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reply(batch: Batch) -> Reply:
        if batch.keys != ["lock"]:
            return server.store_after_gate(batch)
        return results(ABSENT if batch.ops[0]["op"] == "get" else STORED | {"deleted": True})

    async def main() -> None:
        async with AsyncClient(server.url, timeout=20) as client:
            async with client.lock("lock"):
                first = asyncio.create_task(client.put("first", "", idempotency_key="1"))
                with pytest.raises(DeadlineError) as raised:
                    await asyncio.create_task(client.put("second", "", timeout=0.05))
            server.gate.set()
            assert (raised.value.outcome, await first) == ("not_applied", 1)

    monkeypatch.setattr("ringfort._engine.places._PLACES", 1)
    monkeypatch.setattr("ringfort._engine.places._HOLD_MAX", 60)
    server.reply = reply
    asyncio.run(main())


def test_a_slow_call_gives_up_its_place(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringfort._engine.places._PLACES", 1)
    monkeypatch.setattr("ringfort._engine.places._HOLD_MAX", 0.01)
    server.reply = server.store_after_gate
    with ThreadPoolExecutor() as threads:
        puts = [threads.submit(client.put, key, "", idempotency_key=key) for key in "ab"]
        keys = [server.arrivals.get(timeout=WAIT_MAX).keys for _ in puts]
        server.gate.set()
    assert sorted(keys) == [["a"], ["b"]]


def test_the_calls_of_a_refused_batch_wait_for_places(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with AsyncClient(server.url, timeout=20) as client:
            await asyncio.gather(client.put("a", ""), client.put("b", ""))

    monkeypatch.setattr("ringfort._engine.places._PLACES", 1)
    monkeypatch.setattr("ringfort._engine.places._HOLD_MAX", 60)
    server.script((403, refusal("permission_denied")), results(STORED))
    asyncio.run(main())
    assert [batch.session for batch in server.batches] == ["s1, 1, 1", "s1, 2, 2", "s1, 3, 3"]
