"""Keeps a key alive. A renewal brings back a lost key, and leaves another value alone."""

import asyncio
import logging
from contextlib import suppress

from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.scope import closed, stop
from ringfort._options import Options
from ringfort.errors import KeyNotFoundError, PreconditionFailedError, RingfortError
from ringfort.operations import Delete, Expire, Put

_RETRY_PAUSE_MAX = 1


class Presence:
    def __init__(
        self, engine: Engine, key: bytes, value: bytes, ttl: float, options: Options
    ) -> None:
        self.error: RingfortError | None = None
        self._engine = engine
        self._key, self._value, self._ttl = key, value, ttl
        self._interval = ttl / 3
        self._options = options
        self._may_exist = False
        self._task: asyncio.Task[None] | None = None
        self._writing = asyncio.Lock()

    async def open(self) -> None:
        began = clock.since_boot()
        put = Put(self._key, self._value, ttl=self._ttl)
        async with self._writing:
            self._may_exist = True
            try:
                await self._engine.call(put, self._options, alone=True)
            except RingfortError as error:
                self._may_exist = error.outcome != "not_applied"
                raise
        self._task = self._engine.scope.spawn(lambda: self._renew(began + self._interval))

    async def close(self) -> None:
        """Deletes the key, unless the key has another value. It can be repeated."""
        # A put that is under way could arrive after the delete.
        async with self._writing:
            await stop(self._task)
            if not self._may_exist or self._engine.scope.is_closed:
                return
            with suppress(PreconditionFailedError):
                delete = Delete(self._key, if_value=self._value)
                await self._engine.call(delete, self._options, alone=True)
            self._may_exist, self.error = False, None

    async def abandon(self) -> None:
        """Undoes an `open` that has failed or was interrupted."""
        try:
            await self.close()
        except RingfortError as error:
            logging.getLogger("ringfort").warning("A key may stay until it expires: %s", error)

    async def _write(self, options: Options) -> None:
        async with self._writing:
            try:
                expire = Expire(self._key, self._ttl, if_value=self._value)
                await self._engine.call(expire, options, alone=True)
            except (KeyNotFoundError, PreconditionFailedError):
                put = Put(self._key, self._value, ttl=self._ttl, if_exists=False)
                await self._engine.call(put, options, alone=True)

    async def _renew(self, due: float) -> None:
        # A request that hangs must leave time for another one.
        options = Options(min(self._options.timeout, self._interval))
        try:
            while True:
                await clock.sleep_until(due)
                due = clock.since_boot() + self._interval
                try:
                    await self._write(options)
                    self.error = None
                except RingfortError as error:
                    if self.error is None:
                        message = "A key was not renewed, and may expire. The client retries: %s"
                        logging.getLogger("ringfort").warning(message, error)
                    self.error = error
                    if not isinstance(error, PreconditionFailedError):
                        pause = clock.jittered(min(self._interval / 4, _RETRY_PAUSE_MAX))
                        due = clock.since_boot() + pause
        finally:
            self.error = closed("the key is no longer renewed")
