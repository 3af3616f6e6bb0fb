"""The requests for streams, except for the append, which is an operation."""

import json

from ringfort._wire import Answer, Request, binary, member, target
from ringfort.results import Claim, Delivery, GroupInfo, Message, Messages, StreamInfo


def read(route: str, after: int, limit: int, wait: float) -> Request[Messages]:
    def decode(answer: Answer) -> Messages:
        page = answer.json()
        items = [Message(id=member(i, "id", int), value=binary(i, "value")) for i in page["items"]]
        return Messages(items, page["first_id"], page["last_id"], page["generation"])

    query = target(route, {"after": after, "limit": limit, "encoding": "base64"})
    return Request("GET", query, decode, wait=wait)


def claim(route: str, limit: int, lease: str, wait: float) -> Request[Claim]:
    def decode(answer: Answer) -> Claim:
        page = answer.json()
        items = [
            Delivery(
                id=member(item, "id", int),
                value=binary(item, "value"),
                receipt=member(item, "receipt", str),
                deliveries=member(item, "deliveries", int),
            )
            for item in page["items"]
        ]
        return Claim(items, page.get("expired", []))

    query = target(route + "/claim", {"limit": limit, "lease": lease, "encoding": "base64"})
    return Request("POST", query, decode, writes=True, wait=wait)


def ack(route: str, receipts: list[str]) -> Request[list[bool]]:
    def decode(answer: Answer) -> list[bool]:
        pairs = zip(receipts, answer.json()["results"], strict=True)
        return [result["status"] == 200 for _, result in pairs]

    body = json.dumps({"receipts": receipts}).encode()
    return Request("POST", route + "/ack", decode, body, writes=True)


def info(route: str) -> Request[StreamInfo]:
    def decode(answer: Answer) -> StreamInfo:
        it = answer.json()
        groups = [GroupInfo(g["name"], g["pending"], g["backlog"]) for g in it["groups"]]
        return StreamInfo(it["first_id"], it["last_id"], it["messages"], it["bytes"], groups)

    return Request("GET", route + "/info", decode)


def delete(route: str) -> Request[bool]:
    """A repetition could hit a new stream or group of the same name."""
    return Request(
        "DELETE",
        route,
        lambda answer: member(answer.json(), "deleted", bool),
        writes=True,
        repeats_in_doubt=False,
    )
