"""Calls every gRPC method of Ringfort. docs/reference/grpc.md shows how to generate the client.

It writes and removes keys and streams that begin with "tour/".
Changes of the cluster are dry runs.
"""

import argparse
import uuid
from collections.abc import Callable, Generator
from contextlib import closing
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from grpc_status import rpc_status
from ringfort.v1 import cluster_pb2, kv_pb2, streams_pb2
from ringfort.v1.cluster_pb2_grpc import ClusterStub
from ringfort.v1.kv_pb2_grpc import KVStub
from ringfort.v1.streams_pb2_grpc import StreamsStub

# In seconds. The server stops working on a call when its deadline has passed.
TIMEOUT = 30


def connect(address: str, ca: Path | None, token_file: Path | None) -> grpc.Channel:
    """Opens a channel that can receive the largest answers. gRPC's default limit is 4 MiB."""
    options = [("grpc.max_receive_message_length", 32 << 20)]
    if ca is None and token_file is None:
        return grpc.insecure_channel(address, options)
    credentials = grpc.ssl_channel_credentials(ca.read_bytes() if ca else None)
    if token_file is not None:
        token = grpc.access_token_call_credentials(token_file.read_text().strip())
        credentials = grpc.composite_channel_credentials(credentials, token)
    return grpc.secure_channel(address, credentials, options)


def error_info(error: grpc.RpcError) -> dict[str, str]:
    """Returns the code and the outcome of an error. Empty if the server did not answer."""
    status = rpc_status.from_call(error) if isinstance(error, grpc.Call) else None
    info = ErrorInfo()
    if status is not None and any(detail.Unpack(info) for detail in status.details):
        return dict(info.metadata)
    return {}


def single_keys(kv: KVStub) -> None:
    """Writes a key that expires, changes it with compare-and-set, and removes it."""
    key = b"tour/greeting"
    put = kv_pb2.PutRequest(key=key, value=b"hello")
    put.ttl.FromTimedelta(timedelta(minutes=5))
    kv.Put(put, timeout=TIMEOUT)
    got = kv.Get(kv_pb2.GetRequest(key=key), timeout=TIMEOUT)
    print("get:", got.value, "expires:", got.HasField("ttl"))

    update = kv_pb2.PutRequest(key=key, value=b"hello again", if_version=got.version)
    kv.Put(update, timeout=TIMEOUT)
    try:
        kv.Put(update, timeout=TIMEOUT)
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.ABORTED:
            raise
        info = error_info(error)
        print("put with an old version:", info["code"], info["outcome"])

    print("deleted:", kv.Delete(kv_pb2.DeleteRequest(key=key), timeout=TIMEOUT).deleted)
    print("version of an absent key:", kv.Get(kv_pb2.GetRequest(key=key), timeout=TIMEOUT).version)


def counters(kv: KVStub) -> None:
    """Counts, changes the time to live without the value, and removes the key by its value."""
    key = b"tour/visits"
    counted = kv.Increment(kv_pb2.IncrementRequest(key=key, by=5, max=9), timeout=TIMEOUT)
    expire = kv_pb2.ExpireRequest(key=key)
    expire.ttl.FromTimedelta(timedelta(minutes=5))
    kv.Expire(expire, timeout=TIMEOUT)
    kv.PutKeepingTtl(kv_pb2.PutRequest(key=key, value=b"0"), timeout=TIMEOUT)
    got = kv.Get(kv_pb2.GetRequest(key=key), timeout=TIMEOUT)
    print("counted:", counted.value, "reset:", got.value, "expires:", got.HasField("ttl"))

    delete = kv_pb2.Operation.Delete(key=key)
    ops = [
        kv_pb2.Operation(conditional=kv_pb2.Operation.Conditional(if_value=value, delete=delete))
        for value in (b"5", b"0")
    ]
    results = kv.Batch(kv_pb2.BatchRequest(ops=ops), timeout=TIMEOUT).results
    print("deleted if 5, if 0:", *(result.delete.deleted for result in results))


def safe_retries(kv: KVStub) -> None:
    """Sends writes twice, as after a lost answer. Each is applied once."""
    session = kv.OpenSession(kv_pb2.OpenSessionRequest(), timeout=TIMEOUT).session
    writes = {
        "idempotency key": kv_pb2.PutRequest(key=b"tour/a", idempotency_key=str(uuid.uuid4())),
        "session": kv_pb2.PutRequest(key=b"tour/b", session=session, sequence=1, lowest_open=1),
    }
    for name, put in writes.items():
        first, second = kv.Put(put, timeout=TIMEOUT), kv.Put(put, timeout=TIMEOUT)
        print(f"{name}: replayed {second.replayed}, same version {first.version == second.version}")


