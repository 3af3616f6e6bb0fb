# Generated from conformance/commands.py by `task generate`.
"""The driver's commands. Each method `do_NAME` handles one."""

import asyncio
import time
from base64 import b64decode
from collections.abc import Callable
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from typing import Any

import httpx2

from conformance import messages
from conformance.messages import Json, effect, emit, fields, operation, select
from conformance.on_threads import Hold, Interrupter, cancel_after, join, lines, pause, spawn
from ringfort import (
    DELETE,
    NO_LIMIT,
    CallReport,
    Check,
    Client,
    ClosedError,
    ConsumerStuckError,
    ConsumerWarning,
    Delivery,
    InvalidArgumentError,
    Item,
    Lock,
    RingfortError,
    Transaction,
)
from ringfort.testing import Server

_trace: ContextVar[Json] = ContextVar("trace")


class RefusedByFunctionError(Exception):
    """The failure of a function that the SDK calls."""


class Panic(BaseException):
    """A failure that `except Exception` does not catch."""


class Consumer:
    """A consumer whose handlers do what the suite says."""

    def __init__(self, client: Client, command: Json) -> None:
        self._command = command
        self._stream = client.stream(command["stream"])
        self._holds: dict[int, Hold] = {}
        self._interrupter = Interrupter()

    def run(self) -> None:
        keywords = select(self._command, "group", "lease", "concurrency", "timeout")
        if not self._command.get("no_on_error"):
            keywords["on_error"] = lambda *_: pause()
        try:
            with self._interrupter.block():
                self._stream.consume(handler=self._handle, on_warning=self._warn, **keywords)
        except (Exception, Panic) as error:
            stuck = {"is_stuck": True} if isinstance(error, ConsumerStuckError) else {}
            emit(self._command, {"type": "error", "error": messages.error(error), **stuck})

    def finish(self, command: Json) -> None:
        if hold := self._holds.pop(command["message"], None):
            hold.finish(command.get("how", "fail" if command.get("fails") else "succeed"))

    def stop(self) -> None:
        # A stop that precedes `consume` takes effect, but is an error beside another consumer.
        with suppress(ClosedError, InvalidArgumentError):
            self._stream.stop_consuming()

    def interrupt(self) -> None:
        self._interrupter.interrupt()

    def _handle(self, job: Delivery) -> None:
        command, hold = self._command, Hold(job, self._interrupter)
        if command.get("by_value"):
            if job.value in (b"hang", b"slow"):
                hold.wait(0.2 if job.value == b"slow" else None)
            _act(job, job.text() if job.value in (b"fail", b"panic") else "succeed")
            emit(command, {"type": "done", "id": job.id})
            return
        self._holds[job.id] = hold
        emit(command, {"type": "delivery", **fields(job, "id", "value", "deliveries")})
        if command.get("fail_first") and job.deliveries == 1:
            _act(job, "fail")
        if command.get("is_held"):
            _act(job, (hold.wait_deafly() if command.get("is_deaf") else hold.wait(None)))

    def _warn(self, warning: ConsumerWarning) -> None:
        pause()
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
            hold.wait(None)
            raise RefusedByFunctionError("the function for warnings fails")


