# Generated from examples/recipes.py by `task generate`.
"""The recipes of the manual. They need an empty cluster, which `RINGFORT_URL` names."""

from datetime import timedelta

from ringfort import (
    Append,
    Client,
    Delivery,
    Item,
    KeyNotFoundError,
    PreconditionFailedError,
    Put,
    Transaction,
)


def session(client: Client) -> str:
    key, life = "session/7f3a", timedelta(minutes=30)
    client.put_json(key, {"user": "ada"}, ttl=life)
    # Each visit extends it.
    client.expire(key, life)
    if item := client.get(key):
        # The condition keeps this write from undoing another update.
        update = item.json() | {"theme": "dark"}
        client.put_json(key, update, keep_ttl=True, if_unchanged=item)
    item = client.get(key)
    state = item.json() if item else {}

    client.delete(key)
    try:
        client.expire(key, life)
        fate = "it goes on"
    except KeyNotFoundError:
        fate = "it has ended"
    return f"{state['user']} has the theme {state['theme']}, then {fate}"


def counter(client: Client) -> str:
    # The client's own retries count once anyway. The key covers those of your program.
    client.increment("visits", idempotency_key="visit-7f3a")
    visits = client.increment("visits", idempotency_key="visit-7f3a")
    return f"{visits} after a repeated increment"


def rate_limiter(client: Client) -> str:
    def is_allowed(user: str) -> bool:
        """Allows two calls a minute. The first one opens the window."""
        try:
            client.increment(f"limit/{user}", max=2, ttl=60)
        except PreconditionFailedError:
            return False
        return True

    return ", ".join(["allowed" if is_allowed("ada") else "refused" for _ in range(3)])


def service_registry(client: Client) -> str:
    # The entry is renewed while the block runs. If the instance dies, it expires within 30 s.
    with client.keep_alive("services/api/1", "10.0.0.7:8080", ttl=30):
        return ", ".join([item.text() for item in client.scan("services/api/")])


def feature_flags(client: Client) -> str:
    with client.local_copy("flags/") as flags:

        def flag(name: str) -> str:
            """Sends no request."""
            item = flags.get(f"flags/{name}")
            return item.text() if item else "off"

        before = flag("dark")
        client.put("flags/dark", "on")
        flags.wait_changed()
        return f"dark is {before}, then {flag('dark')}"


def cache(client: Client) -> str:
    """A cache with one user at a time, so that no event is handled during a get."""
    cached: dict[bytes, Item | None] = {}
    client.put("prices/pear", "1")
    with client.watch(prefix="prices/", keys_only=True) as changes:

        def invalidate(wait: float = 0) -> None:
            while event := changes.poll(wait):
                if event.type == "reset":
                    cached.clear()
                elif event.type in ("put", "delete", "expire"):
                    cached.pop(event.key, None)
                    wait = 0

        def read(key: bytes) -> str:
            invalidate()
            source = "hit" if key in cached else "miss"
            if key not in cached:
                cached[key] = client.get(key)
            item = cached[key]
            return f"{source} {item.text() if item else None}"

        reads = [read(b"prices/pear"), read(b"prices/pear")]
        client.put("prices/pear", "2")
        # The event follows a moment after the write.
        invalidate(wait=10)
        return ", ".join([*reads, read(b"prices/pear")])


def job_queue(client: Client) -> str:
    jobs, done, failures = client.stream("jobs"), [], []
    # The stream removes finished jobs. A job that fails five times is dead, and stays for you.
    jobs.set_retention("unacknowledged")
    jobs.configure_group("workers", max_deliveries=5, backoff=0.1)
    jobs.append("resize 17")

    def work(job: Delivery) -> None:
        if job.deliveries == 1:
            raise OSError("the disk is busy")
        done.append(f"{job.text()} is done in delivery {job.deliveries}")
        jobs.stop_consuming()

    # A job that fails comes again after the backoff.
    jobs.consume("workers", work, on_error=lambda _, error: failures.append(error))
    return done[0]


def outbox(client: Client) -> str:
    # The change and its message both happen, or neither.
    client.txn(
        [
            Put("order/17", "paid", if_exists=False),
            Append("outbox", "order 17 is paid"),
        ]
    )
    messages = client.stream("outbox").read()
    return messages.items[0].text()


def transfer(client: Client) -> str:
    accounts = ["account/1", "account/2"]
    client.txn([Put("account/1", "100"), Put("account/2", "0")])

    def balances(txn: Transaction) -> list[int]:
        return [int(value or 0) for value in txn.get_many(accounts)]

    def move_30(txn: Transaction) -> None:
        source, target = balances(txn)
        if source < 30:
            raise ValueError("the balance is too low")
        txn.put("account/1", str(source - 30))
        txn.put("account/2", str(target + 30))

    client.transact(move_30)
    source, target = client.transact(balances)
    return f"{source} and {target}"


def lock(client: Client) -> str:
    with client.lock("locks/report") as held:
        # The check refuses this write if another holder has taken over.
        client.txn([Put("report", "done")], checks=[held.check])
    report = client.get("report")
    return f"the report is {report.text() if report else 'missing'}"


def leader_election(client: Client) -> str:
    leaders = []
    for address in ("host-a:8080", "host-b:8080"):
        # A service does its work in this block, for as long as its lock is not lost.
        with client.elect("scheduler/leader", address):
            leaders.append(client.leader("scheduler/leader") or b"none")
    return b", then ".join(leaders).decode()


def main() -> None:
    with Client() as client:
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
            print(f"{recipe.__name__.replace('_', ' ')}: {recipe(client)}")


if __name__ == "__main__":
    main()
