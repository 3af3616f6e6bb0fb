"""Reads through the local cache of redis-py."""

import itertools
import os
import time
from collections.abc import Iterator

from redis import Redis
from redis.cache import CacheConfig

from . import HOST, PORT, TIMEOUT_SECONDS, record

client = Redis(HOST, PORT, protocol=3, cache_config=CacheConfig(), socket_timeout=TIMEOUT_SECONDS)


def prices() -> Iterator[int]:
    while True:
        yield int(client.get("price") or 0)
        time.sleep(0.002)


for price, reads in itertools.groupby(prices()):
    for count, _ in enumerate(reads, 1):
        if count == int(os.environ["READS"]):
            record("seen", price)
