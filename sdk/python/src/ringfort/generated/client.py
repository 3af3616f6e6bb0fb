# Generated from src/ringfort/_asyncio/client.py by `task generate`.
"""The client. It adds the calls that consist of several requests to those for keys."""

import random
from collections.abc import Callable, Iterator, Mapping
from typing import Self, TypeVar

from ringfort import _requests, _stream_requests
from ringfort._arguments import (
    Data,
    Duration,
    as_bytes,
    as_flag,
    as_key,
    as_seconds,
    as_value,
    invalid,
)
from ringfort._engine import clock
from ringfort._engine.feed import STATE, Selector
from ringfort.errors import RingfortError
from ringfort.generated.blocks import Acquirer, Opener
from ringfort.generated.core import Core
from ringfort.generated.kept_key import KeptKey, keep
from ringfort.generated.keys import Keys
from ringfort.generated.lock import Lock, acquire
from ringfort.generated.stream import Stream
from ringfort.generated.transaction import Conflict, Transaction, Updater, run_once, update_once
from ringfort.generated.watch import LocalCopy, OnChange, Watch, open_copy, open_watch
from ringfort.operations import Publish
from ringfort.results import CallReport, StreamInfo

T = TypeVar("T")

_CONFLICTS_TIME_MAX = 30
_CONFLICT_PAUSE_MIN = 0.002
_CONFLICT_PAUSE_MAX = 0.2


