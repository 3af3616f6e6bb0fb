# Generated from src/ringfort/_asyncio/watch.py by `task generate`.
"""Watches and local copies."""

from datetime import timedelta
from typing import Self

from ringfort._arguments import Data, Duration, as_bytes, as_wait
from ringfort._engine import clock
from ringfort._engine.copier import Copier
from ringfort._engine.watcher import Watcher
from ringfort._on_threads import Runtime
from ringfort.errors import RingfortError
from ringfort.results import Event, Item


class Watch:
    """An iterator of events. It connects again by itself, and drops repeats.

    It raises an error only if a server refuses it for a reason that does not pass, and then ends.
    """

    def __init__(self, runtime: Runtime, watcher: Watcher) -> None:
        self._runtime = runtime
        self._watcher = watcher

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        event = self.poll(None)
        if event is None:
            raise StopIteration
        return event

    def poll(self, wait: Duration | None = 0) -> Event | None:
        """Returns the next event, or None if the wait is over or the watch has ended."""
        return self._runtime.run(self._watcher.next, as_wait(wait))

    def close(self) -> None:
        """Ends the watch, and an iteration that waits for it."""
        self._runtime.end(self._watcher.close)


class LocalCopy:
    """A prefix in memory. Its reads send no request, and go on while no server answers.

    It may show a part of a transaction before the rest.
    """

    def __init__(self, runtime: Runtime, copier: Copier) -> None:
        self._runtime = runtime
        self._copier = copier

    def get(self, key: Data) -> Item | None:
        """Returns the item of a key, or None."""
        return self._copier.items.get(as_bytes(key))

    def items(self) -> list[Item]:
        """Returns all items, in the order of their keys."""
        return sorted(self._copier.items.copy().values(), key=lambda item: item.key)

    @property
    def staleness(self) -> timedelta:
        """It has all changes that were acknowledged this long ago: usually a few seconds."""
        return timedelta(seconds=clock.since_boot() - self._copier.confirmed)

    @property
    def error(self) -> RingfortError | None:
        """Why the servers refuse its watch, such as a missing permission."""
        return self._copier.error

    def wait_changed(self, wait: Duration | None = None) -> bool:
        """Waits until the items or the error have changed since the last call of this method.

        Returns False if the wait is over first.
        """
        return self._runtime.run(self._copier.wait_changed, as_wait(wait))
