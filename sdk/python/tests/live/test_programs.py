"""Forks, the garbage collector, and the server for tests."""

import asyncio
import gc
import os
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from ringfort import (
    NO_LIMIT,
    AsyncClient,
    BatchError,
    Check,
    Client,
    ConflictError,
    Delivery,
    HistoryGoneError,
    Increment,
    InvalidArgumentError,
    KeyNotFoundError,
    LockHeldError,
    PreconditionFailedError,
    Put,
    Transaction,
    TransientError,
)
from ringfort.testing import Server, ServerError

WAIT_MAX = 20


def wait_until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_MAX
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def run(program: str) -> str:
    command = [sys.executable, "-c", "import asyncio, os, ringfort\n" + textwrap.dedent(program)]
    return subprocess.check_output(command, text=True, timeout=WAIT_MAX)


@pytest.mark.usefixtures("ringfort_server")
def test_a_local_copy_goes_on_after_a_fork() -> None:
    program = """
        client = ringfort.Client()
        client.put("flag", "at the fork")
        with client.local_copy("") as flags:
            if os.fork():
                os.wait()
                flags.wait_changed(10)
            else:
                client.put("flag", "first")
                print(flags.get("flag").text())
                client.put("flag", "second")
            while flags.get("flag").text() != "second":
                flags.wait_changed(10)
            print(flags.error, flush=True)
    """
    assert run(program) == "first\nNone\nNone\n"


@pytest.mark.usefixtures("ringfort_server")
def test_a_local_copy_for_asyncio_refuses_reads_after_a_fork() -> None:
    program = """
        flags = asyncio.new_event_loop().run_until_complete(
            ringfort.AsyncClient().local_copy("").open()
        )
        if os.fork():
            os.wait()
        else:
            try:
                flags.get("flag")
            except ringfort.ClosedError:
                print("refused", flush=True)
        os._exit(0)
    """
    assert run(program) == "refused\n"


def test_the_garbage_collector_ends_nothing_that_the_program_holds(ringfort_client: Client) -> None:
    lock = ExitStack().enter_context(ringfort_client.lock("lock"))
    copy = ExitStack().enter_context(ringfort_client.local_copy("flags/"))
    gc.collect()
    with pytest.raises(LockHeldError):
        ringfort_client.lock("lock", wait=0).acquire()
    ringfort_client.put("flags/a", "")
    assert copy.wait_changed(WAIT_MAX)
    lock.release()
    assert ringfort_client.get("lock") is None


def test_a_lock_decorates_a_function(ringfort_client: Client) -> None:
    @ringfort_client.lock("lock", wait=0)
    def is_locked() -> bool:
        return ringfort_client.get("lock") is not None

    assert [is_locked(), is_locked(), ringfort_client.get("lock")] == [True, True, None]


@pytest.mark.usefixtures("ringfort_server")
def test_a_cancelled_release_goes_on() -> None:
    async def main() -> None:
        async with AsyncClient() as client:
            lock = await client.lock("lock").acquire()
            release = asyncio.create_task(lock.release())
            asyncio.get_running_loop().call_soon(release.cancel)
            await asyncio.wait([release])
            assert release.cancelled()

    asyncio.run(main())
    with Client() as client:
        assert client.get("lock") is None


def test_keep_ttl_counts_the_earlier_writes_of_its_transaction(ringfort_client: Client) -> None:
    def write(txn: Transaction) -> None:
        txn.put("new", "", ttl=600)
        txn.delete("deleted")
        for key in ("old", "new", "deleted"):
            txn.put(key, "changed", keep_ttl=True)

    ringfort_client.put_many({"old": "", "deleted": ""}, ttl=600)
    ringfort_client.transact(write)
    items = ringfort_client.get_many(["old", "new", "deleted"])
    assert [item and item.ttl is not None for item in items] == [True, True, False]


def test_keep_ttl_alone_creates_no_key(ringfort_client: Client) -> None:
    with pytest.raises(KeyNotFoundError):
        ringfort_client.put("a", "", keep_ttl=True)
    with pytest.raises(KeyNotFoundError):
        ringfort_client.transact(lambda txn: txn.put("a", "", keep_ttl=True))
    assert ringfort_client.update("a", lambda _: "new") == b"new"
    ringfort_client.transact(lambda txn: txn.put("b", txn.get("b") or "", keep_ttl=True))
    assert ringfort_client.count() == 2


def test_a_batch_raises_a_refused_operation(ringfort_client: Client) -> None:
    ringfort_client.put("text", "no number")
    with pytest.raises(BatchError) as raised:
        ringfort_client.batch([Increment("number"), Increment("text")])
    error = raised.value
    assert (error.key, error.outcome, error.results[0]) == (b"text", "unknown", 1)


def test_a_group_keeps_the_settings_that_are_left_out(ringfort_client: Client) -> None:
    jobs = ringfort_client.stream("jobs")
    steps = [
        jobs.configure_group("g", max_deliveries=3, jitter=True),
        jobs.configure_group("g", backoff=5),
        jobs.configure_group("g", max_deliveries=NO_LIMIT, backoff=0, jitter=False),
    ]
    assert [(it.created, it.max_deliveries, it.backoff_ms, it.jitter) for it in steps] == [
        (True, 3, 0, True),
        (False, 3, 5000, True),
        (False, None, 0, False),
    ]