def pipe(kv: KVStub) -> None:
    """Sends many requests in one message. Their answers come in any order."""
    message = kv_pb2.PipeRequests()
    for number in range(1, 101):
        message.requests.add(id=number).op.increment.key = b"tour/piped"
    responses = [
        each for some in kv.Pipe(iter([message]), timeout=TIMEOUT) for each in some.responses
    ]
    print(
        "piped:", len(responses), "highest:", max(each.result.increment.value for each in responses)
    )
    kv.Delete(kv_pb2.DeleteRequest(key=b"tour/piped"), timeout=TIMEOUT)


def transaction(kv: KVStub) -> None:
    """Claims a name and counts the claim, or does neither."""
    claim = kv_pb2.TxnRequest(checks=[kv_pb2.Check(key=b"tour/name", if_exists=False)])
    claim.ops.add(put=kv_pb2.Operation.Put(key=b"tour/name", value=b"mine"))
    claim.ops.add(increment=kv_pb2.Operation.Increment(key=b"tour/claims"))
    print("claims:", kv.Txn(claim, timeout=TIMEOUT).results[1].increment.value)
    try:
        kv.Txn(claim, timeout=TIMEOUT)
    except grpc.RpcError as error:
        print("a second claim fails at check", error_info(error)["failed_check"])
    for key in (b"tour/name", b"tour/claims"):
        kv.Delete(kv_pb2.DeleteRequest(key=key), timeout=TIMEOUT)


def follow(
    kv: KVStub, prefix: bytes, copy: dict[bytes, bytes], start: str = "state"
) -> Generator[kv_pb2.WatchResponse, None, None]:
    """Keeps a copy of a prefix up to date, and yields each line after applying it."""
    while True:
        if start == "state":
            copy.clear()
        lines = kv.Watch(kv_pb2.WatchRequest(prefix=prefix, start=start), timeout=TIMEOUT)
        try:
            for line in lines:
                if line.type == line.TYPE_PUT:
                    copy[line.key] = line.value
                elif line.type in (line.TYPE_DELETE, line.TYPE_EXPIRE):
                    copy.pop(line.key, None)
                start = line.token
                yield line
        except grpc.RpcError as error:
            if error_info(error).get("code") != "history_gone":
                raise
            # Changes were missed, so the copy is reset and filled again.
            start = "state"
        finally:
            lines.cancel()


def watch(kv: KVStub) -> None:
    """Watches a prefix, and resumes with a token."""
    flags: dict[bytes, bytes] = {}
    with closing(follow(kv, b"tour/flags/", flags)) as lines:
        token = next(line for line in lines if line.type == line.TYPE_CURRENT).token
    kv.Put(kv_pb2.PutRequest(key=b"tour/flags/dark", value=b"on"), timeout=TIMEOUT)
    kv.Delete(kv_pb2.DeleteRequest(key=b"tour/flags/dark"), timeout=TIMEOUT)

    with closing(follow(kv, b"tour/flags/", flags, token)) as lines:
        changes = (line for line in lines if line.key)
        put, delete = next(changes), next(changes)
    print("watched:", put.key, put.value, kv_pb2.WatchResponse.Type.Name(delete.type))


def folders(kv: KVStub) -> None:
    """Lists the first level of all keys, and counts the keys of each folder."""
    page = kv.List(kv_pb2.ListRequest(delimiter=b"/", end=b"u"), timeout=TIMEOUT)
    for prefix in page.prefixes:
        count = kv.Count(kv_pb2.CountRequest(prefix=prefix), timeout=TIMEOUT).count
        print("folder:", prefix, "keys:", count)


def many_keys(kv: KVStub) -> None:
    """Writes 2,000 keys in atomic batches, deletes a range, and removes the rest in a scan."""
    for tag in (b"x", b"y"):
        batch = kv_pb2.BatchRequest(atomic=True)
        for number in range(1000):
            key = b"tour/{%b}/%d" % (tag, number)
            batch.ops.add(put=kv_pb2.Operation.Put(key=key, value=b"\xff"))
        kv.Batch(batch, timeout=TIMEOUT)

    last = kv.List(kv_pb2.ListRequest(prefix=b"tour/{x}", reverse=True, limit=2), timeout=TIMEOUT)
    print("the last two:", [item.key for item in last.items])
    request, deleted = kv_pb2.DeleteRangeRequest(prefix=b"tour/{y}"), 0
    while True:
        part = kv.DeleteRange(request, timeout=TIMEOUT)
        request.after, deleted = part.next_after, deleted + part.deleted
        if not part.next_after:
            break
    print("deleted by prefix:", deleted)

    removed = 0
    for page in kv.Scan(kv_pb2.ScanRequest(prefix=b"tour/", keys_only=True)):
        ops = [kv_pb2.Operation(delete=kv_pb2.Operation.Delete(key=i.key)) for i in page.items]
        if not ops:
            continue
        # Without `atomic`, each operation has a status of its own.
        for result in kv.Batch(kv_pb2.BatchRequest(ops=ops), timeout=TIMEOUT).results:
            if result.status.code != 0:
                raise RuntimeError(result.status.message)
            removed += result.delete.deleted
    print("scanned and removed:", removed)


