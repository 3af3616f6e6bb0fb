# Generated from src/ringfort/_asyncio/blocks.py by `task generate`.
"""Opens watches, local copies, locks and kept keys, with or without a `with` block.

These classes are not generators, because the garbage collector ends the block of a generator. It
would release a lock that the program still holds.
"""

import copy
from collections.abc import Callable
from contextlib import ContextDecorator
from typing import Generic, Protocol, Self, TypeVar


class _Handle(Protocol):
    def _leave(self, error: BaseException | None) -> None:
        """Ends the object at the end of its block, which may have raised an error."""


T = TypeVar("T", bound=_Handle)


class Block(ContextDecorator, Generic[T]):
    def __init__(self, begin: Callable[[], T]) -> None:
        self._begin = begin
        self._is_used = False
        self._handle: T | None = None

    def __enter__(self) -> T:
        if self._is_used:
            raise RuntimeError("this block was already entered: ask the client for another one")
        self._is_used = True
        self._handle = self._begin()
        return self._handle

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        handle, self._handle = self._handle, None
        if handle is not None:
            handle._leave(error)

    def _recreate_cm(self) -> Self:
        """Each call of a decorated function gets a block of its own."""
        return copy.copy(self)


class Opener(Block[T]):
    """Use this object in a `with` statement, or call `open`."""

    def open(self) -> T:
        """Opens the object without a block. Call its `close` when you no longer need it."""
        return self._begin()


class Acquirer(Block[T]):
    """Use this object in a `with` statement, or call `acquire`."""

    def acquire(self) -> T:
        """Waits for the lock. You hold it until you call its `release`, or close the client."""
        return self._begin()
