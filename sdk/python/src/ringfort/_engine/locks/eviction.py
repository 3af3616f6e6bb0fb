"""Locks are refused where a node evicts: their deadlines are the earliest, so they go first."""

from ringfort._engine.engine import Engine
from ringfort._options import Options
from ringfort._wire import Answer, Request
from ringfort.errors import LockRefusedError


class EvictionUnknownError(LockRefusedError):
    """A node has not said whether it evicts. That passes if the node has just started."""


async def check(engine: Engine, options: Options) -> None:
    request = Request("GET", "/v1/cluster/nodes", _judge)
    if refusal := await engine.send(request, options, alone=True):
        raise refusal


def _judge(answer: Answer) -> LockRefusedError | None:
    nodes = answer.json()["nodes"]
    for node in nodes:
        if node.get("evicts"):
            return LockRefusedError(
                f"node {node['id']} evicts keys when it is full, and locks would go first: set "
                'storage.when_full to "refuse" on all nodes, or keep locks in another cluster'
            )
    # A node that is down evicts nothing, and must not block all locks.
    unknown = [node for node in nodes if node.get("evicts") is None]
    for node in unknown:
        if node["state"] == "active" or len(unknown) == len(nodes):
            return EvictionUnknownError(
                f"it is not known whether node {node['id']} evicts keys, which would remove locks: "
                "try again, because the node may have just started"
            )
    return None
