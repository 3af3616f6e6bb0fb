"""The driver's commands. Each method `do_NAME` handles one."""

import asyncio
import time
from base64 import b64decode
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from contextvars import ContextVar
from typing import Any

import httpx2

from conformance import messages
from conformance.messages import Json, effect, emit, fields, operation, select
from conformance.on_asyncio import Hold, Interrupter, cancel_after, join, lines, pause, spawn
from ringfort import (
    DELETE,
    NO_LIMIT,
    AsyncClient,
    AsyncLock,
    AsyncTransaction,
    CallReport,
    Check,
    ClosedError,
    ConsumerStuckError,
    ConsumerWarning,
    Delivery,
    InvalidArgumentError,
    Item,
    RingfortError,
)
from ringfort.testing import Server

_trace: ContextVar[Json] = ContextVar("trace")


class RefusedByFunctionError(Exception):
    """The failure of a function that the SDK calls."""


class Panic(BaseException):
    """A failure that `except Exception` does not catch."""


class Consumer:
    """A consumer whose handlers do what the suite says."""

    def __init__(self, client: AsyncClient, command: Json) -> None:
        self._command = command
        self._stream = client.stream(command["stream"])
        self._holds: dict[int, Hold] = {}
        self._interrupter = Interrupter()

    async def run(self) -> None:
        keywords = select(self._command, "group", "lease", "concurrency", "timeout")
        if not self._command.get("no_on_error"):
            keywords["on_error"] = lambda *_: pause()
        try:
            with self._interrupter.block():
                await self._stream.consume(handler=self._handle, on_warning=self._warn, **keywords)
        except (Exception, Panic) as error:
            stuck = {"is_stuck": True} if isinstance(error, ConsumerStuckError) else {}
            emit(self._command, {"type": "error", "error": messages.error(error), **stuck})

    def finish(self, command: Json) -> None:
        if hold := self._holds.pop(command["message"], None):
            hold.finish(command.get("how", "fail" if command.get("fails") else "succeed"))

    async def stop(self) -> None:
        # A stop that precedes `consume` takes effect, but is an error beside another consumer.
        with suppress(ClosedError, InvalidArgumentError):
            await self._stream.stop_consuming()

    def interrupt(self) -> None:
        self._interrupter.interrupt()

    async def _handle(self, job: Delivery) -> None:
        command, hold = self._command, Hold(job, self._interrupter)
        if command.get("by_value"):
            if job.value in (b"hang", b"slow"):
                await hold.wait(0.2 if job.value == b"slow" else None)
            _act(job, job.text() if job.value in (b"fail", b"panic") else "succeed")
            emit(command, {"type": "done", "id": job.id})
            return
        self._holds[job.id] = hold
        emit(command, {"type": "delivery", **fields(job, "id", "value", "deliveries")})
        if command.get("fail_first") and job.deliveries == 1:
            _act(job, "fail")
        if command.get("is_held"):
            _act(job, await (hold.wait_deafly() if command.get("is_deaf") else hold.wait(None)))

    async def _warn(self, warning: ConsumerWarning) -> None:
        await pause()
        about = fields(warning.delivery, "id") if warning.delivery else {}
        total = fields(warning, "missed") if warning.kind == "missed" else {}
        hold = None
        if (
            warning.delivery
            and warning.kind == "ack_refused"
            and self._command.get("is_warning_held")
        ):
            hold = self._holds[0] = Hold(warning.delivery, self._interrupter)
        emit(self._command, {"type": "warning", "kind": warning.kind, **about, **total})
        if hold:
            await hold.wait(None)
            raise RefusedByFunctionError("the function for warnings fails")