class Client(Keys):
    """A client of one cluster. Create one, and share it. It connects with its first call.

    Keys and values are bytes, and a string stands for its UTF-8. A duration is a timedelta, or a
    number of seconds. Failures are raised as `RingfortError`.
    """

    def __init__(
        self,
        url: str | None = None,
        *,
        timeout: Duration | None = None,
        token: Callable[[], str] | None = None,
        trace_context: Callable[[], Mapping[str, str]] | None = None,
        prefix: Data = b"",
        on_call: Callable[[CallReport], object] | None = None,
    ) -> None:
        """Reads the settings.

        Args:
            url: Has all settings. Without it, `RINGFORT_URL` and the related variables apply.
            timeout: The deadline of a call with all its attempts. It replaces that of the URL.
            token: Returns a token: at first, when that is a minute old, and after a 401.
            trace_context: Returns the caller's `traceparent` and `tracestate`, for each call.
            prefix: Precedes the name of each key, channel, stream and lock. Results omit it.
            on_call: Receives a report after each call, in the caller's thread or task.
        """
        super().__init__(Core(url, timeout, token, trace_context, as_bytes(prefix), on_call))

    def __repr__(self) -> str:
        return f"<Client {','.join(self._core.settings.endpoints)}>"

    def __reduce__(self) -> str:
        raise TypeError("a Ringfort client cannot be pickled or copied: create one in each process")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. Calls fail with `ClosedError`, and locks are left to expire."""
        self._core.close()

    def ping(self, *, timeout: Duration | None = None) -> None:
        """Raises an error unless a server answers and accepts the client's credentials."""
        self._core.send("ping", _requests.ping(), timeout)

    def transact(
        self,
        function: Callable[[Transaction], T],
        *,
        timeout: Duration | None = None,
    ) -> T:
        """Runs a function, and commits its writes if nothing that it has read has changed.

        Otherwise it runs the function again, for up to 30 s, so the function should have no other
        effects. Its result or error counts only if its reads were consistent. It does not run again
        after an unknown outcome. The timeout applies to each request.
        """
        return self._despite_conflicts(lambda: run_once(self, function, timeout))

    def update(
        self, key: Data, function: Updater, *, timeout: Duration | None = None
    ) -> bytes | None:
        """Replaces a value by the function's result, and returns the new value.

        The function receives None for an absent key. If it returns `ringfort.DELETE`, the key is
        deleted, and the call returns None. If it returns None, the call fails and changes nothing.

        The time to live stays. After a conflict the function runs again, as in `transact`.
        """
        name = as_key(key)
        return self._despite_conflicts(lambda: update_once(self, name, function, timeout))

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        with_state: bool = False,
        after: str | None = None,
        keys_only: bool = False,
    ) -> Opener[Watch]:
        """Watches a key or a prefix. No change after the start of the block is missed.

        `with_state` begins with the existing items, and `after` behind the token of an event.
        Handle the events `expire` and `reset` too, or use `local_copy`, which does that for you.
        """
        if as_flag("with_state", with_state) and after is not None:
            raise invalid("a watch takes with_state or after, not both")
        keys_only = as_flag("keys_only", keys_only)
        selector = Selector(_name(key, prefix), key is not None, keys_only=keys_only)
        return Opener(lambda: open_watch(self._core, selector, STATE if with_state else after))

    def local_copy(self, prefix: Data, *, on_change: OnChange | None = None) -> Opener[LocalCopy]:
        """Copies all keys with a prefix, and keeps the copy current until it is closed.

        After each later change, `on_change` receives the key and its item, or None if the key is
        gone. The copy waits for that callback, and logs its errors.
        """
        name = as_bytes(prefix)
        return Opener(lambda: open_copy(self._core, name, on_change))

    def publish(
        self,
        channel: Data,
        value: Data,
        *,
        idempotency_key: str | None = None,
        timeout: Duration | None = None,
    ) -> int:
        """Sends a message to the subscribers of a channel, and returns its version."""
        return self._core.call(Publish(channel, value), timeout, idempotency_key)

    def subscribe(
        self, channel: Data | None = None, *, prefix: Data | None = None, after: str | None = None
    ) -> Opener[Watch]:
        """Watches a channel, or all with a prefix. After a `reset`, messages are lost."""
        selector = Selector(_name(channel, prefix), channel is not None, is_channel=True)
        return Opener(lambda: open_watch(self._core, selector, after))

    def stream(self, name: Data) -> Stream:
        """Returns the stream with this name. This sends no request."""
        return Stream(self._core, name)

    def streams(
        self, prefix: Data = b"", *, timeout: Duration | None = None
    ) -> Iterator[tuple[bytes, StreamInfo]]:
        """Yields the name and state of each stream. The timeout applies to each page."""
        cursor = None
        while True:
            request = _stream_requests.streams(self._prefix, as_bytes(prefix), cursor)
            listed, cursor = self._core.send("streams", request, timeout)
            for entry in listed:
                yield entry
            if cursor is None:
                return

    def keep_alive(self, key: Data, value: Data, ttl: Duration = 30) -> Opener[KeptKey]:
        """Sets a key, and renews the key until the end of the block, or until its `close`.

        The key is then deleted. If the program dies, the key expires within `ttl`.
        """
        name, content, seconds = as_key(key), as_value(value), as_seconds("ttl", ttl)
        return Opener(lambda: keep(self._core, name, content, seconds))

    def lock(
        self, key: Data, *, ttl: Duration = 30, wait: Duration | None = None
    ) -> Acquirer[Lock]:
        """Waits for a lock, and holds it until the end of the block, or until its `release`.

        It outlives a holder that dies by `ttl`: 1 s to 1 day. `LockHeldError` is raised when `wait`
        is over. A loss does not interrupt the block; its end then raises `LockLostError`.
        """
        return Acquirer(lambda: acquire(self._core, key, None, ttl, wait))

    def elect(
        self, key: Data, value: Data, *, ttl: Duration = 30, wait: Duration | None = None
    ) -> Acquirer[Lock]:
        """Like `lock`, with a value that `leader` returns, such as an address."""
        candidate = as_value(value)
        return Acquirer(lambda: acquire(self._core, key, candidate, ttl, wait))

    def leader(self, key: Data, *, timeout: Duration | None = None) -> bytes | None:
        """Returns the value of the present leader of an election, or None."""
        item = self.get(key, timeout=timeout)
        return None if item is None else item.value.partition(b" ")[2]

    def _despite_conflicts(self, run: Callable[[], tuple[T] | Conflict]) -> T:
        end, pause_max = clock.since_boot() + _CONFLICTS_TIME_MAX, _CONFLICT_PAUSE_MIN
        runs = 0
        try:
            while isinstance(result := run(), Conflict):
                runs += 1
                if clock.since_boot() >= end:
                    raise _gave_up(result, runs)
                retry_at = clock.since_boot() + random.uniform(0, pause_max)
                self._core.runtime().run(clock.sleep_until, retry_at)
                pause_max = min(2 * pause_max, _CONFLICT_PAUSE_MAX)
        except RingfortError as error:
            # A read has failed, so nothing was committed.
            error.outcome = error.outcome or "not_applied"
            raise
        return result[0]


def _gave_up(conflict: Conflict, runs: int) -> RingfortError:
    error, key = conflict.error, conflict.key.decode(errors="backslashreplace")
    message = (
        f"{error.args[0]}; gave up after {_CONFLICTS_TIME_MAX} s of conflicts with other clients, "
        f"in run {runs}, on the key {key!r}"
    )
    error.args, error.key = (message, *error.args[1:]), conflict.key
    return error


def _name(exact: Data | None, prefix: Data | None) -> bytes:
    if exact is not None and prefix is None:
        return as_key(exact)
    if exact is None and prefix is not None:
        return as_bytes(prefix)
    raise invalid("a watch needs either a name or a prefix")
