"""Ordinary programs that must not go wrong silently."""

import asyncio
import pickle
import re

import pytest

from ringfort import (
    AsyncClient,
    CallReport,
    Client,
    ClosedError,
    InvalidArgumentError,
    Item,
    PermissionDeniedError,
    TransientError,
)
from tests.server import ABSENT, STORED, WAIT_MAX, Batch, Reply, Server, refusal, results, store
from tests.test_callers import run_program
from tests.test_retries import verdicts


def test_put_many_is_in_doubt_once_a_part_is_stored(server: Server, client: Client) -> None:
    denied = (403, refusal("permission_denied"))
    server.reply = lambda batch: store(batch) if len(server.batches) == 1 else denied
    with pytest.raises(PermissionDeniedError, match="'1000'") as raised:
        client.put_many((str(number), "") for number in range(1500))
    assert (raised.value.outcome, raised.value.key) == ("unknown", b"1000")


def test_a_write_in_doubt_does_not_get_the_error_of_its_neighbour(server: Server) -> None:
    async def main() -> object:
        async with AsyncClient(server.url) as client:
            puts = client.put("allowed", ""), client.put("forbidden", "")
            return verdicts(await asyncio.gather(*puts, return_exceptions=True))

    server.script(None, (403, refusal("permission_denied")))
    assert asyncio.run(main()) == [("unavailable", "unknown")] * 2


def test_the_hook_counts_attempts_and_cannot_fail_a_call(server: Server) -> None:
    reports: list[CallReport] = []

    def hook(report: CallReport) -> None:
        reports.append(report)
        raise KeyError

    server.script(None, results(STORED), results(refusal("permission_denied")))
    with Client(server.url, on_call=hook) as client:
        assert client.put("a", "") == 1
        with pytest.raises(PermissionDeniedError) as raised:
            client.get("a")
    seen = [(report.operation, report.attempts, report.error) for report in reports]
    assert seen == [("put", 2, None), ("get", 1, raised.value)]


def test_a_failed_release_can_be_repeated(server: Server, client: Client) -> None:
    server.script(results(ABSENT), results(STORED), results(refusal("permission_denied")))
    lock = client.lock("a").acquire()
    with pytest.raises(PermissionDeniedError):
        lock.release()
    server.batches.clear()
    server.script(results(STORED | {"deleted": True}))
    lock.release()
    lock.release()
    assert [batch.ops[0]["op"] for batch in server.batches] == ["delete"]


def test_a_cancelled_acquisition_deletes_a_put_that_arrives_late(server: Server) -> None:
    def reply(batch: Batch) -> Reply:
        if batch.ops[0]["op"] == "put":
            return server.store_after_gate(batch)
        if batch.ops[0]["op"] == "get":
            return results(ABSENT)
        if server.gate.is_set():
            return results(STORED | {"deleted": True})
        server.gate.set()
        return results(refusal("precondition_failed"))

    async def main() -> None:
        async with AsyncClient(server.url, timeout=20) as client:
            acquisition = asyncio.create_task(client.lock("a").acquire())
            for _ in ("get", "put"):
                await asyncio.to_thread(server.arrivals.get, timeout=WAIT_MAX)
            acquisition.cancel()
            await asyncio.wait([acquisition])

    server.reply = reply
    asyncio.run(main())
    assert [batch.ops[0]["op"] for batch in server.batches] == ["get", "put", "delete", "delete"]


def test_poll_takes_all_events_that_have_arrived(server: Server) -> None:
    async def main() -> int:
        async with AsyncClient(server.url) as client, client.watch(prefix="") as watch:
            count = 0
            await asyncio.to_thread(server.has_sent_lines.wait, WAIT_MAX)
            while await watch.poll():
                count += 1
            return count

    put = {"type": "put", "value": "x" * 200, "version": 1, "token": "t"}
    server.others = [(200, [put | {"key": str(number)} for number in range(100)])]
    assert asyncio.run(main()) == 100


def test_a_copy_reports_the_differences_after_a_reset(server: Server) -> None:
    def put(key: str, version: int) -> dict[str, object]:
        return {"type": "put", "key": key, "value": "", "version": version, "token": "state"}

    async def main() -> object:
        changes: asyncio.Queue[tuple[bytes, int | None]] = asyncio.Queue()

        async def record(key: bytes, item: Item | None) -> None:
            await changes.put((key, item.version if item else None))

        async with AsyncClient(server.url) as client, asyncio.timeout(WAIT_MAX):
            copy = await client.local_copy("", on_change=record).open()
            seen = [await changes.get(), await changes.get()]
        return seen, copy.error and copy.error.code

    current, gone = {"type": "current", "token": "t"}, {"type": "end", "code": "history_gone"}
    server.others = [
        (200, [put("a", 1), put("b", 1), put("c", 1), current, gone | {"token": "state"}]),
        (200, [put("a", 1), put("c", 2), current]),
    ]
    assert asyncio.run(main()) == ([(b"b", None), (b"c", 2)], "cancelled")


def test_a_copy_that_its_client_has_frozen_refuses_reads(server: Server, client: Client) -> None:
    server.others = [(200, [{"type": "current", "token": "t"}])]
    copy = client.local_copy("").open()
    client.close()
    for read in (copy.items, lambda: copy.get("a")):
        with pytest.raises(ClosedError, match="close the copy"):
            read()
    copy.close()
    assert copy.items() == []


def test_a_kept_key_reports_a_failed_renewal(server: Server) -> None:
    server.script(results(STORED), (503, refusal("unavailable")))
    with Client(server.url, timeout=0.2) as client:
        kept = client.keep_alive("a", "", ttl=1).open()
        while kept.error is None:
            server.arrivals.get(timeout=WAIT_MAX)
        assert isinstance(kept.error, TransientError)


def test_gevent_is_refused_by_name(server: Server) -> None:
    program = """
        import sys, types
        sys.modules["gevent.monkey"] = types.SimpleNamespace(is_module_patched=lambda _: True)
        try:
            ringfort.Client(url).get("a")
        except ringfort.InvalidArgumentError as error:
            print(error, threading.active_count())
    """
    assert re.search("gevent has patched .* 1$", run_program(server, program))


def test_put_many_refuses_a_flat_list(client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match="pair"):
        client.put_many(["k1", "v1"])  # type: ignore[list-item]


def test_a_client_says_why_it_cannot_be_pickled(client: Client) -> None:
    with pytest.raises(TypeError, match="in each process"):
        pickle.dumps(client)
