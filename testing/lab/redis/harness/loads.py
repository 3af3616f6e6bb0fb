"""The loads of `compare`, as arguments of valkey-benchmark."""

import hashlib
import shlex
from dataclasses import dataclass
from pathlib import Path

from .speed import KEYS

GET_SCRIPT = "return redis.call('GET', KEYS[1])"
JOB_SCRIPT = Path("programs/job.lua").read_text()
SCRIPTS = [GET_SCRIPT, JOB_SCRIPT]
SET = "SET key:__rand_int__ __data__"
GET = "GET key:__rand_int__"
ZADD = "ZADD scores __rand_int__ member:__rand_int__"
# Sequential placeholders count independently, so this adds each member once.
FILL_SCORES = "ZADD scores __rand_int__ member:__rand_1st__"


@dataclass(frozen=True)
class Load:
    command: str
    # Runs once for each key before the measurement.
    fill: str = SET
    clients: int = 50
    pipeline: int = 1
    value_bytes: int = 3
    keys: int = KEYS
    nodes: int = 1
    has_slow_disk: bool = False

    def flags(self, command: str, *more: str) -> str:
        return " ".join([f"-r {self.keys} -d {self.value_bytes} -c {self.clients}", *more, command])


def script(text: str, arguments: str) -> str:
    return shlex.join(["EVALSHA", hashlib.sha1(text.encode()).hexdigest(), "1", *arguments.split()])


LOADS = {
    "set": Load(SET),
    "set-1000-clients": Load(SET, clients=1000),
    "set-slow-disk": Load(SET, has_slow_disk=True),
    "set-pipelined": Load(SET, pipeline=16),
    "incr-pipelined": Load("INCR count:__rand_int__", fill="INCR count:__rand_int__", pipeline=16),
    "get": Load(GET),
    "get-pipelined": Load(GET, pipeline=16),
    "script-pipelined": Load(script(GET_SCRIPT, "key:__rand_int__"), pipeline=16),
    "set-3-nodes": Load(SET, nodes=3),
    "set-3-nodes-pipelined": Load(SET, nodes=3, pipeline=16),
    "set-4k": Load(SET, value_bytes=4096, keys=10_000),
    "get-4k": Load(GET, value_bytes=4096, keys=10_000),
    "set-64k": Load(SET, value_bytes=65_536, keys=1000),
    "get-64k": Load(GET, value_bytes=65_536, keys=1000),
    "zadd": Load(ZADD, fill=FILL_SCORES),
    "zadd-pipelined": Load(ZADD, fill=FILL_SCORES, pipeline=16),
    "lpush": Load("LPUSH list __data__"),
    "xadd": Load("XADD stream * field __data__"),
    "hset": Load("HSET hash field:__rand_int__ __data__", fill="HSET hash field:__rand_int__ 1"),
    "zscore-pipelined": Load("ZSCORE scores member:__rand_int__", fill=FILL_SCORES, pipeline=16),
    "zrange-100": Load("ZRANGE scores 0 99 WITHSCORES", fill=FILL_SCORES),
    "job-script": Load(script(JOB_SCRIPT, "queue: __data__"), value_bytes=100),
}