def job_queue(streams: StreamsStub) -> None:
    """Sets up a queue, lets a job fail until it is dead, and retries the job."""
    stream, group = b"tour/jobs", "workers"
    retention = streams_pb2.SetRetentionRequest(
        stream=stream, retain=streams_pb2.RETENTION_UNACKNOWLEDGED
    )
    streams.SetRetention(retention, timeout=TIMEOUT)
    settings = streams_pb2.ConfigureGroupRequest(stream=stream, group=group, max_deliveries=1)
    streams.ConfigureGroup(settings, timeout=TIMEOUT)
    update = streams_pb2.UpdateGroupRequest(stream=stream, group=group, jitter=True)
    updated = streams.UpdateGroup(update, timeout=TIMEOUT)
    print("max deliveries:", updated.max_deliveries, "jitter:", updated.jitter)
    for value, delay in ((b"soon", timedelta(milliseconds=50)), (b"later", timedelta(hours=1))):
        append = streams_pb2.AppendRequest(stream=stream, value=value)
        append.delay.FromTimedelta(delay)
        streams.Append(append, timeout=TIMEOUT)
    read = streams.Read(streams_pb2.ReadRequest(stream=stream), timeout=TIMEOUT)
    print("appended:", *(message.value for message in read.messages))

    claim = streams_pb2.ClaimRequest(stream=stream, group=group)
    claim.wait.FromTimedelta(timedelta(seconds=20))
    receipts = [job.receipt for job in streams.Claim(claim, timeout=TIMEOUT).deliveries]
    extend = streams_pb2.ExtendRequest(stream=stream, group=group, receipts=receipts)
    streams.Extend(extend, timeout=TIMEOUT)
    page = streams_pb2.ListDeliveriesRequest(stream=stream, group=group)
    pending = [item.id for item in streams.ListPending(page, timeout=TIMEOUT).items]
    release = streams_pb2.ReleaseRequest(stream=stream, group=group, receipts=receipts)
    streams.Release(release, timeout=TIMEOUT)
    dead = [item.id for item in streams.ListDead(page, timeout=TIMEOUT).items]
    print("pending:", pending, "and then dead:", dead)

    ids = streams_pb2.IdsRequest(stream=stream, group=group, ids=dead)
    streams.Retry(ids, timeout=TIMEOUT)
    receipts = [job.receipt for job in streams.Claim(claim, timeout=TIMEOUT).deliveries]
    ack = streams_pb2.AckRequest(stream=stream, group=group, receipts=receipts)
    acknowledged = streams.Ack(ack, timeout=TIMEOUT).found
    discarded = streams.Discard(ids, timeout=TIMEOUT).found
    print("retried and acknowledged:", *acknowledged, "left to discard:", *discarded)
    look_at_the_rest(streams, stream, group)
    discard_what_was_seen(streams, stream, group)
    clean_up(streams, stream, group)


def look_at_the_rest(streams: StreamsStub, stream: bytes, group: str) -> None:
    """Lists the unfinished jobs, and finds no dead job to retry or discard."""
    page = streams_pb2.ListDeliveriesRequest(stream=stream, group=group)
    listings = (streams.ListDelayed, streams.ListBacklog, streams.ListWaiting)
    ids = [[item.id for item in listing(page, timeout=TIMEOUT).items] for listing in listings]
    print("delayed, backlog and waiting:", *ids)
    all_dead = streams_pb2.AllDeadRequest(stream=stream, group=group)
    retried = streams.RetryAll(all_dead, timeout=TIMEOUT).count
    discarded = streams.DiscardAll(all_dead, timeout=TIMEOUT).count
    print("dead jobs retried:", retried, "and discarded:", discarded)


