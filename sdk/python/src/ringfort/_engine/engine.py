"""Takes the calls of one event loop."""

from typing import TypeVar

from ringfort._engine import clock
from ringfort._engine.attempts import Link
from ringfort._engine.batches import BatchJob, OperationCall, OrderedJob, has_order
from ringfort._engine.calls import Call
from ringfort._engine.credentials import TokenFunction
from ringfort._engine.gathering import Queue, is_sent_alone
from ringfort._engine.jobs import Context, RequestJob
from ringfort._engine.scope import Scope, closed
from ringfort._engine.sessions import Session, Sessions
from ringfort._engine.transport import Lines
from ringfort._options import Options
from ringfort._settings import Settings
from ringfort._wire import Request
from ringfort.errors import RingfortError
from ringfort.operations import Operation

T = TypeVar("T")


class Engine:
    def __init__(self, settings: Settings, token: TokenFunction | None) -> None:
        self.scope = Scope()
        self.prefix = settings.prefix
        self._link = Link(settings, token, self.scope)
        sessions = Sessions(self._link.endpoints, self._open_session)
        self._context = Context(self._link, sessions, self.scope)
        self._gets, self._writes = Queue(self._context), Queue(self._context)

    async def call(self, operation: Operation[T], options: Options, *, alone: bool = False) -> T:
        """`alone`: it is a part of a lock, and waits for no other call."""
        self._link.budget.add_call()
        call = OperationCall(operation._within(self.prefix), options)
        if alone or is_sent_alone(call):
            BatchJob(self._context, [call], options).start(None if alone else self._context.places)
        else:
            (self._writes if call.writes else self._gets).add(call)
        return await call.result()

    async def batch(
        self, operations: list[Operation[T]], options: Options
    ) -> list[T | RingfortError]:
        self._link.budget.add_call()
        now = clock.now()
        placed = [operation._within(self.prefix) for operation in operations]
        calls = [OperationCall(operation, options, now) for operation in placed]
        job = (OrderedJob if has_order(operations) else BatchJob)(self._context, calls, options)
        job.start(self._context.places)
        results: list[T | RingfortError] = []
        try:
            for call in calls:
                try:
                    results.append(await call.result())
                except RingfortError as error:
                    results.append(error)
        finally:
            for call in calls[len(results) :]:
                call.cancel()
        return results

    async def send(
        self,
        request: Request[T],
        options: Options,
        lines: Lines | None = None,
        *,
        alone: bool = False,
    ) -> T:
        """`alone`: it waits for no other call, because locks or other calls wait for it."""
        self._link.budget.add_call()
        call = Call[T](
            clock.now() + options.timeout + request.wait, options.tally, writes=request.writes
        )
        job = RequestJob(self._context, call, request, options, lines)
        job.start(None if alone or request.wait else self._context.places)
        try:
            return await call.result()
        except RingfortError as error:
            error.key = request.key_of(error)
            raise

    async def close(self) -> None:
        await self.scope.finish_cleanups()
        for owner in (self._gets, self._writes):
            owner.abort(closed())
        for job in list(self._context.jobs):
            job.abort(closed())
        await self.scope.close()
        await self._link.transport.close()

    async def _open_session(self, request: Request[Session], deadline: float) -> Session:
        return await self.send(request, Options(deadline - clock.now()), alone=True)
