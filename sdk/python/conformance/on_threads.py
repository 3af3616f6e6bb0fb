"""Runs the driver's commands in threads."""

import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any


def spawn(work: Callable[..., Any], *args: object) -> Future[Any]:
    future: Future[Any] = Future()

    def run() -> None:
        try:
            future.set_result(work(*args))
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def join(future: Future[Any]) -> Any:
    return future.result()


def lines() -> Iterator[str]:
    return iter(sys.stdin)
