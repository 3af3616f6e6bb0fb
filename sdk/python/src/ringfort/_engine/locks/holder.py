"""The requests of one holder, and what it knows about its lock."""

import asyncio
import logging
import secrets
from dataclasses import dataclass

from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.scope import closed
from ringfort._options import Options
from ringfort.errors import LockLostError, PreconditionFailedError, RingfortError
from ringfort.operations import Delete, Get, Put

_RETRY_PAUSE_MAX = 1
_RELEASE_ATTEMPTS = 3
_REMOVED = "the key of the lock was deleted or overwritten"


@dataclass(frozen=True)
class Terms:
    key: bytes
    ttl: float
    candidate: bytes | None
    """The value of a candidate in an election."""
    options: Options


class Holder:
    def __init__(self, engine: Engine, terms: Terms) -> None:
        # The prefix lets a node tell a lock from other keys.
        self.id = "lock" + secrets.token_hex(14)
        self.value = self.id.encode() + (b"" if terms.candidate is None else b" " + terms.candidate)
        self.fencing_number = 0
        self.due = 0.0
        """When the next renewal begins."""
        self._engine = engine
        self._terms = terms
        # A request that hangs must leave time for another one.
        self._options = Options(min(terms.options.timeout, terms.ttl / 4))
        self._version = 0
        """The latest known version at which the key had this holder's value."""
        self._deadline = 0.0
        self._failure: RingfortError | None = None
        self._loss: LockLostError | None = None
        self._acquiring: asyncio.Task[tuple[int, float]] | None = None
        self._may_be_deleted = False

    def remaining(self) -> float:
        """Any thread may call this. Once it has returned 0, it always does."""
        left = self._deadline - clock.since_boot()
        if left <= 0:
            self.lose("the lock was not renewed in time", self._failure)
        return 0 if self._loss else left

    def loss(self) -> LockLostError | None:
        self.remaining()
        return self._loss

    def lose(self, message: str, cause: RingfortError | None = None) -> None:
        if self._loss is None:
            loss = LockLostError(message if cause is None else f"{message}: {cause.args[0]}")
            loss.__cause__, loss.key = cause, self._terms.key
            self._loss = loss

    async def acquire(self, version: int) -> None:
        """Puts the key if it is at this version: 0, or that of this holder's unconfirmed put."""
        self.fencing_number = self.fencing_number or version
        # The put outlasts a cancellation, so that `abandon` can wait for its result.
        self._acquiring = self._engine.scope.spawn(lambda: self._put(version))
        self._acquiring.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.wait([self._acquiring])
        if self._acquiring.cancelled():
            raise closed()
        self._confirm(*self._acquiring.result())
        self.fencing_number = self.fencing_number or self._version

    async def renew(self) -> None:
        """Tries once, and sets `due`. Refusals are retried too: credentials may be replaced."""
        try:
            try:
                confirmed = await self._put(self._version)
            except PreconditionFailedError:
                # A renewal whose answer was lost may have raised the version.
                if not await self._find_version() and self.remaining():
                    self.lose(_REMOVED)
            else:
                if self.remaining():
                    self._confirm(*confirmed)
        except RingfortError as error:
            pause = clock.jittered(min(self._terms.ttl / 30, _RETRY_PAUSE_MAX))
            self._failure, self.due = error, clock.since_boot() + pause

    async def release(self) -> None:
        """Deletes the key. After an error other than `LockLostError`, it can be repeated."""
        end = clock.since_boot() + self._terms.options.timeout
        for attempts_left in reversed(range(_RELEASE_ATTEMPTS)):
            try:
                delete = Delete(self._terms.key, if_version=self._version)
                await self._engine.call(delete, self._options, alone=True)
                return
            except RingfortError as error:
                failure = error
            self._may_be_deleted |= failure.outcome == "unknown"
            is_gone = is_answered = False
            if self._may_be_deleted or isinstance(failure, PreconditionFailedError):
                try:
                    is_gone, is_answered = not await self._find_version(), True
                except RingfortError as error:
                    failure = error
            # After the deadline, the key may simply have expired.
            if is_gone and (self._may_be_deleted or not self.remaining()):
                return
            if is_gone:
                raise LockLostError(_REMOVED)
            is_outage = not is_answered and clock.since_boot() >= end
            if is_outage or not (attempts_left and self.remaining()):
                raise failure

    async def abandon(self) -> None:
        """Undoes a put that may have been applied."""
        put = self._acquiring
        is_under_way = put is not None and not put.done()
        if not await self._delete_own_value() and put is not None and is_under_way:
            # The delete may have overtaken the put.
            await asyncio.wait([put])
            await self._delete_own_value()

    async def _delete_own_value(self) -> bool:
        delete = Delete(self._terms.key, if_value=self.value)
        try:
            return await self._engine.call(delete, self._terms.options, alone=True)
        except PreconditionFailedError:
            return False
        except RingfortError as error:
            message = "A lock that was not acquired may stay until it expires: %s"
            logging.getLogger("ringfort").warning(message, error)
            return False

    async def _put(self, version: int) -> tuple[int, float]:
        put = Put(self._terms.key, self.value, ttl=self._terms.ttl, if_version=version)
        sent = clock.since_boot()
        return await self._engine.call(put, self._options, alone=True), sent

    def _confirm(self, version: int, sent: float) -> None:
        self._version, self._failure = version, None
        self.due, self._deadline = sent + self._terms.ttl / 3, sent + self._terms.ttl * 0.9

    async def _find_version(self) -> bool:
        """Returns whether the key still has this holder's value."""
        item = await self._engine.call(Get(self._terms.key), self._options, alone=True)
        if item is None or item.value != self.value:
            return False
        self._version = item.version
        return True
