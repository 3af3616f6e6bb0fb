"""How a consumer survives its handlers and callbacks, and how it ends."""

import asyncio
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from typing import Any

import pytest

from ringfort import (
    AsyncClient,
    CallReport,
    Client,
    ClosedError,
    ConsumerWarning,
    Delivery,
    HandlerAbortedError,
)
from tests.server import ABSENT, STORED, WAIT_MAX, Reply, Request, Server, refusal, results
from tests.test_consumers import OK, REFUSED, fail, offer, sent

CURRENT: Any = {"backoff_ms": 1, "generation": 1}
UNSTARTED = {"receipts": ["r1"], "delay": "0s", "unstarted": True}
CONSUMERS = "ringfort._engine.consumers"

PROGRAM = """
import asyncio, contextlib, signal, sys, ringfort
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGTERM, lambda *_: sys.exit(3))
url, mode = sys.argv[1:]

def block(job):
    print(flush=True)
    while True:
        job.raise_if_cancelled(wait=0.05)

async def sleep(job):
    print(flush=True)
    while True:
        with contextlib.suppress(asyncio.CancelledError if mode == "deaf" else ()):
            await asyncio.sleep(60)

async def main():
    async with ringfort.AsyncClient(url) as client:
        lease = 0.2 if mode == "deaf" else 600
        await client.stream("s").consume("g", sleep, concurrency=2, lease=lease, timeout=lease)

if mode.isdigit():
    ringfort.Client(url).stream("s").consume("g", block, concurrency=int(mode), on_error=print)
else:
    asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("mode", "number"),
    [("1", signal.SIGTERM), ("2", signal.SIGINT), ("asyncio", signal.SIGTERM)],
)
def test_a_signal_uses_up_no_delivery(server: Server, mode: str, number: int) -> None:
    offer(server, **CURRENT)
    command = [sys.executable, "-c", PROGRAM, server.url, mode]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as program:
        try:
            assert program.stdout and program.stdout.readline()
            program.send_signal(number)
            assert program.wait(60) == (3 if number == signal.SIGTERM else -number)
        finally:
            program.kill()
    assert sent(server, "release")[-1] == UNSTARTED


def test_a_program_exits_although_its_handler_ignores_all_cancellations(server: Server) -> None:
    offer(server, 2, **CURRENT)
    command = [sys.executable, "-c", PROGRAM, server.url, "deaf"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert "ConsumerStuckError" in ended.stderr.splitlines()[-1]


def test_a_job_that_exits_by_itself_has_failed(server: Server, client: Client) -> None:
    offer(server, **CURRENT)
    with pytest.raises(SystemExit):
        client.stream("s").consume("g", lambda _: sys.exit(2), on_error=print)
    assert sent(server, "release")[0]["error"].startswith("SystemExit: 2\n  at <lambda> (")


def test_a_stuck_handler_in_the_callers_thread_is_reported_again_and_can_still_succeed(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    stream, kinds, reminded = client.stream("s"), [], threading.Event()

    def warn(warning: ConsumerWarning) -> None:
        kinds.append(warning.kind)
        if kinds.count("stuck") == 2:
            stream.stop_consuming()
            reminded.set()

    monkeypatch.setattr(f"{CONSUMERS}.leases.REMINDER_INTERVAL", 0.01)
    offer(server, **CURRENT)
    stream.consume("g", lambda _: reminded.wait(WAIT_MAX), lease=0.5, timeout=0.5, on_warning=warn)
    assert reminded.is_set() and sent(server, "ack")
    assert {"receipts": ["r1"], "lease": "1ms", "timed_out": True} in sent(server, "extend")


def test_a_handler_that_cancels_its_own_task_is_no_shutdown(server: Server) -> None:
    async def work(_: Delivery) -> None:
        task = asyncio.current_task()
        assert task and task.cancel()
        await asyncio.sleep(WAIT_MAX)

    async def main() -> None:
        async with AsyncClient(server.url) as client:
            await client.stream("s").consume("g", work, concurrency=2)

    offer(server, **CURRENT)
    with pytest.raises(HandlerAbortedError):
        asyncio.run(main())
    assert sent(server, "release")[0]["error"].startswith("CancelledError")


@pytest.mark.parametrize("concurrency", [1, 2])
@pytest.mark.parametrize("is_async", [False, True])
def test_closing_the_client_gives_running_jobs_back(
    server: Server,
    client: Client,
    monkeypatch: pytest.MonkeyPatch,
    is_async: bool,
    concurrency: int,
) -> None:
    def block(job: Delivery) -> None:
        threading.Thread(target=client.close).start()
        job.raise_if_cancelled(wait=WAIT_MAX)

    async def main() -> None:
        begun = asyncio.Event()

        async def sleep(_: Delivery) -> None:
            begun.set()
            await asyncio.sleep(WAIT_MAX)

        async with AsyncClient(server.url) as client:
            work = client.stream("s").consume("g", sleep, concurrency=concurrency)
            consuming = asyncio.create_task(work)
            await begun.wait()
        await consuming

    monkeypatch.setattr("ringfort._engine.scope._CLEANUP_WAIT_MAX", WAIT_MAX)
    offer(server, **CURRENT)
    with pytest.raises(ClosedError):
        if is_async:
            asyncio.run(main())
        else:
            client.stream("s").consume("g", block, concurrency=concurrency)
    assert sent(server, "release") == [UNSTARTED]


def test_a_claim_is_not_repeated_after_the_stop(server: Server, client: Client) -> None:
    stream = client.stream("s")

    def claim(_: Request) -> Reply:
        stream.stop_consuming()
        return 503, refusal("unavailable")

    server.routes["claim"] = claim
    stream.consume("g", fail)
    assert len(server.requests) == 1


def test_an_outage_is_reported_again_and_does_not_hold_up_the_end(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    stream, warnings = client.stream("s"), []

    def warn(warning: ConsumerWarning) -> None:
        warnings.append((warning.kind, warning.error and warning.error.code))
        if warnings.count(("outage", "unavailable")) == 2:
            stream.stop_consuming()

    for name in ("sender._SILENCE_MAX", "sender.REMINDER_INTERVAL", "consumer._SETTLING_MAX"):
        monkeypatch.setattr(f"{CONSUMERS}.{name}", 0.05)
    offer(server, **CURRENT)
    server.routes["ack"] = lambda _: (503, refusal("unavailable"))
    stream.consume("g", lambda _: None, on_warning=warn)
    assert warnings.count(("unsettled", None)) == 1


def test_the_failures_of_asynchronous_callbacks_are_not_lost(
    server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    async def work(job: Delivery) -> None:
        await asyncio.sleep(0)
        if job.id == 2:
            raise KeyError

    async def on_error(*_: object) -> None:
        await asyncio.sleep(0)
        raise ValueError

    async def on_warning(_: object) -> None:
        raise asyncio.CancelledError

    async def main() -> None:
        async with AsyncClient(server.url) as client:
            stream = client.stream("s")
            await stream.consume("g", work, concurrency=2, on_error=on_error, on_warning=on_warning)

    offer(server, 2, **CURRENT)
    server.routes["ack"] = lambda _: results(REFUSED)
    with pytest.raises(ValueError):
        asyncio.run(main())
    assert sent(server, "release")[0]["error"].startswith("KeyError")
    assert "A callback has failed" in caplog.text


def test_the_other_functions_of_a_client_may_be_asynchronous_too(server: Server) -> None:
    calls = []

    async def trace() -> dict[str, str]:
        calls.append("trace")
        return {}

    async def on_call(call: CallReport) -> None:
        calls.append(await asyncio.sleep(0, call.operation))

    async def main() -> bytes | None:
        async with AsyncClient(server.url, trace_context=trace, on_call=on_call) as client:
            return await client.update("k", lambda _: asyncio.sleep(0, "new"))

    server.script(results(ABSENT), results(STORED))
    assert asyncio.run(main()) == b"new"
    assert calls == ["trace", "get", "trace", "put"]


def test_a_signal_may_raise_an_exception_of_its_own(server: Server, client: Client) -> None:
    class Shutdown(BaseException):
        pass

    def shut_down(*_: object) -> None:
        raise Shutdown

    offer(server, **CURRENT)
    earlier = signal.signal(signal.SIGUSR1, shut_down)
    try:
        with pytest.raises(Shutdown):
            client.stream("s").consume(
                "g",
                lambda _: signal.raise_signal(signal.SIGUSR1),
                on_error=lambda job, _: fail(job),
            )
    finally:
        signal.signal(signal.SIGUSR1, earlier)
    assert sent(server, "release") == [UNSTARTED]


async def fail_later(job: Delivery) -> None:
    fail(job)


async def survive_a_task_group(job: Delivery) -> None:
    """In Python 3.11, the task then seems to be cancelled."""
    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail_later(job))


@pytest.mark.parametrize("concurrency", [1, 2])
@pytest.mark.parametrize("in_on_error", [False, True])
def test_cancelling_consume_reaches_the_function_that_waits(
    server: Server, concurrency: int, in_on_error: bool
) -> None:
    tasks: asyncio.Queue[object] = asyncio.Queue()

    async def hang(job: Delivery, *_: object) -> None:
        await survive_a_task_group(job)
        tasks.put_nowait(asyncio.current_task())
        await asyncio.Event().wait()

    async def main() -> None:
        async with AsyncClient(server.url) as client:
            handler = fail_later if in_on_error else hang
            work = client.stream("s").consume("g", handler, concurrency=concurrency, on_error=hang)
            consuming = asyncio.create_task(work)
            assert (await tasks.get() is consuming) == (concurrency == 1)
            consuming.cancel()
            await asyncio.wait([consuming], timeout=WAIT_MAX)
            assert consuming.cancelled()

    offer(server, **CURRENT)
    asyncio.run(main())
    assert ("error" if in_on_error else "unstarted") in sent(server, "release")[0]


def test_a_cancelled_subtask_of_a_single_handler_is_no_shutdown(server: Server) -> None:
    async def work(job: Delivery) -> None:
        await survive_a_task_group(job)
        subtask = asyncio.create_task(asyncio.sleep(WAIT_MAX))
        subtask.cancel()
        await subtask

    async def main() -> None:
        async with AsyncClient(server.url) as client:
            await client.stream("s").consume("g", work)

    offer(server, **CURRENT)
    with pytest.raises(HandlerAbortedError):
        asyncio.run(main())


def test_jobs_after_a_gap_wait_for_the_callback_which_may_close_the_client(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        client, closed = AsyncClient(server.url), asyncio.Event()

        async def warn(warning: ConsumerWarning) -> None:
            while not sent(server, "extend"):
                await asyncio.sleep(0.01)
            await client.close()
            closed.set()

        with pytest.raises(ClosedError):
            await client.stream("s").consume("g", fail_later, lease=0.3, on_warning=warn)
        await asyncio.wait_for(closed.wait(), WAIT_MAX)

    monkeypatch.setattr("ringfort._engine.scope._CLEANUP_WAIT_MAX", 0.05)
    offer(server, missed=1, **CURRENT)
    asyncio.run(main())


def test_answered_claims_do_not_end_an_outage_of_acknowledgements(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    stream = client.stream("s")
    warnings: list[ConsumerWarning] = []

    def ack(_: Request) -> Reply:
        if len(sent(server, "claim")) < 6 or not warnings:
            return 503, refusal("unavailable")
        stream.stop_consuming()
        return results(OK)

    monkeypatch.setattr(f"{CONSUMERS}.sender._SILENCE_MAX", 0.01)
    monkeypatch.setattr(f"{CONSUMERS}.claims._WAIT", 60)
    offer(server, **CURRENT)
    server.routes["ack"] = ack
    stream.consume("g", lambda _: None, concurrency=2, on_warning=warnings.append)
    assert [warning.kind for warning in warnings] == ["outage"]


@pytest.mark.parametrize("concurrency", [1, 2])
def test_cancelling_all_tasks_reaches_a_handler_once_even_if_it_raises_another_error(
    server: Server, concurrency: int
) -> None:
    begun, requests = asyncio.Event(), []

    async def work(_: Delivery) -> None:
        begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.01)
            requests.append((task := asyncio.current_task()) and task.cancelling())
            raise KeyError

    async def main() -> None:
        async with AsyncClient(server.url) as client:
            loop = client.stream("s").consume("g", work, concurrency=concurrency, on_error=print)
            consuming = asyncio.create_task(loop)
            await begun.wait()
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
            await asyncio.wait([consuming], timeout=WAIT_MAX)
            assert consuming.cancelled()

    offer(server, **CURRENT)
    asyncio.run(main())
    assert (requests, sent(server, "release")[0]) == ([1], UNSTARTED)


@pytest.mark.parametrize("body_waits", [False, True])
def test_a_failed_task_group_is_no_shutdown(server: Server, body_waits: bool) -> None:
    async def work(job: Delivery) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(fail_later(job))
            if body_waits:
                await asyncio.Event().wait()

    async def main() -> None:
        async with AsyncClient(server.url) as client:
            await client.stream("s").consume("g", work)

    offer(server, **CURRENT)
    with pytest.raises(ExceptionGroup):
        asyncio.run(main())
