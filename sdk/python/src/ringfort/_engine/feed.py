"""The events of a watch. It connects again by itself, and drops the changes that repeat."""

import asyncio
import json
from dataclasses import dataclass, replace
from itertools import islice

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
_VERSIONS_MAX = 250_000
"""Of each of the three maps of `_Versions`. A change whose key was forgotten may come twice."""


@dataclass(frozen=True)
class Selector:
    name: bytes
    is_exact: bool
    is_channel: bool = False
    keys_only: bool = False

    def target(self, scope: bytes, token: str) -> str:
        name = scope + self.name
        query: dict[str, str | bytes] = {"from": token, "encoding": "base64"}
        if not self.is_channel:
            query |= {"key" if self.is_exact else "prefix": name}
            return _wire.target("/v1/watch", query | {"keys_only": str(self.keys_only).lower()})
        if self.is_exact and not _wire.changes_in_path(name, has_path=True):
            return _wire.target(f"/v1/channels/{_wire.segment(name)}", query)
        return _wire.target("/v1/channels", query | {"prefix": name})


@dataclass(frozen=True)
class _End:
    token: str


@dataclass(frozen=True)
class _Unknown:
    """A line with a type of a later version."""

    token: str


_Line = Event | _End | _Unknown


class _Versions:
    """The latest version of each key, for at least 10 s and until the token has changed twice.

    A new connection can repeat only what earlier ones have delivered. Those versions are set aside
    until the watch has caught up, so the memory of a watch that stays behind does not grow.
    """

    def __init__(self) -> None:
        self._newer: dict[bytes, int] = {}
        self._older: dict[bytes, int] = {}
        self._set_aside: dict[bytes, int] = {}
        self._rotated = self._resumed = clock.since_boot()

    def admit(self, change: Event) -> bool:
        for versions in (self._newer, self._older, self._set_aside):
            if versions.get(change.key, -1) >= change.version:
                return False
        if len(self._newer) >= _VERSIONS_MAX:
            self._rotate()
        self._newer[change.key] = change.version
        return True

    def handle_resumption(self) -> None:
        known = self._set_aside | self._older | self._newer
        self._set_aside = dict(islice(known.items(), max(0, len(known) - _VERSIONS_MAX), None))
        self._older, self._newer, self._resumed = {}, {}, clock.since_boot()

    def handle_new_token(self) -> None:
        if clock.since_boot() - self._rotated >= _REMEMBERED:
            self._rotate()

    def handle_progress(self, behind: float) -> None:
        # A line may have waited in the socket, so the time of its reading is not enough.
        if behind < _REMEMBERED / 4 < clock.since_boot() - self._resumed:
            self._set_aside.clear()

    def _rotate(self) -> None:
        self._older, self._newer, self._rotated = self._newer, {}, clock.since_boot()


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

    @property
    def received(self) -> int:
        """Grows with each byte that is taken from a connection."""
        return self._lines.received

    async def open(self) -> None:
        """Returns when the first line has arrived."""
        target = self._selector.target(self._engine.prefix, self._token)
        key = self._selector.name if self._selector.is_exact else None
        request = Request("GET", target, lambda answer: _decode(answer.body), key=key)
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
            # A key that equals the client's prefix has no name in this client.
            elif isinstance(line, _Unknown) or (line.key and line.key == self._engine.prefix):
                self._token = line.token
            elif self._admit(event := self._without_prefix(line)):
                return event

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
        self._versions.handle_resumption()

    async def _read(self) -> _Line:
        try:
            return _decode(await self._lines.next())
        except UnavailableError:
            return _End(self._token)
        except (RingfortError, *_wire.MALFORMED) as error:
            await self._disconnect()
            raise _wire.malformed(error) from error

    def _without_prefix(self, event: Event) -> Event:
        prefix = self._engine.prefix
        return replace(event, key=event.key.removeprefix(prefix)) if prefix else event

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