class Driver:
    def __init__(self) -> None:
        self._clients: dict[str, Client] = {}
        self._handles: dict[str, tuple[Any, ExitStack]] = {}

    def run(self) -> None:
        for line in lines():
            spawn(self._answer, messages.parse(line))
        for client in self._clients.values():
            client.close()

    def _answer(self, command: Json) -> None:
        _trace.set(select(command, "traceparent"))
        try:
            client = self._clients.get(command.get("client", ""))
            answer = {"ok": getattr(self, "do_" + command["do"])(client, command)}
        except Exception as error:
            answer = {"error": messages.error(error, command.get("ops", ()))}
        messages.write({"id": command["id"], **answer})

    def _open(self, command: Json, manager: Any) -> tuple[Any, ExitStack]:
        stack = ExitStack()
        self._handles[command["handle"]] = stack.enter_context(manager), stack
        return self._handles[command["handle"]]

    def do_connect(self, _: None, command: Json) -> None:
        def report(call: CallReport) -> None:
            pause()
            outcome = {
                "latency_ms": messages.milliseconds(call.latency),
                "code": call.error and call.error.code,
            }
            emit(command, {"type": "call", **fields(call, "operation", "attempts"), **outcome})

        self._clients[command["client"]] = Client(
            command.get("url"),
            trace_context=lambda: _trace.get({}),
            on_call=report if "handle" in command else None,
            **select(command, "prefix"),
        )

    def do_ping(self, client: Client, _: Json) -> None:
        client.ping()

    def do_test_server(self, _: object, command: Json) -> Json:
        stack = ExitStack()
        server = stack.enter_context(Server(command["binary"]))
        self._handles[command["handle"]] = server, stack
        return fields(server, "url")

    def do_close(self, client: Client, _: Json) -> None:
        client.close()

    def do_call(self, client: Client, command: Json) -> Json | None:
        op = command["op"]
        keywords = messages.keywords(op) | select(command, "idempotency_key", "stale")
        if op["op"] == "append":
            return effect(op, client.stream(op["key"]).append(**keywords))
        return effect(op, getattr(client, op["op"])(op["key"], **keywords))

    def do_get_many(self, client: Client, command: Json) -> list[Json | None]:
        items = client.get_many(item["key"] for item in command["items"])
        return [effect({"op": "get"}, item) for item in items]

    def do_put_many(self, client: Client, command: Json) -> None:
        pairs = [(item["key"], item["value"]) for item in command["items"]]
        client.put_many(pairs, **select(command, "ttl"))

    def do_put_json(self, client: Client, command: Json) -> Json:
        return {"version": client.put_json(command["key"], command["json"])}

    def do_put_unchanged(self, client: Client, command: Json) -> Json:
        item = client.get(command["key"])
        if "between" in command:
            self.do_call(client, {"op": command["between"]})
        return {"version": client.put(command["key"], command["value"], if_unchanged=item)}

    def do_keep_alive(self, client: Client, command: Json) -> None:
        self._open(command, client.keep_alive(**select(command, "key", "value", "ttl")))

    def do_batch(self, client: Client, command: Json) -> list[Json | None]:
        results = client.batch(map(operation, command["ops"]), **select(command, "atomic"))
        return list(map(effect, command["ops"], results))

    def do_txn(self, client: Client, command: Json) -> list[Json | None]:
        checks = [Check(**check) for check in command.get("checks", [])]
        results = client.txn(map(operation, command["ops"]), checks=checks)
        return list(map(effect, command["ops"], results))

    def do_scan(self, client: Client, command: Json) -> list[Json]:
        keywords = select(command, "prefix", "start", "end", "reverse", "keys_only", "page_size")
        return [fields(item, "key", "value", "version") for item in client.scan(**keywords)]

    def do_scan_page(self, client: Client, command: Json) -> Json:
        page = client.scan_page(**select(command, "prefix", "limit", "cursor", "reverse"))
        items = [fields(item, "key", "value", "version") for item in page.items]
        return {"items": items, "cursor": page.next_cursor}

    def do_count(self, client: Client, command: Json) -> int:
        return client.count(command["prefix"])

    def do_delete_prefix(self, client: Client, command: Json) -> int:
        return client.delete_prefix(command["prefix"])

    def do_update(self, client: Client, command: Json) -> bytes | None:
        def change(value: bytes | None) -> Any:
            if command.get("returns_nothing"):
                return None
            return (value or b"") + command["suffix"] if "suffix" in command else DELETE

        return client.update(command["key"], change)

    def do_transfer(self, client: Client, command: Json) -> bool:
        keys, amount = [b64decode(command[name]) for name in ("from", "to")], int(command["amount"])

        def transfer(txn: Transaction) -> None:
            source, target = [int(txn.get(key) or 0) for key in keys]
            if source < amount:
                raise RefusedByFunctionError
            txn.put(keys[0], str(source - amount), **select(command, "keep_ttl"))
            txn.put(keys[1], str(target + amount), **select(command, "keep_ttl"))

        try:
            client.transact(transfer)
        except RefusedByFunctionError:
            return False
        return True

    def do_watch(self, client: Client, command: Json) -> None:
        after = command.get("from")
        if "channel" in command or "channel_prefix" in command:
            prefix = command.get("channel_prefix")
            manager = client.subscribe(command.get("channel"), prefix=prefix, after=after)
        else:
            start: Json = {"with_state": True} if after == "state" else {"after": after}
            manager = client.watch(**select(command, "key", "prefix", "keys_only"), **start)
        watch, stack = self._open(command, manager)

        def follow() -> None:
            for event in watch:
                change = ("key", "value", "version") if event.key else ()
                emit(command, fields(event, "type", "token", *change))

        _follow(command, stack, follow, watch.close)

    def do_copy(self, client: Client, command: Json) -> None:
        def report(key: bytes, item: Item | None) -> None:
            pause()
            emit(command, {"type": "change", "key": key, "value": item and item.value})

        on_change = report if command.get("on_change") else None
        self._open(command, client.local_copy(command["prefix"], on_change=on_change))

    def do_copied(self, _: object, command: Json) -> list[Json]:
        copy = self._handles[command["handle"]][0]
        return [fields(item, "key", "value") for item in copy.items()]

    def do_read(self, client: Client, command: Json) -> list[Json]:
        stream = client.stream(command["stream"])
        page = stream.read(**select(command, "after", "limit", "wait", "generation"))
        return [fields(message, "id", "value") for message in page.items]

    def do_streams(self, client: Client, _: Json) -> list[Json]:
        return [{"key": name} for name, _ in client.streams()]

    def do_info(self, client: Client, command: Json) -> Json | None:
        return messages.stream_info(client.stream(command["stream"]).info())

    def do_set_retention(self, client: Client, command: Json) -> None:
        client.stream(command["stream"]).set_retention(command["retain"])

    def do_trim(self, client: Client, command: Json) -> int:
        return client.stream(command["stream"]).trim(**select(command, "before", "keep"))

    def do_configure_group(self, client: Client, command: Json) -> Json:
        keywords = select(command, "group", "start", "max_deliveries", "backoff", "jitter")
        if keywords.get("max_deliveries") == "none":
            keywords["max_deliveries"] = NO_LIMIT
        settings = client.stream(command["stream"]).configure_group(**keywords)
        return fields(settings, "created", "max_deliveries", "backoff_ms", "jitter")

    def do_claim(self, client: Client, command: Json) -> list[Json]:
        keywords = select(command, "group", "limit", "lease")
        claim = client.stream(command["stream"]).claim(**keywords)
        return [fields(it, "id", "value", "deliveries", "receipt") for it in claim.items]

    def do_ack(self, client: Client, command: Json) -> Any:
        call = getattr(client.stream(command["stream"]), command["do"])
        deliveries = [Delivery(id=0, receipt=it, deliveries=0) for it in command["receipts"]]
        return call(command["group"], deliveries, **select(command, "lease", "delay", "error"))

    do_extend = do_release = do_ack

    def do_pending(self, client: Client, command: Json) -> list[Json]:
        call = getattr(client.stream(command["stream"]), command["do"])
        return [messages.unfinished(it, command) for it in call(command["group"])]

    do_dead = do_waiting = do_delayed = do_backlog = do_pending

    def do_retry(self, client: Client, command: Json) -> Any:
        call = getattr(client.stream(command["stream"]), command["do"])
        return call(command["group"], command["ids"])

    do_discard = do_retry

    def do_retry_all(self, client: Client, command: Json) -> Any:
        return getattr(client.stream(command["stream"]), command["do"])(command["group"])

    do_discard_all = do_retry_all

    def do_consume(self, client: Client, command: Json) -> None:
        consumer, stack = Consumer(client, command), ExitStack()
        self._handles[command["handle"]] = consumer, stack
        _follow(command, stack, consumer.run, consumer.stop)

    def do_finish(self, _: object, command: Json) -> None:
        if handle := self._handles.get(command["handle"]):
            handle[0].finish(command)

    def do_lock(self, client: Client, command: Json) -> Json:
        keywords = select(command, "key", "value", "ttl", "wait")
        manager = client.elect(**keywords) if "value" in command else client.lock(**keywords)
        lock, stack = cancel_after(command.get("cancel"), manager.acquire), ExitStack()
        self._handles[command["handle"]] = lock, stack

        def report_loss() -> None:
            if lock.wait_lost():
                emit(command, {"type": "lost"})

        spawn(report_loss)
        return fields(lock, "fencing_number")

    def do_fenced_put(self, client: Client, command: Json) -> None:
        put = operation({"op": "put", **select(command, "key", "value")})
        client.txn([put], checks=[self._handles[command["handle"]][0].check])

    def do_leader(self, client: Client, command: Json) -> bytes | None:
        return client.leader(command["key"])

    def do_stop(self, _: object, command: Json) -> None:
        handle, stack = self._handles[command["handle"]]
        if isinstance(handle, Lock):
            handle.release()
        if command.get("interrupt"):
            handle.interrupt()
        stack.close()
        del self._handles[command["handle"]]

    def do_puts(self, client: Client, command: Json) -> int:
        limits = httpx2.Limits(max_connections=None, max_keepalive_connections=None)
        with httpx2.Client(limits=limits, timeout=30, trust_env=False) as plain:
            end, value = time.monotonic() + command["seconds"], b"x" * 100

            def put(caller: int) -> int:
                count = 0
                while time.monotonic() < end:
                    key = f"bench/{caller}/{count % 1000}"
                    if url := command.get("plain"):
                        (plain.put(f"{url}/v1/kv/{key}", content=value)).raise_for_status()
                    else:
                        client.put(key, value)
                    count += 1
                return count

            callers = [spawn(put, caller) for caller in range(command["callers"])]
            return sum([join(caller) for caller in callers])


def _act(job: Delivery, verdict: str) -> None:
    if verdict == "fail":
        raise RefusedByFunctionError(f"job {job.id} fails")
    if verdict == "panic":
        raise Panic(f"job {job.id} panics")
    if verdict == "cancel":
        raise asyncio.CancelledError


def _follow(
    command: Json,
    stack: ExitStack,
    work: Callable[[], None],
    end: Callable[[], None],
) -> None:
    """Runs the work of a handle in the background. `stop` ends it, and waits for it."""

    def run() -> None:
        try:
            work()
        except RingfortError as error:
            emit(command, {"type": "error", "error": messages.error(error)})

    stack.callback(join, spawn(run))
    stack.callback(end)


if __name__ == "__main__":
    Driver().run()
