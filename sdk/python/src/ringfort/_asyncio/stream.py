"""Durable streams of messages, and their groups of consumers."""

import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Literal, TypeVar, get_args

from ringfort import _stream_requests
from ringfort._arguments import (
    NO_LIMIT,
    Data,
    Duration,
    NoLimitType,
    as_delay,
    as_flag,
    as_integer,
    as_key,
    as_milliseconds,
    as_seconds,
    invalid,
)
from ringfort._asyncio.consume import AsyncWorkers
from ringfort._asyncio.core import AsyncCore
from ringfort._engine.consumers.consumer import Consumer
from ringfort._engine.consumers.terms import Terms
from ringfort._engine.scope import Scope
from ringfort._failures import describe
from ringfort._positions import Position
from ringfort._stream_requests import ITEMS_MAX, Route
from ringfort._wire import Document, Request
from ringfort.errors import HistoryGoneError, RingfortError
from ringfort.operations import Append
from ringfort.results import (
    Claim,
    ConsumerWarning,
    Delivery,
    GroupSettings,
    Messages,
    Retention,
    StreamInfo,
    UnfinishedMessage,
)

T = TypeVar("T")

_WAIT_MAX = 60
_LEASES_PER_JOB = 30
_HISTORY_GONE = (
    "the stream was deleted, replaced or restored, or has not reached that id: read it again "
    "from 0, or pass generation=0 to read after this id in the stream as it is now"
)


