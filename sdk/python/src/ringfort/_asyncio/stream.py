"""Durable streams of messages, and their groups of consumers."""

from collections.abc import Awaitable, Callable, Iterable

from ringfort import _stream_requests
from ringfort._arguments import (
    Data,
    Duration,
    as_key,
    as_milliseconds,
    as_seconds,
    finished,
    invalid,
)
from ringfort._asyncio.core import AsyncCore
from ringfort._engine import consumer
from ringfort._engine.scope import Scope
from ringfort._wire import segment
from ringfort.errors import KeyNotFoundError
from ringfort.operations import Append
from ringfort.results import Claim, Delivery, Messages, StreamInfo

_WAIT_MAX = 60
_CONSUMER_WAIT = 10
"""A consumer notices a silent server only after its wait."""


class AsyncStream:
    """A stream. Its first append creates it. A `wait` of up to 60 s is added to the timeout."""

    def __init__(self, core: AsyncCore, name: Data) -> None:
        self.name = as_key(name)
        self._core = core
        self._consuming = Scope()

    async def append(
        self,
        value: Data,
        *,
        ttl: Duration | None = None,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Adds a message, and returns its id."""
        return await self._core.call(Append(self.name, value, ttl=ttl), timeout, idempotency_key)

    async def read(
        self,
        after: int = 0,
        *,
        limit: int = 100,
        wait: Duration = 0,
        timeout: Duration | None = None,
    ) -> Messages:
        """Returns the messages behind an id, and waits if there is none."""
        request = _stream_requests.read(self._route(), after, limit, _wait(wait))
        return await self._core.send(request, timeout)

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
        request = _stream_requests.claim(self._group_route(group), limit, lease_text, _wait(wait))
        return await self._core.send(request, timeout)

    async def ack(
        self, group: str, deliveries: Iterable[Delivery], *, timeout: Duration | None = None
    ) -> list[bool]:
        """Ends deliveries. Returns False for each that had ended before."""
        receipts = [delivery.receipt for delivery in deliveries]
        if not receipts:
            return []
        return await self._core.send(
            _stream_requests.ack(self._group_route(group), receipts), timeout
        )

    async def info(self, *, timeout: Duration | None = None) -> StreamInfo | None:
        """Returns its state, or None if it does not exist."""
        try:
            return await self._core.send(_stream_requests.info(self._route()), timeout)
        except KeyNotFoundError:
            return None

    async def delete(self, *, timeout: Duration | None = None) -> bool:
        """Deletes its messages and groups. Returns whether it existed."""
        route = self._route()
        return await self._core.send(_stream_requests.delete(route), timeout)

    async def delete_group(self, group: str, *, timeout: Duration | None = None) -> bool:
        """Deletes a group. Returns whether it existed."""
        route = self._group_route(group)
        return await self._core.send(_stream_requests.delete(route), timeout)

    async def consume(
        self,
        group: str,
        handler: Callable[[Delivery], Awaitable[object]],
        *,
        lease: Duration = 30,
        on_error: Callable[[Delivery, Exception], object] | None = None,
    ) -> None:
        """Passes one message at a time to a handler, until `stop_consuming`. It outlasts outages.

        A message is acknowledged if the handler returns. If it raises an error, the message comes
        again after its lease. The error ends the loop, unless there is an `on_error`.
        """
        lease_text = as_milliseconds("lease", lease)
        claim = _stream_requests.claim(self._group_route(group), 1, lease_text, _CONSUMER_WAIT)
        runtime, options = self._core.runtime(), self._core.options(None)
        while delivery := await runtime.run(
            consumer.next_delivery, runtime.engine, claim, options, self._consuming
        ):
            try:
                finished(await handler(delivery))
            except Exception as error:
                if on_error is None:
                    raise
                on_error(delivery, error)
            else:
                ack = _stream_requests.ack(self._group_route(group), [delivery.receipt])
                await runtime.run(consumer.acknowledge, runtime.engine, ack, options)

    async def stop_consuming(self) -> None:
        """Ends each `consume` of this object after its present message, also a later one."""
        await self._core.runtime().end(self._consuming.close)

    def _route(self) -> str:
        return f"/v1/streams/{self._segment(self.name)}"

    def _group_route(self, group: str) -> str:
        return f"{self._route()}/groups/{self._segment(as_key(group))}"

    def _segment(self, name: bytes) -> str:
        return segment(name, has_path=bool(self._core.settings.path))


def _wait(wait: Duration) -> float:
    seconds = as_seconds("wait", wait)
    if seconds > _WAIT_MAX:
        raise invalid("wait is at most 60 s")
    return seconds