@pytest.mark.parametrize("concurrency", [1, 2])
def test_a_consumer_ends_with_its_group(ringfort_client: Client, concurrency: int) -> None:
    jobs = ringfort_client.stream("jobs")
    jobs.append("")
    deleted: list[int] = []

    def work(job: Delivery) -> None:
        assert not deleted, "the group was created again"
        deleted.append(job.id)
        jobs.delete_group("g")

    with pytest.raises(ConflictError) as raised:
        jobs.consume("g", work, concurrency=concurrency)
    info = jobs.info()
    assert (raised.value.cause_name, info and info.groups) == ("group_deleted", [])


def test_a_reader_notices_a_new_stream(ringfort_client: Client) -> None:
    writer = ringfort_client.stream("events")
    writer.append("old")
    last = ringfort_client.stream("events").read().items[-1].id
    writer.delete()
    for value in ("first", "second"):
        writer.append(value)
    with pytest.raises(HistoryGoneError, match="from 0"):
        ringfort_client.stream("events").read(last)
    assert len(ringfort_client.stream("events").read().items) == 2


def test_get_many_splits_an_answer_that_is_too_large() -> None:
    limits = {"limits.max_request_bytes": "1MiB", "limits.max_value_bytes": "1MiB"}
    values = {f"{{a}}{number}": bytes(300_000) for number in range(8)}
    with Server(settings=limits) as server, Client(server.url, timeout=WAIT_MAX) as client:
        client.put_many(values)
        assert [item and item.value for item in client.get_many(values)] == [*values.values()]


def test_a_prefix_covers_ranges_stale_gets_and_checks(ringfort_client: Client) -> None:
    ringfort_client.put_many(dict.fromkeys(["a", "p/", "p/a", "p/b", "p/c", "q"], ""))
    with Client(prefix="p/") as client, client.lock("lock") as lock:
        assert [item.key for item in client.scan(start="b", end="l")] == [b"b", b"c"]
        assert [item.key for item in client.scan(end="b")] == [b"a"]
        assert client.count() == len(list(client.scan())) == 4
        assert client.get("q", stale=True) is None
        with pytest.raises(PreconditionFailedError) as raised:
            client.txn([Put("d", "")], checks=[lock.check, Check("q", if_exists=True)])
        assert raised.value.key == b"q"
        assert client.delete_prefix("a") == 1
    assert ringfort_client.get("a")


def test_pages_are_full_and_stay_within_their_prefix(ringfort_client: Client) -> None:
    ringfort_client.put_many({key: bytes(2 << 20) for key in ("a", "p1", "p2", "p3", "p4", "z")})
    first = ringfort_client.scan_page("p", limit=3, timeout=WAIT_MAX)
    second = ringfort_client.scan_page("p", limit=1, cursor=first.next_cursor)
    assert [item.key for item in first.items + second.items] == [b"p1", b"p2", b"p3", b"p4"]
    assert second.next_cursor is None
    foreign = ringfort_client.scan_page("z", limit=1, cursor=first.next_cursor)
    assert [item.key for item in foreign.items] == [b"z"]
    assert not ringfort_client.scan_page("a", cursor=first.next_cursor).items
    for cursor in ("?", "=", "\n"):
        with pytest.raises(InvalidArgumentError):
            ringfort_client.scan_page(cursor=cursor)


def test_a_kept_key_returns_but_leaves_the_key_of_its_successor(ringfort_client: Client) -> None:
    with ringfort_client.keep_alive("service", "old", ttl=3) as kept:
        ringfort_client.delete("service")
        wait_until(lambda: ringfort_client.get("service"))
        version = ringfort_client.put("service", "new")
        wait_until(lambda: isinstance(kept.error, PreconditionFailedError))
    item = ringfort_client.get("service")
    assert item and item.version == version


@pytest.mark.usefixtures("ringfort_server")
@pytest.mark.parametrize("first_use", ["client.ping()", "flags.items()"])
def test_a_callback_goes_on_after_a_fork(first_use: str) -> None:
    program = f"""
        import logging, queue, sys
        logging.basicConfig(stream=sys.stdout, format="%(message).22s")
        client, changes = ringfort.Client(), queue.Queue()
        flags = client.local_copy("", on_change=lambda key, _: changes.put(key)).open()
        if os.fork():
            os.wait()
        else:
            {first_use}
            client.put("flag", "")
            print(changes.get(timeout=10), flush=True)
    """
    assert sorted(run(program).splitlines()) == ["The process has forked", "b'flag'"]


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_the_fixture_refuses_an_earlier_client(
    kind: Callable[[], object], request: pytest.FixtureRequest
) -> None:
    client = kind()
    with pytest.raises(pytest.fail.Exception, match="created before the fixture"):
        request.getfixturevalue("ringfort_server")
    del client


def test_a_server_ends_with_a_killed_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    program = """
        import ringfort.testing
        print(ringfort.testing.Server().url, flush=True)
        os._exit(0)
    """
    url = run(program)
    wait_until(lambda: not os.listdir(tmp_path))
    with Client(url) as client, pytest.raises(TransientError):
        client.ping(timeout=0.2)


def test_a_server_cleans_up_and_explains_a_failed_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with Server() as server, Client(server.url) as client:
        client.ping()
        server.close()
        with pytest.raises(TransientError):
            client.ping(timeout=0.2)
    with pytest.raises(ServerError, match="no_such"):
        Server(settings={"storage.no_such": "1"})
    with pytest.raises(ServerError, match="RINGFORT_BINARY"):
        Server(tmp_path / "missing")
    assert not os.listdir(tmp_path)
