"""The application for Celery. The variable `VARIANTS` can list these words:

rolling    adds the manual's settings for rolling upgrades
prefork    gives each worker two processes, and lets each task take 100 ms
"""

import os
import sys
import time

from celery import Celery
from redis import Redis

from . import HOST, PORT, SENTINEL_PORTS, TIMEOUT_SECONDS, produce, record

sentinels = ";".join(f"sentinel://{HOST}:{port}" for port in SENTINEL_PORTS)
app = Celery(broker=sentinels or f"redis://{HOST}:{PORT}/0")
app.conf.broker_transport_options = {"socket_timeout": TIMEOUT_SECONDS, "master_name": "primary"}
app.conf.task_acks_late = True

variants = os.environ.get("VARIANTS", "").split()
flags = ["--pool=prefork", "--concurrency=2"] if "prefork" in variants else ["--pool=solo"]
if "rolling" in variants:
    app.conf.broker_transport_options["retry_on_timeout"] = True
    app.conf.update(
        worker_enable_remote_control=False,
        result_backend=f"redis://{HOST}:{PORT}/0",
        worker_deduplicate_successful_tasks=True,
    )
    flags += ["--without-gossip", "--without-mingle"]


@app.task(name="job")
def job(number: int) -> None:
    if "prefork" in variants:
        time.sleep(0.1)
    record("done", number)


match sys.argv[1:]:
    case ["work"]:
        app.worker_main(["worker", *flags, f"--hostname={os.getpid()}"])
    case ["produce"]:
        produce(lambda number: job.apply_async((number,), task_id=f"job-{number}"))
    case ["empty", count]:
        # Celery cannot enqueue in bulk, so this copies one message.
        job.delay(0)
        client = Redis(HOST, PORT)
        [message] = client.lrange("celery", 0, 0)
        for first in range(1, int(count), 1000):
            client.lpush("celery", *[message] * min(1000, int(count) - first))
        assert app.control.purge() == int(count)
        assert not client.exists("celery")
