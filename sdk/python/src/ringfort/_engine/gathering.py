"""Gathers concurrent calls into batches."""

import asyncio
from typing import Any

from ringfort._engine.attempts import LARGE_BYTES
from ringfort._engine.batches import GatheredJob, OperationCall
from ringfort._engine.calls import Call
from ringfort._engine.jobs import Context
from ringfort._options import Options
from ringfort.errors import RingfortError

_OPERATIONS_MAX = 256
_BYTES_MAX = 256 << 10
_YOUNG_MAX = 2
_YOUTH = 0.02
_UNDER_WAY_MAX = 32
_TIMEOUT_MIN = 0.5


def is_sent_alone(call: OperationCall[Any]) -> bool:
    options = call.options
    return (
        options.idempotency_key is not None
        or options.is_sampled
        or options.timeout < _TIMEOUT_MIN
        or len(call.operation.encoded) >= LARGE_BYTES
    )


class Queue:
    """Each of its calls has a caller that waits, and leaves at its deadline."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._calls: dict[Call[Any], OperationCall[Any]] = {}
        self._young: dict[asyncio.Task[None], asyncio.TimerHandle] = {}
        self._under_way = 0
        self._is_scheduled = False

    def add(self, call: OperationCall[Any]) -> None:
        call.owner = self
        self._calls[call] = call
        self._schedule()

    def remove(self, call: Call[Any], error: RingfortError) -> None:
        self._calls.pop(call, None)
        call.fail(error)

    def abort(self, error: RingfortError) -> None:
        for call in list(self._calls):
            self.remove(call, error)

    def _schedule(self) -> None:
        """Sends after the tasks that are ready now, so that their calls share the batch."""
        if self._calls and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._send)

    def _send(self) -> None:
        self._is_scheduled = False
        while self._calls and len(self._young) < _YOUNG_MAX and self._under_way < _UNDER_WAY_MAX:
            calls = self._take()
            options = calls[0].options if len(calls) == 1 else Options(calls[0].options.timeout)
            if task := GatheredJob(self._context, calls, options).start():
                self._under_way += 1
                self._young[task] = task.get_loop().call_later(_YOUTH, self._handle_age, task)
                task.add_done_callback(self._handle_end)

    def _take(self) -> list[OperationCall[Any]]:
        calls: list[OperationCall[Any]] = []
        size = 0
        for call in self._calls.values():
            size += len(call.operation.encoded)
            if len(calls) == _OPERATIONS_MAX or size > _BYTES_MAX:
                break
            calls.append(call)
        for call in calls:
            del self._calls[call]
        return calls

    def _handle_age(self, task: asyncio.Task[None]) -> None:
        if timer := self._young.pop(task, None):
            timer.cancel()
        self._schedule()

    def _handle_end(self, task: asyncio.Task[None]) -> None:
        self._under_way -= 1
        self._handle_age(task)
