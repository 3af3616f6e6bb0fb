"""Translates between the suite's JSON and the SDK's types."""

import json
import sys
import threading
from base64 import b64decode, b64encode
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import ringfort

Json = dict[str, Any]

_BINARY = {"key", "value", "prefix", "start", "end", "suffix", "stream", "channel", "if_value"}
_BINARY |= {"channel_prefix"}
_NUMBERS = {"by", "min", "max"}
_RESULTS = {"delete": "deleted", "append": "id"}
OPERATIONS: Json = {
    "get": ringfort.Get,
    "put": ringfort.Put,
    "delete": ringfort.Delete,
    "increment": ringfort.Increment,
    "expire": ringfort.Expire,
    "publish": ringfort.Publish,
    "append": ringfort.Append,
}

_output = threading.Lock()


def parse(line: str) -> Json:
    command: Json = json.loads(line)
    # These members are not what their names mean in other commands.
    verbatim = select(command, "json", *(["start"] if command["do"] == "configure_group" else []))
    decoded: Json = _decode({name: it for name, it in command.items() if name not in verbatim})
    return {"json": None} | decoded | {name: it for name, it in verbatim.items() if it is not None}


def write(message: Json) -> None:
    line = json.dumps(message, default=lambda data: b64encode(data).decode())
    with _output:
        sys.stdout.write(line + "\n")
        sys.stdout.flush()


def emit(command: Json, event: Json) -> None:
    write({"handle": command["handle"], "event": event})


def select(command: Json, *names: str) -> Json:
    return {name: command[name] for name in names if name in command}


def keywords(op: Json) -> Json:
    """Returns the arguments of an operation that follow its key."""
    given = {name: value for name, value in op.items() if name not in ("op", "key")}
    return {"ttl": None} | given if op["op"] == "expire" else given


def operation(op: Json) -> ringfort.Operation[Any]:
    built: ringfort.Operation[Any] = OPERATIONS[op["op"]](op["key"], **keywords(op))
    return built


def effect(op: Json, result: object) -> Json | None:
    if isinstance(result, ringfort.RingfortError):
        return {"error": error(result)}
    if isinstance(result, ringfort.Item):
        ttl_ms = None if result.ttl is None else milliseconds(result.ttl)
        return {"value": result.value, "version": result.version, "ttl_ms": ttl_ms}
    if op["op"] == "increment":
        return {"number": str(result)}
    return None if result is None else {_RESULTS.get(op["op"], "version"): result}


def stream_info(info: ringfort.StreamInfo | None) -> Json | None:
    if info is None:
        return None
    counts = ("backlog", "pending", "waiting", "dead", "missed", "max_deliveries")
    groups = [
        {
            **fields(group, "name", "jitter", "delayed", *counts),
            "backoff_ms": milliseconds(group.backoff),
        }
        for group in info.groups
    ]
    names = ("first_id", "last_id", "messages", "generation", "retain", "delayed")
    return {**fields(info, *names), "groups": groups}


def unfinished(message: ringfort.UnfinishedMessage, command: Json) -> Json:
    item = fields(message, "id", "deliveries")
    if command.get("details") and command["do"] in ("dead", "waiting"):
        item |= fields(message, "error", "failed_at_ms")
    if command.get("details") and message.delay is not None:
        item["delay_ms"] = milliseconds(message.delay)
    return item


def milliseconds(duration: timedelta) -> int:
    return duration // timedelta(milliseconds=1)


def fields(source: object, *names: str) -> Json:
    return {name: getattr(source, name) for name in names}


def error(failure: BaseException, ops: Sequence[Json] = ()) -> Json:
    """`ops` are those of the command that has failed."""
    if not isinstance(failure, ringfort.RingfortError):
        return {"code": "driver", "message": repr(failure)}
    names = ("code", "cause_name", "outcome", "key", "current_version", "failed_op", "failed_check")
    described = {"message": str(failure), **fields(failure, *names)}
    if isinstance(failure, ringfort.BatchError):
        described["results"] = list(map(effect, ops, failure.results))
    return described


def _decode(members: Any) -> Any:
    if isinstance(members, list):
        return [_decode(member) for member in members]
    if not isinstance(members, dict):
        return members
    decoded: Json = {}
    for name, value in members.items():
        if value is None:
            if name.startswith("if_"):
                decoded[name] = None
        elif name.endswith("_ms"):
            decoded[name.removesuffix("_ms")] = timedelta(milliseconds=value)
        elif name in _BINARY:
            decoded[name] = b64decode(value)
        else:
            decoded[name] = int(value) if name in _NUMBERS else _decode(value)
    return decoded
