"""Keeps a key alive. Each renewal is a put, which also brings back a key that was lost."""

import asyncio
import logging
from contextlib import suppress

from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.scope import closed, stop
from ringfort._options import Options
from ringfort.errors import PreconditionFailedError, RingfortError
from ringfort.operations import Condition, Delete, Put

_RETRY_PAUSE_MAX = 1


class Presence:
    def __init__(
        self, engine: Engine, key: bytes, value: bytes, ttl: float, options: Options
    ) -> None:
        self.error: RingfortError | None = None
        self._engine = engine
        self._put = Put(key, value, ttl=ttl)
        self._value = value
        self._interval = ttl / 3
        self._options = options
        self._is_own: Condition | None = None
        """Holds while the key is the one that this object has put. None: there is no such key."""
        self._task: asyncio.Task[None] | None = None
        self._writing = asyncio.Lock()

    async def open(self) -> None:
        began = clock.since_boot()
        await self._write(self._options)
        self._task = self._engine.scope.spawn(lambda: self._renew(began + self._interval))

    async def close(self) -> None:
        """Deletes the key, unless another client has written it. It can be repeated."""
        # A put that is under way could arrive after the delete.
        async with self._writing:
            await stop(self._task)
            if self._is_own is None or self._engine.scope.is_closed:
                return
            with suppress(PreconditionFailedError):
                delete = Delete(self._put.key, **self._is_own)
                await self._engine.call(delete, self._options, alone=True)
            self._is_own = self.error = None

    async def abandon(self) -> None:
        """Undoes an `open` that has failed or was interrupted."""
        try:
            await self.close()
        except RingfortError as error:
            logging.getLogger("ringfort").warning("A key may stay until it expires: %s", error)

    async def _write(self, options: Options) -> None:
        async with self._writing:
            earlier, self._is_own = self._is_own, {"if_value": self._value}
            try:
                version = await self._engine.call(self._put, options, alone=True)
            except RingfortError as error:
                if error.outcome == "not_applied":
                    self._is_own = earlier
                raise
            self._is_own = {"if_version": version}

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
                    pause = clock.jittered(min(self._interval / 4, _RETRY_PAUSE_MAX))
                    due = clock.since_boot() + pause
        finally:
            self.error = closed("the key is no longer renewed")
