"""The application for RQ."""

import sys

from redis import Redis, Sentinel
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, SimpleWorker

from . import HOST, PORT, SENTINEL_PORTS, TIMEOUT_SECONDS, produce, record

retry = Retry(ConstantBackoff(0.5), 20)
if SENTINEL_PORTS:
    sentinel = Sentinel([(HOST, port) for port in SENTINEL_PORTS])
    connection = sentinel.master_for("primary", socket_timeout=TIMEOUT_SECONDS, retry=retry)
else:
    connection = Redis.from_url(
        f"redis://{HOST}:{PORT}/0", socket_timeout=TIMEOUT_SECONDS, retry=retry
    )
queue = Queue(connection=connection)

match sys.argv[1:]:
    case ["work"]:
        SimpleWorker([queue], connection=connection).work(logging_level="WARNING")
    case ["produce"]:
        produce(lambda number: queue.enqueue(record, "done", number, job_id=f"job-{number}"))
    case ["empty", count]:
        for first in range(0, int(count), 500):
            numbers = range(first, min(first + 500, int(count)))
            queue.enqueue_many([Queue.prepare_data(record, ("done", n)) for n in numbers])
        assert len(queue) == int(count)
        queue.empty()
        assert queue.is_empty()
