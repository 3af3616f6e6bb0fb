"""The application for streaQ. The producer also waits for the results of some jobs."""

import sys

from anyio.from_thread import start_blocking_portal
from streaq import Worker

from . import HOST, PORT, produce, record

worker: Worker[None] = Worker(f"redis://{HOST}:{PORT}/0")


@worker.task
async def job(number: int) -> int:
    record("done", number)
    return -number


async def call(number: int) -> None:
    task = await job.enqueue(number)
    # Waiting for every result would run only one job at a time.
    if number % 25 == 0:
        assert (await task.result(timeout=60)).result == -number


match sys.argv[1:]:
    case ["work"]:
        worker.run_sync()
    case ["produce"]:
        with start_blocking_portal() as portal, portal.wrap_async_context_manager(worker):
            produce(lambda number: portal.call(call, number))