def discard_what_was_seen(streams: StreamsStub, stream: bytes, group: str) -> None:
    """Looks a job up by its id. A discard that expects a dead job spares this delayed job."""
    name = streams_pb2.MessageState.Name
    find = streams_pb2.FindMessageRequest(stream=stream, id=2)
    found = streams.FindMessage(find, timeout=TIMEOUT)
    request = streams_pb2.ConditionalRequest(stream=stream, group=group, ids=[2])
    request.if_state, request.if_generation = streams_pb2.MESSAGE_STATE_DEAD, found.generation
    retried = streams.RetryIf(request, timeout=TIMEOUT).count
    refused = streams.DiscardIf(request, timeout=TIMEOUT).refused[0]
    print("found:", name(found.groups[0].state), "retried:", retried)
    print("not discarded:", refused.id, name(refused.state))


def clean_up(streams: StreamsStub, stream: bytes, group: str) -> None:
    """Trims a stream, which makes its group miss a job, and deletes both."""
    trimmed = streams.Trim(streams_pb2.TrimRequest(stream=stream, keep=0), timeout=TIMEOUT).trimmed
    info = streams.GetInfo(streams_pb2.StreamRequest(stream=stream), timeout=TIMEOUT)
    print("trimmed:", trimmed, "missed:", info.groups[0].missed)
    streams.DeleteGroup(streams_pb2.GroupRequest(stream=stream, group=group), timeout=TIMEOUT)
    listed = streams.ListStreams(streams_pb2.ListStreamsRequest(prefix=b"tour/"), timeout=TIMEOUT)
    print("streams:", *(each.name for each in listed.streams))
    streams.DeleteStream(streams_pb2.StreamRequest(stream=stream), timeout=TIMEOUT)


def administration(cluster: ClusterStub) -> None:
    """Reads the state of the cluster, and asks what some changes would do."""
    status = cluster.GetStatus(cluster_pb2.GetStatusRequest(), timeout=TIMEOUT)
    nodes = cluster.ListNodes(cluster_pb2.ListNodesRequest(), timeout=TIMEOUT).nodes
    shards = cluster.ListShards(cluster_pb2.ListShardsRequest(), timeout=TIMEOUT).shards
    print(f"{len(nodes)} nodes, {len(shards)} shards, {status.settings.replication_factor} copies")
    route = cluster.Route(cluster_pb2.RouteRequest(key=b"tour/a"), timeout=TIMEOUT)
    print(f"tour/a has the token {route.token:016x} in shard {route.shard.id}")

    node = cluster_pb2.NodeChangeRequest(node=nodes[0].id, dry_run=True)
    update = cluster_pb2.UpdateSettingsRequest(dry_run=True)
    update.settings.balancer_paused = True
    try_change("drain", partial(cluster.DrainNode, node))
    try_change("cancel the drain", partial(cluster.CancelDrain, node))
    try_change("remove", partial(cluster.RemoveNode, node))
    try_change("pause the balancer", partial(cluster.UpdateSettings, update))


def try_change(name: str, call: Callable[..., cluster_pb2.ChangeResponse]) -> None:
    """Prints whether the state of the cluster allows a change."""
    try:
        call(timeout=TIMEOUT)
    except grpc.RpcError as error:
        if error_info(error).get("code") != "conflict":
            raise
        print(f"{name}: not possible now")
    else:
        print(f"{name}: possible")


def standard_services(channel: grpc.Channel) -> None:
    """Uses the health service and reflection."""
    # The published type stubs of this class lack its methods.
    health: Any = health_pb2_grpc.HealthStub(channel)
    request = health_pb2.HealthCheckRequest()
    name_of = health_pb2.HealthCheckResponse.ServingStatus.Name
    watch = health.Watch(request, timeout=TIMEOUT)
    checked, watched = health.Check(request, timeout=TIMEOUT), next(watch)
    watch.cancel()
    print("health:", name_of(checked.status), name_of(watched.status))

    schemas = DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
    service = schemas.FindServiceByName("ringfort.v1.KV")
    print("methods:", *(method.name for method in service.methods))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", help="HOST:PORT of a node or a router")
    parser.add_argument("--ca", type=Path, help="use TLS, and trust this certificate authority")
    parser.add_argument("--token-file", type=Path, help="use TLS, and send this bearer token")
    arguments = parser.parse_args()
    with connect(arguments.address, arguments.ca, arguments.token_file) as channel:
        kv = KVStub(channel)
        single_keys(kv)
        counters(kv)
        safe_retries(kv)
        pipe(kv)
        transaction(kv)
        watch(kv)
        folders(kv)
        many_keys(kv)
        job_queue(StreamsStub(channel))
        administration(ClusterStub(channel))
        standard_services(channel)


if __name__ == "__main__":
    main()
