"""Batches, whose operations each have a result and a doubt of their own."""

from collections import Counter
from typing import Any, TypeVar

from ringfort import _requests
from ringfort._engine import clock
from ringfort._engine.calls import Call
from ringfort._engine.jobs import Job
from ringfort._options import Options
from ringfort._wire import Request
from ringfort.errors import RingfortError, TooLargeError, TransientError, UnavailableError
from ringfort.operations import Operation

T = TypeVar("T")
Results = list[tuple[Any, bool]]


class OperationCall(Call[T]):
    def __init__(self, operation: Operation[T], options: Options, now: float | None = None) -> None:
        super().__init__(
            (now or clock.now()) + options.timeout, options.tally, writes=operation.writes
        )
        self.operation = operation
        self.options = options

    def _own(self, error: RingfortError) -> RingfortError:
        own = super()._own(error)
        own.key = self.operation.key
        return own


class BatchJob(Job[OperationCall[Any], Results]):
    """Operations without an order among them."""

    def _request(self) -> Request[Results]:
        return _requests.batch([call.operation for call in self._calls])

    def _is_numbered(self) -> bool:
        return any(call.writes for call in self._calls)

    def _handle_answer(self, answer: Results) -> bool:
        for call, (result, _) in zip(self._calls, answer, strict=True):
            if call.owner is not self:
                continue
            if not isinstance(result, RingfortError):
                call.succeed(result)
                continue
            # The refusal of a write is held back, because the next attempt could apply it.
            self._note(call, result)
            may_pass = isinstance(result, TransientError) or _may_move(result)
            if not (call.is_done or call.writes or may_pass):
                self._conclude(call)
        return True


class GatheredJob(BatchJob):
    """The calls of several callers. One that may have failed because of another is sent alone."""

    def _conclude(self, call: OperationCall[Any]) -> None:
        if not self._may_be_of_another(call.error):
            super()._conclude(call)
        elif call.in_doubt:
            # Sent alone, the write would get a new number, and could be applied twice.
            error = UnavailableError("an answer was lost, and the retry of its batch was refused")
            error.__cause__ = call.error
            call.fail(error)
        else:
            call.error = None
            BatchJob(self._context, [call], call.options).start(self._context.places)

    def _time_out(self, call: Call[Any], error: RingfortError) -> None:
        if self._may_be_of_another(call.error):
            call.error = None
        super()._time_out(call, error)

    def _may_be_of_another(self, error: RingfortError | None) -> bool:
        if error is None or len(self._calls) == 1:
            return False
        return isinstance(error, TooLargeError) or error.status in (400, 403)


class OrderedJob(BatchJob):
    """A batch that writes a key that it names twice. A partial repetition would reorder it."""

    def _handle_answer(self, answer: Results) -> bool:
        pairs = list(zip(self._calls, answer, strict=True))
        refusals = [result for call, (result, _) in pairs if call.writes]
        if refusals and all(_may_move(result) for result in refusals):
            for call, (result, _) in pairs:
                self._note(call, result if call.writes else refusals[0])
            return True
        # These keys may have been written before this attempt, by an operation further on.
        overwritten = set()
        for call, (result, is_replayed) in reversed(pairs):
            name = _name(call.operation)
            if not call.writes and name in overwritten:
                result = UnavailableError("the get may have seen a later write of its batch")
            is_refused = isinstance(result, RingfortError)
            if is_refused:
                self._note(call, result)
            else:
                call.succeed(result)
            if call.writes and (is_replayed or (is_refused and call.in_doubt)):
                overwritten.add(name)
        return False


def has_order(operations: list[Operation[T]]) -> bool:
    counts = Counter(map(_name, operations))
    return any(operation.writes and counts[_name(operation)] > 1 for operation in operations)


def _name(operation: Operation[object]) -> tuple[str, bytes]:
    """Channels and streams have names of their own."""
    return operation.kind if operation.kind in ("publish", "append") else "key", operation.key


def _may_move(result: object) -> bool:
    """Whether another session or another cluster may take the operation."""
    return isinstance(result, RingfortError) and result.code in ("session_expired", "not_primary")
