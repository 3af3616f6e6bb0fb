"""The recipes of the manual. They need an empty cluster, which `RINGFORT_URL` names."""

import asyncio
from datetime import timedelta

from ringfort import (
    Append,
    AsyncClient,
    AsyncTransaction,
    Delivery,
    Item,
    KeyNotFoundError,
    PreconditionFailedError,
    Put,
)


async def session(client: AsyncClient) -> str:
    key, life = "session/7f3a", timedelta(minutes=30)
    await client.put_json(key, {"user": "ada"}, ttl=life)
    # Each visit extends it.
    await client.expire(key, life)
    if item := await client.get(key):
        # The condition keeps this write from undoing another update.
        update = item.json() | {"theme": "dark"}
        await client.put_json(key, update, keep_ttl=True, if_unchanged=item)
    item = await client.get(key)
    state = item.json() if item else {}

    await client.delete(key)
    try:
        await client.expire(key, life)
        fate = "it goes on"
    except KeyNotFoundError:
        fate = "it has ended"
    return f"{state['user']} has the theme {state['theme']}, then {fate}"


async def counter(client: AsyncClient) -> str:
    # The client's own retries count once anyway. The key covers those of your program.
    await client.increment("visits", idempotency_key="visit-7f3a")
    visits = await client.increment("visits", idempotency_key="visit-7f3a")
    return f"{visits} after a repeated increment"


async def rate_limiter(client: AsyncClient) -> str:
    async def is_allowed(user: str) -> bool:
        """Allows two calls a minute. The first one opens the window."""
        try:
            await client.increment(f"limit/{user}", max=2, ttl=60)
        except PreconditionFailedError:
            return False
        return True

    return ", ".join(["allowed" if await is_allowed("ada") else "refused" for _ in range(3)])


async def service_registry(client: AsyncClient) -> str:
    # The entry is renewed while the block runs. If the instance dies, it expires within 30 s.
    async with client.keep_alive("services/api/1", "10.0.0.7:8080", ttl=30):
        return ", ".join([item.text() async for item in client.scan("services/api/")])


async def feature_flags(client: AsyncClient) -> str:
    async with client.local_copy("flags/") as flags:

        def flag(name: str) -> str:
            """Sends no request."""
            item = flags.get(f"flags/{name}")
            return item.text() if item else "off"

        before = flag("dark")
        await client.put("flags/dark", "on")
        await flags.wait_changed()
        return f"dark is {before}, then {flag('dark')}"


async def cache(client: AsyncClient) -> str:
    """A cache with one user at a time, so that no event is handled during a get."""
    cached: dict[bytes, Item | None] = {}
    await client.put("prices/pear", "1")
    async with client.watch(prefix="prices/", keys_only=True) as changes:

        async def invalidate(wait: float = 0) -> None:
            while event := await changes.poll(wait):
                if event.type == "reset":
                    cached.clear()
                elif event.type in ("put", "delete", "expire"):
                    cached.pop(event.key, None)
                    wait = 0

        async def read(key: bytes) -> str:
            await invalidate()
            source = "hit" if key in cached else "miss"
            if key not in cached:
                cached[key] = await client.get(key)
            item = cached[key]
            return f"{source} {item.text() if item else None}"

        reads = [await read(b"prices/pear"), await read(b"prices/pear")]
        await client.put("prices/pear", "2")
        # The event follows a moment after the write.
        await invalidate(wait=10)
        return ", ".join([*reads, await read(b"prices/pear")])


async def job_queue(client: AsyncClient) -> str:
    jobs, done, failures = client.stream("jobs"), [], []
    # The stream removes finished jobs. A job that fails five times is dead, and stays for you.
    await jobs.set_retention("unacknowledged")
    await jobs.configure_group("workers", max_deliveries=5, backoff=0.1)
    await jobs.append("resize 17")

    async def work(job: Delivery) -> None:
        if job.deliveries == 1:
            raise OSError("the disk is busy")
        done.append(f"{job.text()} is done in delivery {job.deliveries}")
        await jobs.stop_consuming()

    # A job that fails comes again after the backoff.
    await jobs.consume("workers", work, on_error=lambda _, error: failures.append(error))
    return done[0]


async def outbox(client: AsyncClient) -> str:
    # The change and its message both happen, or neither.
    await client.txn(
        [
            Put("order/17", "paid", if_exists=False),
            Append("outbox", "order 17 is paid"),
        ]
    )
    messages = await client.stream("outbox").read()
    return messages.items[0].text()


async def transfer(client: AsyncClient) -> str:
    accounts = ["account/1", "account/2"]
    await client.txn([Put("account/1", "100"), Put("account/2", "0")])

    async def balances(txn: AsyncTransaction) -> list[int]:
        return [int(value or 0) for value in await txn.get_many(accounts)]

    async def move_30(txn: AsyncTransaction) -> None:
        source, target = await balances(txn)
        if source < 30:
            raise ValueError("the balance is too low")
        txn.put("account/1", str(source - 30))
        txn.put("account/2", str(target + 30))

    await client.transact(move_30)
    source, target = await client.transact(balances)
    return f"{source} and {target}"


async def lock(client: AsyncClient) -> str:
    async with client.lock("locks/report") as held:
        # The check refuses this write if another holder has taken over.
        await client.txn([Put("report", "done")], checks=[held.check])
    report = await client.get("report")
    return f"the report is {report.text() if report else 'missing'}"


async def leader_election(client: AsyncClient) -> str:
    leaders = []
    for address in ("host-a:8080", "host-b:8080"):
        # A service does its work in this block, for as long as its lock is not lost.
        async with client.elect("scheduler/leader", address):
            leaders.append(await client.leader("scheduler/leader") or b"none")
    return b", then ".join(leaders).decode()


async def main() -> None:
    async with AsyncClient() as client:
        for recipe in (
            session,
            counter,
            rate_limiter,
            service_registry,
            feature_flags,
            cache,
            job_queue,
            outbox,
            transfer,
            lock,
            leader_election,
        ):
            print(f"{recipe.__name__.replace('_', ' ')}: {await recipe(client)}")


if __name__ == "__main__":
    asyncio.run(main())
