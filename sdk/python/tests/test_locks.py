"""The clock of a lock, and its cancellation."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack

import pytest

from ringfort import AsyncClient, Client, LockLostError, LockRefusedError, TransientError
from tests.server import ABSENT, STORED, WAIT_MAX, Batch, Reply, Server, nodes, results


def test_the_time_counts_from_before_the_put(
    server: Server, client: Client, suspend: Callable[[float], None]
) -> None:
    def reply(batch: Batch) -> Reply:
        if batch.ops[0]["op"] == "put":
            suspend(250)
        return results(ABSENT if batch.ops[0]["op"] == "get" else STORED | {"deleted": True})

    server.reply = reply
    with client.lock("a", ttl=1000) as lock:
        assert 600 < lock.remaining.total_seconds() <= 650
    assert (lock.lost, lock.remaining.total_seconds()) == (False, 0)


def test_a_late_renewal_does_not_revive_a_lock(
    server: Server, client: Client, suspend: Callable[[float], None]
) -> None:
    def renew_late(_: Batch) -> Reply:
        suspend(40)
        return results(STORED)

    server.script(results(ABSENT), results(STORED))
    block = ExitStack()
    lock = block.enter_context(client.lock("a", ttl=100))
    server.reply = renew_late
    suspend(60)
    assert "not renewed" in str(lock.wait_lost(WAIT_MAX))
    assert lock.lost
    with pytest.raises(LockLostError):
        block.close()
    assert [batch.ops[0]["op"] for batch in server.batches] == ["get", "put", "put"]


def test_a_lock_is_given_up_when_a_node_begins_to_evict(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringfort._engine.locks.keeper._EVICTION_INTERVAL", 0)
    server.others = [nodes(evicts=False), nodes(evicts=True)]
    server.script(results(ABSENT), results(STORED))
    with pytest.raises(LockLostError, match="evicts"), client.lock("a", ttl=1.5) as lock:
        assert lock.wait_lost(WAIT_MAX)
    with pytest.raises(LockRefusedError), client.lock("a"):
        pass


def test_a_cancelled_acquisition_deletes_its_own_value(server: Server) -> None:
    server.reply = lambda batch: (
        results(ABSENT) if batch.ops[0]["op"] == "get" else server.store_after_gate(batch)
    )

    async def arrival() -> Batch:
        return await asyncio.to_thread(server.arrivals.get, timeout=WAIT_MAX)

    async def main() -> None:
        async with AsyncClient(server.url, timeout=20) as client:
            acquisition = asyncio.create_task(client.elect("a", "v").__aenter__())
            _, put = await arrival(), await arrival()
            acquisition.cancel()
            with pytest.raises(asyncio.CancelledError):
                await acquisition
            own = {"key_b64": put.ops[0]["key_b64"], "if_value_b64": put.ops[0]["value_b64"]}
            assert (await arrival()).ops == [{"op": "delete"} | own]

    asyncio.run(main())


def test_a_cancelled_block_does_not_wait_for_a_silent_server(server: Server) -> None:
    server.script(results(ABSENT), results(STORED))

    async def main() -> None:
        async with AsyncClient(server.url, timeout=20) as client:
            with pytest.raises(asyncio.CancelledError) as raised:
                async with client.lock("a", ttl=1000):
                    server.reply = server.store_after_gate
                    raise asyncio.CancelledError
            assert "in the background" in raised.value.__notes__[0]
            server.gate.set()

    asyncio.run(main())


def test_a_release_in_an_outage_ends_after_the_timeout(server: Server) -> None:
    server.script(results(ABSENT), results(STORED))
    with Client(server.url, timeout=2) as client:
        lock = client.lock("a", ttl=1000).acquire()
        server.reply = server.store_after_gate
        with pytest.raises(TransientError):
            lock.release()
    kinds = [batch.ops[0]["op"] for batch in server.batches[2:]]
    assert kinds == sorted(kinds), "a delete has followed the read"
