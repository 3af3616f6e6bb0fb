"""The events of a watch. It connects again by itself, and drops the changes that repeat."""

import asyncio
import json
from dataclasses import dataclass

from ringfort import _wire
from ringfort._engine import clock
from ringfort._engine.engine import Engine
from ringfort._engine.transport import Lines
from ringfort._options import Options
from ringfort._wire import Request, binary, duration, member
from ringfort.errors import RingfortError, TransientError, UnavailableError
from ringfort.results import Event

STATE = "state"
_PAUSE_MIN = 0.02
_PAUSE_MAX = 2
_REMEMBERED = 10


@dataclass(frozen=True)
class Selector:
    name: bytes
    is_exact: bool
    is_channel: bool = False
    keys_only: bool = False

    def target(self, token: str) -> str:
        query: dict[str, str | bytes] = {"from": token, "encoding": "base64"}
        if not self.is_channel:
            query |= {"key" if self.is_exact else "prefix": self.name}
            return _wire.target("/v1/watch", query | {"keys_only": str(self.keys_only).lower()})
        if self.is_exact and not _wire.changes_in_path(self.name, has_path=True):
            return _wire.target(f"/v1/channels/{_wire.segment(self.name)}", query)
        return _wire.target("/v1/channels", query | {"prefix": self.name})


@dataclass(frozen=True)
class _End:
    token: str


@dataclass(frozen=True)
class _Unknown:
    """A line with a type of a later version."""

    token: str


_Line = Event | _End | _Unknown


class _Versions:
    """The latest version of each key, for at least 10 s and until the token has changed twice."""

    def __init__(self) -> None:
        self._newer: dict[bytes, int] = {}
        self._older: dict[bytes, int] = {}
        self._rotated = clock.since_boot()
        self.resumed: float | None = None
        """When the watch has connected again, for as long as repeats may come."""

    def admit(self, change: Event) -> bool:
        if self._newer.get(change.key, self._older.get(change.key, -1)) >= change.version:
            return False
        self._newer[change.key] = change.version
        return True

    def handle_new_token(self) -> None:
        if self.resumed is None and clock.since_boot() - self._rotated >= _REMEMBERED:
            self._older, self._newer, self._rotated = self._newer, {}, clock.since_boot()

    def handle_progress(self, behind: float) -> None:
        # A line may have waited in the socket, so the time of its reading is not enough.
        if self.resumed and behind < _REMEMBERED / 4 < clock.since_boot() - self.resumed:
            self.resumed = None


class Feed:
    def __init__(self, engine: Engine, selector: Selector, token: str, options: Options) -> None:
        self._engine = engine
        self._selector = selector
        self._token = token
        self._options = options
        self._lines = Lines()
        self._first: _Line | None = None
        self._is_connected = False
        self._owes_reset = False
        self._versions = _Versions()
        self._pause = _PAUSE_MIN
        self.connected_at = 0.0
        """A time of `clock.since_boot` before the present connection was made."""

    async def open(self) -> None:
        """Returns when the first line has arrived."""
        target = self._selector.target(self._token)
        request = Request("GET", target, lambda answer: _decode(answer.body))
        self.connected_at = clock.since_boot()
        try:
            self._first = await self._engine.send(request, self._options, self._lines)
        except RingfortError as error:
            if error.code != "history_gone" or self._token == STATE:
                raise
            self._token, self._owes_reset = STATE, True
            await self.open()
        self._is_connected = True

    async def next(self) -> Event:
        """Outlasts outages. After any other error, a further call tries again."""
        while True:
            while not self._is_connected:
                await self._reconnect()
            # The reset follows the new connection, so that no later message is missed.
            if self._owes_reset:
                self._owes_reset, self._versions = False, _Versions()
                return Event(type="reset", token=STATE)
            line, self._first = self._first or await self._read(), None
            if isinstance(line, _End):
                self._token = line.token
                self._lines.on_failure()
                await self._disconnect()
            elif isinstance(line, _Unknown):
                self._token = line.token
            elif self._admit(line):
                return line

    async def close(self) -> None:
        await self._lines.close()

    async def _disconnect(self) -> None:
        self._is_connected, self._owes_reset = False, self._token == STATE
        await self.close()

    async def _reconnect(self) -> None:
        await asyncio.sleep(clock.jittered(self._pause))
        self._pause = min(2 * self._pause, _PAUSE_MAX)
        try:
            await self.open()
        except TransientError:
            return
        self._versions.resumed = clock.since_boot()

    async def _read(self) -> _Line:
        try:
            return _decode(await self._lines.next())
        except UnavailableError:
            return _End(self._token)
        except (RingfortError, *_wire.MALFORMED) as error:
            await self._disconnect()
            raise _wire.malformed(error) from error

    def _admit(self, event: Event) -> bool:
        is_selected = not self._selector.is_exact or event.key == self._selector.name
        is_new = not event.key or (is_selected and self._versions.admit(event))
        if event.token != self._token:
            self._token = event.token
            self._versions.handle_new_token()
        if event.behind is not None:
            self._pause = _PAUSE_MIN
            self._versions.handle_progress(event.behind.total_seconds())
        return is_new


def _decode(text: bytes) -> _Line:
    line = json.loads(text)
    kind, token = line["type"], member(line, "token", str)
    if kind in ("put", "delete", "expire", "message"):
        return Event(
            type=kind,
            token=token,
            key=binary(line, "channel" if kind == "message" else "key"),
            value=binary(line, "value", b""),
            version=member(line, "version", int),
            ttl=duration(line, "ttl_ms"),
            txn=_wire.optional(line, "txn", str),
        )
    if kind in ("current", "progress"):
        return Event(type=kind, token=token, behind=duration(line, "behind_ms"))
    if kind == "end":
        return _End(STATE if line.get("code") == "history_gone" else token)
    return _Unknown(token)