class AsyncStream:
    """A stream. Its first append creates it. A `wait` of up to 60 s is added to the timeout.

    Calls for deliveries or ids take up to 1,000, and return for each whether it was accepted. If
    the client had to repeat a request, False can also mean that an earlier attempt has succeeded.
    """

    def __init__(self, core: AsyncCore, name: Data) -> None:
        self.name = as_key(name)
        self._core = core
        self._consuming = Scope()
        self._is_stopped = False
        self._has_consumed = False
        self._position: Position | None = None

    async def append(
        self,
        value: Data,
        *,
        ttl: Duration | None = None,
        delay: Duration = 0,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Adds a message, and returns its id. No group receives the message before the delay."""
        operation = Append(self.name, value, ttl=ttl, delay=delay)
        return await self._core.call(operation, timeout, idempotency_key)

    async def read(
        self,
        after: int = 0,
        *,
        limit: int = 100,
        wait: Duration = 0,
        generation: int | None = None,
        timeout: Duration | None = None,
    ) -> Messages:
        """Returns the messages after an id, and waits if there is none.

        The call raises `HistoryGoneError` if the stream has not reached the id, or was deleted,
        created again, restored, recovered or put back to earlier disks since the previous read.
        That is the previous read of this object, or else the client's latest read of the stream.
        The call keeps failing until you read from 0, or pass the stream's new generation.

        Pass the `generation` that you have stored with the id to continue in another process.
        Pass 0 to look up an id in the stream as it is now, which does not affect other reads.
        """
        after = as_integer("after", after, 0, 2**64 - 1)
        known = self._position = self._position or self._core.positions.get(self.name)
        is_implied = generation is None and after > 0
        is_look_up = generation == 0 and after > 0
        expected = known.generation if is_implied else generation
        request = _stream_requests.read(self._route(), after, limit, _wait(wait), expected or None)
        try:
            if is_implied and known.refused == after:
                raise HistoryGoneError(_HISTORY_GONE)
            page = await self._core.send("read", request, timeout)
            if page.last_id < after or (
                not is_look_up and await self._is_rolled_back(known, after, page, timeout)
            ):
                raise HistoryGoneError(_HISTORY_GONE)
        except HistoryGoneError as error:
            if is_implied:
                self._position = replace(known, refused=after)
                # Another reader may have begun again, and this refusal does not concern it.
                if self._core.positions.get(self.name) == known:
                    self._core.positions.set(self.name, self._position)
            error.args, error.key = (_HISTORY_GONE,), self.name
            raise
        if not is_look_up or known == Position():
            self._position = known.after_read(after, page)
            self._core.positions.set(self.name, self._position)
        return page

    async def _is_rolled_back(
        self, known: Position, after: int, page: Messages, timeout: Duration | None
    ) -> bool:
        """A rollback keeps the generation, and gives the lost ids to other messages."""
        if not (page.items and known.has_message(page.generation, after)):
            return False
        request = _stream_requests.read(self._route(), after - 1, 1, 0, None)
        again = await self._core.send("read", request, timeout)
        return any(map(known.contradicts, again.items))

    async def consume(
        self,
        group: str,
        handler: Callable[[Delivery], Awaitable[object]],
        *,
        lease: Duration = 30,
        concurrency: int = 1,
        timeout: Duration | None = None,
        on_error: Callable[[Delivery, Exception], object] | None = None,
        on_warning: Callable[[ConsumerWarning], object] | None = None,
    ) -> None:
        """Passes messages to a handler, until `stop_consuming`. It outlasts outages.

        A message is acknowledged if the handler returns. If the handler raises an error, the
        message comes again after the group's backoff. Without a backoff, it comes after one lease,
        and that time doubles with each delivery.

        Args:
            lease: How soon the job of a consumer that has died comes again. The client extends the
                lease while the handler runs.
            concurrency: The most handlers that run at a time, up to 1,000.
            timeout: The time after which a handler is cancelled, and its lease is no longer
                extended. The default is 30 leases.
            on_error: Receives the errors of the handler. Without it, an error ends the loop.
            on_warning: Receives the problems that do not end the loop. By default they are logged.

        Raises:
            ConflictError: The group was deleted. The `cause_name` is `group_deleted`.
            ConsumerStuckError: All handlers still run long after their timeout.
        """
        lease_seconds = _positive("lease", lease)
        job_seconds = _LEASES_PER_JOB * lease_seconds if timeout is None else timeout
        route, runtime = self._route(group), self._core.runtime()
        terms = Terms(
            route=route,
            group=group,
            lease=lease_seconds,
            concurrency=as_integer("concurrency", concurrency, 1, ITEMS_MAX),
            timeout=_positive("timeout", job_seconds),
            options=await self._core.options(None),
            warn=None if on_warning is None else partial(runtime.notify, on_warning),
        )
        consumer = Consumer(runtime.engine, terms, self._consuming)
        self._has_consumed = True
        if self._is_stopped:
            runtime.post(self._consuming.end_waits)
        self._core.consumed_streams.append(self.name)
        try:
            await AsyncWorkers(runtime, consumer, terms, handler, on_error).run()
        finally:
            self._core.consumed_streams.remove(self.name)

    async def stop_consuming(self) -> None:
        """Ends each `consume` of this object when its running handlers end, also a later one.

        Raises `InvalidArgumentError` if only another object of the client consumes this stream.
        """
        self._is_stopped = True
        # A signal may interrupt the creation of the runtime, which must then not begin again.
        if self._has_consumed:
            self._core.runtime().post(self._consuming.end_waits)
        elif self.name in self._core.consumed_streams:
            error = invalid(
                "stop_consuming has stopped no consumer: call it on the same object as consume"
            )
            error.key = self.name
            raise error

    async def configure_group(
        self,
        group: str,
        *,
        start: Literal["beginning", "end"] | int = "beginning",
        max_deliveries: int | NoLimitType | None = None,
        backoff: Duration | None = None,
        jitter: bool | None = None,
        timeout: Duration | None = None,
    ) -> GroupSettings:
        """Creates a group, or changes the settings that you name. Returns all its settings.

        A setting that is left out or None keeps its value. The servers need version 0.5.0.

        Args:
            start: The first message of a new group. It has no effect on an existing group.
            max_deliveries: A message that has failed so often is dead. `NO_LIMIT` removes
                the limit.
            backoff: The time after which a failed message comes again. It doubles each time.
                0 removes the backoff.
            jitter: Whether each backoff is spread between half and all of its length.
        """
        settings: Document = {"start": start}
        if max_deliveries is NO_LIMIT:
            settings["max_deliveries"] = "none"
        elif max_deliveries is not None:
            settings["max_deliveries"] = as_integer("max_deliveries", max_deliveries, 1)
        if backoff is not None:
            settings["backoff"] = as_delay("backoff", backoff)
        if jitter is not None:
            settings["jitter"] = as_flag("jitter", jitter)
        request = _stream_requests.configure_group(self._route(group), settings)
        try:
            return await self._core.send("configure_group", request, timeout)
        except RingfortError as error:
            if error.status == HTTPStatus.METHOD_NOT_ALLOWED:
                error.add_note("configure_group needs nodes and routers of version 0.5.0 or later.")
            raise

    async def claim(
        self,
        group: str,
        *,
        limit: int = 1,
        lease: Duration = 30,
        wait: Duration = 0,
        timeout: Duration | None = None,
    ) -> Claim:
        """Takes messages for one consumer. Without an `ack`, they come again after the lease."""
        lease_text = as_milliseconds("lease", lease)
        request = _stream_requests.claim(self._route(group), limit, lease_text, _wait(wait))
        return await self._core.send("claim", request, timeout)

    async def ack(
        self, group: str, deliveries: Iterable[Delivery], *, timeout: Duration | None = None
    ) -> list[bool]:
        """Ends deliveries. Returns False for each that had ended before."""
        return await self._each("ack", _stream_requests.ack, group, _receipts(deliveries), timeout)

    async def extend(
        self,
        group: str,
        deliveries: Iterable[Delivery],
        *,
        lease: Duration = 30,
        timeout: Duration | None = None,
    ) -> list[bool]:
        """Gives deliveries a new lease, which counts from now."""
        request = partial(_stream_requests.extend, lease=_positive("lease", lease))
        return await self._each("extend", request, group, _receipts(deliveries), timeout)

    async def release(
        self,
        group: str,
        deliveries: Iterable[Delivery],
        *,
        delay: Duration | None = None,
        error: str | BaseException | None = None,
        timeout: Duration | None = None,
    ) -> list[bool]:
        """Gives messages back. They come again after the delay, or after the group's backoff.

        `waiting` and `dead` show the first 1,024 bytes of `error`.
        """
        text = describe(error) if isinstance(error, BaseException) else error
        seconds = None if delay is None else as_seconds("delay", delay)
        request = partial(_stream_requests.release, delay=seconds, error=text)
        return await self._each("release", request, group, _receipts(deliveries), timeout)

    def backlog(
        self, group: str, *, timeout: Duration | None = None
    ) -> AsyncIterator[UnfinishedMessage]:
        """Yields the messages that are ready, and that the group has never delivered."""
        return self._unfinished(group, "backlog", timeout)

    def delayed(
        self, group: str, *, timeout: Duration | None = None
    ) -> AsyncIterator[UnfinishedMessage]:
        """Yields the messages whose delay is not over, the earliest first."""
        return self._unfinished(group, "delayed", timeout)

    def waiting(
        self, group: str, *, timeout: Duration | None = None
    ) -> AsyncIterator[UnfinishedMessage]:
        """Yields the messages that have failed and will come again, the earliest first."""
        return self._unfinished(group, "waiting", timeout)

    def pending(
        self, group: str, *, timeout: Duration | None = None
    ) -> AsyncIterator[UnfinishedMessage]:
        """Yields the messages that consumers have claimed and not acknowledged."""
        return self._unfinished(group, "pending", timeout)

    def dead(
        self, group: str, *, timeout: Duration | None = None
    ) -> AsyncIterator[UnfinishedMessage]:
        """Yields the messages that have used up the group's `max_deliveries`."""
        return self._unfinished(group, "dead", timeout)

    async def retry(
        self, group: str, ids: Iterable[int], *, timeout: Duration | None = None
    ) -> list[bool]:
        """Delivers dead messages again, and resets their count of deliveries."""
        return await self._each("retry", _stream_requests.retry, group, list(ids), timeout)

    async def discard(
        self, group: str, ids: Iterable[int], *, timeout: Duration | None = None
    ) -> list[bool]:
        """Finishes delayed, pending, waiting or dead messages, for this group only."""
        return await self._each("discard", _stream_requests.discard, group, list(ids), timeout)

    async def retry_all(
        self, group: str, *, idempotency_key: str | None = None, timeout: Duration | None = None
    ) -> int:
        """Retries all dead messages, and returns their number. After a timeout, call it again."""
        return await self._all_dead("retry", group, idempotency_key, timeout)

    async def discard_all(
        self, group: str, *, idempotency_key: str | None = None, timeout: Duration | None = None
    ) -> int:
        """Discards all dead messages, and returns their number. After a timeout, call it again."""
        return await self._all_dead("discard", group, idempotency_key, timeout)

    async def set_retention(self, retain: Retention, *, timeout: Duration | None = None) -> None:
        """With `unacknowledged`, the stream removes a message once all groups have finished it."""
        if retain not in get_args(Retention):
            raise invalid('retain must be "all" or "unacknowledged"')
        request = _stream_requests.set_retention(self._route(), retain)
        await self._core.send("set_retention", request, timeout)

    async def trim(
        self, *, before: int | None = None, keep: int | None = None, timeout: Duration | None = None
    ) -> int:
        """Removes the messages before an id, or all but the `keep` newest ones.

        Returns how many messages the last attempt has removed. After a timeout, repeat the call.
        """
        bounds = {"before": before, "keep": keep}
        given = {name: as_integer(name, it, 0) for name, it in bounds.items() if it is not None}
        if len(given) != 1:
            raise invalid("trim takes either before or keep")
        return await self._core.send("trim", _stream_requests.trim(self._route(), given), timeout)

    async def info(self, *, timeout: Duration | None = None) -> StreamInfo | None:
        """Returns its state, or None if it does not exist."""
        return await self._core.find("info", _stream_requests.info(self._route()), timeout)

    async def delete(self, *, timeout: Duration | None = None) -> bool:
        """Deletes its messages and groups. Returns whether it existed."""
        request = _stream_requests.delete(self._route())
        return await self._core.send("delete_stream", request, timeout)

    async def delete_group(self, group: str, *, timeout: Duration | None = None) -> bool:
        """Deletes a group. Returns whether it existed."""
        request = _stream_requests.delete(self._route(group))
        return await self._core.send("delete_group", request, timeout)

    def _route(self, *group: str) -> Route:
        return Route.of(self._core.settings, self.name, *group)

    async def _each(
        self,
        name: str,
        request: Callable[[Route, Sequence[T]], Request[list[bool]]],
        group: str,
        subjects: Sequence[T],
        timeout: Duration | None,
    ) -> list[bool]:
        if not subjects:
            return []
        return await self._core.send(name, request(self._route(group), subjects), timeout)

    async def _all_dead(
        self, action: str, group: str, idempotency_key: str | None, timeout: Duration | None
    ) -> int:
        # Without a key, a repeated request would not count the messages of its earlier attempts.
        key = str(uuid.uuid4()) if idempotency_key is None else idempotency_key
        request = _stream_requests.all_dead(self._route(group), action)
        return await self._core.send(f"{action}_all", request, timeout, key)

    async def _unfinished(
        self, group: str, state: str, timeout: Duration | None
    ) -> AsyncIterator[UnfinishedMessage]:
        cursor = None
        while True:
            request = _stream_requests.unfinished(self._route(group), state, cursor)
            messages, cursor = await self._core.send(state, request, timeout)
            for message in messages:
                yield message
            if cursor is None:
                return


def _receipts(deliveries: Iterable[Delivery]) -> list[str]:
    return [delivery.receipt for delivery in deliveries]


def _positive(name: str, duration: Duration) -> float:
    seconds = as_seconds(name, duration)
    if seconds == 0:
        raise invalid(f"{name} must be above 0")
    return seconds


def _wait(wait: Duration) -> float:
    seconds = as_seconds("wait", wait)
    if seconds > _WAIT_MAX:
        raise invalid("wait is at most 60 s")
    return seconds
