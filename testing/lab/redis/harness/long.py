"""Measures long programs, and what they cost the other shards."""

import http.client
import json
import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from statistics import median, quantiles

from . import table
from .processes import wait_until
from .servers import HOST, Node, leader, ringfort

SCRIPTS = {
    "set keys": "for i = 1, ARGV[1] do redis.call('set', i, i) end",
    "delete keys": "for i = 1, ARGV[1] do redis.call('del', i) end",
    "fill a sorted set": """for first = 1, ARGV[1], 1000 do
        local words = {}
        for i = 1, 1000 do words[2 * i - 1], words[2 * i] = first + i, first + i end
        redis.call('zadd', 'set', unpack(words)) end""",
    "read it": "return #redis.call('zrange', 'set', 0, -1)",
    "trim half of it": "return redis.call('zremrangebyrank', 'set', 0, ARGV[1] / 2)",
}
WRITE = "local v = ('v'):rep(1e4) for i = 1, 100 * ARGV[1] do redis.call('set', i, v) end"


def scaling(options: Namespace) -> None:
    """Compare the time of long scripts with that for a tenth of the elements."""
    seconds: dict[str, list[float]] = {name: [] for name in SCRIPTS}
    for elements in (options.elements // 10, options.elements):
        with ringfort(options.executable, settings=["limits.redis_program_time=10m"]) as [node]:
            for name, script in SCRIPTS.items():
                seconds[name].append(timed(node, script, elements))
    table.header("script", "a tenth, s", "all, s", "ratio")
    for name, (small, large) in seconds.items():
        table.row(name, f"{small:.2f}", f"{large:.2f}", f"{large / small:.1f}")


def neighbours(options: Namespace) -> None:
    """Measure puts on another shard of the same worker while one script writes much data."""
    table.header("engine", "script, s", "puts", "median, ms", "p99, ms", "elections")
    for engine in ("memory", "lsm"):
        settings = [f"storage.engine={engine}", "server.workers=1", "cluster.shards=6"]
        with ringfort(options.executable, 3, settings) as nodes:
            measure_puts(engine, nodes, options.megabytes)


def measure_puts(engine: str, nodes: list[Node], megabytes: int) -> None:
    # A new cluster transfers leaderships, which would count as elections.
    wait_until("balanced leaders", lambda: sorted(leaders(nodes[0])) == list("001122"))
    node, times = leader(nodes), []
    routes = {key: node.route(key) for key in map(str, range(100))}
    others = [key for key, route in routes.items() if route["shard"] != node.route()["shard"]]
    key = max(others, key=lambda key: routes[key]["leader"] == node.route()["leader"])
    before = elections(nodes)
    connection = http.client.HTTPConnection(HOST, node.http_port, timeout=30)
    with ThreadPoolExecutor() as pool:
        script = pool.submit(timed, node, WRITE, megabytes)
        while not script.done():
            began = time.monotonic()
            connection.request("PUT", f"/v1/kv/{key}", b"value")
            answer = connection.getresponse()
            body = answer.read()
            assert answer.status < 300, body
            times.append(1000 * (time.monotonic() - began))
    figures = (f"{each:.1f}" for each in (median(times), quantiles(times, n=100)[98]))
    table.row(engine, f"{script.result():.1f}", len(times), *figures, elections(nodes) - before)


def leaders(node: Node) -> list[str]:
    return [str(shard.get("leader")) for shard in json.loads(node.get("/v1/cluster"))["shards"]]


def elections(nodes: list[Node]) -> int:
    return int(sum(node.metric("ringfort_raft_elections_total") for node in nodes))


def timed(node: Node, script: str, argument: int) -> float:
    began = time.monotonic()
    with node.client(timeout=600) as client:
        client.eval(script, 0, argument)
    return time.monotonic() - began