class Driver:
    def __init__(self) -> None:
        self._clients: dict[str, AsyncClient] = {}
        self._handles: dict[str, tuple[Any, AsyncExitStack]] = {}

    async def run(self) -> None:
        async for line in lines():
            spawn(self._answer, messages.parse(line))
        for client in self._clients.values():
            await client.close()

    async def _answer(self, command: Json) -> None:
        _trace.set(select(command, "traceparent"))
        try:
            client = self._clients.get(command.get("client", ""))
            answer = {"ok": await getattr(self, "do_" + command["do"])(client, command)}
        except Exception as error:
            answer = {"error": messages.error(error, command.get("ops", ()))}
        messages.write({"id": command["id"], **answer})

    async def _open(self, command: Json, manager: Any) -> tuple[Any, AsyncExitStack]:
        stack = AsyncExitStack()
        self._handles[command["handle"]] = await stack.enter_async_context(manager), stack
        return self._handles[command["handle"]]

    async def do_connect(self, _: None, command: Json) -> None:
        async def report(call: CallReport) -> None:
            await pause()
            outcome = {
                "latency_ms": messages.milliseconds(call.latency),
                "code": call.error and call.error.code,
            }
            emit(command, {"type": "call", **fields(call, "operation", "attempts"), **outcome})

        self._clients[command["client"]] = AsyncClient(
            command.get("url"),
            trace_context=lambda: _trace.get({}),
            on_call=report if "handle" in command else None,
            **select(command, "prefix"),
        )

    async def do_ping(self, client: AsyncClient, _: Json) -> None:
        await client.ping()

    async def do_test_server(self, _: object, command: Json) -> Json:
        stack = AsyncExitStack()
        server = stack.enter_context(Server(command["binary"]))
        self._handles[command["handle"]] = server, stack
        return fields(server, "url")

    async def do_close(self, client: AsyncClient, _: Json) -> None:
        await client.close()

    async def do_call(self, client: AsyncClient, command: Json) -> Json | None:
        op = command["op"]
        keywords = messages.keywords(op) | select(command, "idempotency_key", "stale")
        if op["op"] == "append":
            return effect(op, await client.stream(op["key"]).append(**keywords))
        return effect(op, await getattr(client, op["op"])(op["key"], **keywords))

    async def do_get_many(self, client: AsyncClient, command: Json) -> list[Json | None]:
        items = await client.get_many(item["key"] for item in command["items"])
        return [effect({"op": "get"}, item) for item in items]

    async def do_put_many(self, client: AsyncClient, command: Json) -> None:
        pairs = [(item["key"], item["value"]) for item in command["items"]]
        await client.put_many(pairs, **select(command, "ttl"))

    async def do_put_json(self, client: AsyncClient, command: Json) -> Json:
        return {"version": await client.put_json(command["key"], command["json"])}

    async def do_put_unchanged(self, client: AsyncClient, command: Json) -> Json:
        item = await client.get(command["key"])
        if "between" in command:
            await self.do_call(client, {"op": command["between"]})
        return {"version": await client.put(command["key"], command["value"], if_unchanged=item)}

    async def do_keep_alive(self, client: AsyncClient, command: Json) -> None:
        await self._open(command, client.keep_alive(**select(command, "key", "value", "ttl")))

    async def do_batch(self, client: AsyncClient, command: Json) -> list[Json | None]:
        results = await client.batch(map(operation, command["ops"]), **select(command, "atomic"))
        return list(map(effect, command["ops"], results))

    async def do_txn(self, client: AsyncClient, command: Json) -> list[Json | None]:
        checks = [Check(**check) for check in command.get("checks", [])]
        results = await client.txn(map(operation, command["ops"]), checks=checks)
        return list(map(effect, command["ops"], results))

    async def do_scan(self, client: AsyncClient, command: Json) -> list[Json]:
        keywords = select(command, "prefix", "start", "end", "reverse", "keys_only", "page_size")
        return [fields(item, "key", "value", "version") async for item in client.scan(**keywords)]

    async def do_scan_page(self, client: AsyncClient, command: Json) -> Json:
        page = await client.scan_page(**select(command, "prefix", "limit", "cursor", "reverse"))
        items = [fields(item, "key", "value", "version") for item in page.items]
        return {"items": items, "cursor": page.next_cursor}

    async def do_count(self, client: AsyncClient, command: Json) -> int:
        return await client.count(command["prefix"])

    async def do_delete_prefix(self, client: AsyncClient, command: Json) -> int:
        return await client.delete_prefix(command["prefix"])

    async def do_update(self, client: AsyncClient, command: Json) -> bytes | None:
        def change(value: bytes | None) -> Any:
            if command.get("returns_nothing"):
                return None
            return (value or b"") + command["suffix"] if "suffix" in command else DELETE

        return await client.update(command["key"], change)

    async def do_transfer(self, client: AsyncClient, command: Json) -> bool:
        keys, amount = [b64decode(command[name]) for name in ("from", "to")], int(command["amount"])

        async def transfer(txn: AsyncTransaction) -> None:
            source, target = [int(await txn.get(key) or 0) for key in keys]
            if source < amount:
                raise RefusedByFunctionError
            txn.put(keys[0], str(source - amount), **select(command, "keep_ttl"))
            txn.put(keys[1], str(target + amount), **select(command, "keep_ttl"))

        try:
            await client.transact(transfer)
        except RefusedByFunctionError:
            return False
        return True

    async def do_watch(self, client: AsyncClient, command: Json) -> None:
        after = command.get("from")
        if "channel" in command or "channel_prefix" in command:
            prefix = command.get("channel_prefix")
            manager = client.subscribe(command.get("channel"), prefix=prefix, after=after)
        else:
            start: Json = {"with_state": True} if after == "state" else {"after": after}
            manager = client.watch(**select(command, "key", "prefix", "keys_only"), **start)
        watch, stack = await self._open(command, manager)

        async def follow() -> None:
            async for event in watch:
                change = ("key", "value", "version") if event.key else ()
                emit(command, fields(event, "type", "token", *change))

        _follow(command, stack, follow, watch.close)

    async def do_copy(self, client: AsyncClient, command: Json) -> None:
        async def report(key: bytes, item: Item | None) -> None:
            await pause()
            emit(command, {"type": "change", "key": key, "value": item and item.value})

        on_change = report if command.get("on_change") else None
        await self._open(command, client.local_copy(command["prefix"], on_change=on_change))

    async def do_copied(self, _: object, command: Json) -> list[Json]:
        copy = self._handles[command["handle"]][0]
        return [fields(item, "key", "value") for item in copy.items()]

    async def do_read(self, client: AsyncClient, command: Json) -> list[Json]:
        stream = client.stream(command["stream"])
        page = await stream.read(**select(command, "after", "limit", "wait", "generation"))
        return [fields(message, "id", "value") for message in page.items]

    async def do_streams(self, client: AsyncClient, _: Json) -> list[Json]:
        return [{"key": name} async for name, _ in client.streams()]

    async def do_info(self, client: AsyncClient, command: Json) -> Json | None:
        return messages.stream_info(await client.stream(command["stream"]).info())

    async def do_set_retention(self, client: AsyncClient, command: Json) -> None:
        await client.stream(command["stream"]).set_retention(command["retain"])

    async def do_trim(self, client: AsyncClient, command: Json) -> int:
        return await client.stream(command["stream"]).trim(**select(command, "before", "keep"))

    async def do_configure_group(self, client: AsyncClient, command: Json) -> Json:
        keywords = select(command, "group", "start", "max_deliveries", "backoff", "jitter")
        if keywords.get("max_deliveries") == "none":
            keywords["max_deliveries"] = NO_LIMIT
        settings = await client.stream(command["stream"]).configure_group(**keywords)
        return fields(settings, "created", "max_deliveries", "backoff_ms", "jitter")

    async def do_claim(self, client: AsyncClient, command: Json) -> list[Json]:
        keywords = select(command, "group", "limit", "lease")
        claim = await client.stream(command["stream"]).claim(**keywords)
        return [fields(it, "id", "value", "deliveries", "receipt") for it in claim.items]

    async def do_ack(self, client: AsyncClient, command: Json) -> Any:
        call = getattr(client.stream(command["stream"]), command["do"])
        deliveries = [Delivery(id=0, receipt=it, deliveries=0) for it in command["receipts"]]
        return await call(
            command["group"], deliveries, **select(command, "lease", "delay", "error")
        )

    do_extend = do_release = do_ack

    async def do_pending(self, client: AsyncClient, command: Json) -> list[Json]:
        call = getattr(client.stream(command["stream"]), command["do"])
        return [messages.unfinished(it, command) async for it in call(command["group"])]

    do_dead = do_waiting = do_delayed = do_backlog = do_pending

    async def do_retry(self, client: AsyncClient, command: Json) -> Any:
        call = getattr(client.stream(command["stream"]), command["do"])
        return await call(command["group"], command["ids"])

    do_discard = do_retry

    async def do_retry_all(self, client: AsyncClient, command: Json) -> Any:
        return await getattr(client.stream(command["stream"]), command["do"])(command["group"])

    do_discard_all = do_retry_all

    async def do_consume(self, client: AsyncClient, command: Json) -> None:
        consumer, stack = Consumer(client, command), AsyncExitStack()
        self._handles[command["handle"]] = consumer, stack
        _follow(command, stack, consumer.run, consumer.stop)

    async def do_finish(self, _: object, command: Json) -> None:
        if handle := self._handles.get(command["handle"]):
            handle[0].finish(command)

    async def do_lock(self, client: AsyncClient, command: Json) -> Json:
        keywords = select(command, "key", "value", "ttl", "wait")
        manager = client.elect(**keywords) if "value" in command else client.lock(**keywords)
        lock, stack = await cancel_after(command.get("cancel"), manager.acquire), AsyncExitStack()
        self._handles[command["handle"]] = lock, stack

        async def report_loss() -> None:
            if await lock.wait_lost():
                emit(command, {"type": "lost"})

        spawn(report_loss)
        return fields(lock, "fencing_number")

    async def do_fenced_put(self, client: AsyncClient, command: Json) -> None:
        put = operation({"op": "put", **select(command, "key", "value")})
        await client.txn([put], checks=[self._handles[command["handle"]][0].check])

    async def do_leader(self, client: AsyncClient, command: Json) -> bytes | None:
        return await client.leader(command["key"])

    async def do_stop(self, _: object, command: Json) -> None:
        handle, stack = self._handles[command["handle"]]
        if isinstance(handle, AsyncLock):
            await handle.release()
        if command.get("interrupt"):
            handle.interrupt()
        await stack.aclose()
        del self._handles[command["handle"]]

    async def do_puts(self, client: AsyncClient, command: Json) -> int:
        limits = httpx2.Limits(max_connections=None, max_keepalive_connections=None)
        async with httpx2.AsyncClient(limits=limits, timeout=30, trust_env=False) as plain:
            end, value = time.monotonic() + command["seconds"], b"x" * 100

            async def put(caller: int) -> int:
                count = 0
                while time.monotonic() < end:
                    key = f"bench/{caller}/{count % 1000}"
                    if url := command.get("plain"):
                        (await plain.put(f"{url}/v1/kv/{key}", content=value)).raise_for_status()
                    else:
                        await client.put(key, value)
                    count += 1
                return count

            callers = [spawn(put, caller) for caller in range(command["callers"])]
            return sum([await join(caller) for caller in callers])


def _act(job: Delivery, verdict: str) -> None:
    if verdict == "fail":
        raise RefusedByFunctionError(f"job {job.id} fails")
    if verdict == "panic":
        raise Panic(f"job {job.id} panics")
    if verdict == "cancel":
        raise asyncio.CancelledError


def _follow(
    command: Json,
    stack: AsyncExitStack,
    work: Callable[[], Awaitable[None]],
    end: Callable[[], Awaitable[None]],
) -> None:
    """Runs the work of a handle in the background. `stop` ends it, and waits for it."""

    async def run() -> None:
        try:
            await work()
        except RingfortError as error:
            emit(command, {"type": "error", "error": messages.error(error)})

    stack.push_async_callback(join, spawn(run))
    stack.push_async_callback(end)


if __name__ == "__main__":
    asyncio.run(Driver().run())
