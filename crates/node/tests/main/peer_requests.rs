//! Messages from other nodes are validated, and responses to them are not lost.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::CreatedGroups;
use ringfort_disk::Lane;
use ringfort_node::{UnsentReason, WorkerLimits};
use ringfort_proto::peer::{CoalescedHeartbeat, CoalescedHeartbeatAck, Frame};
use ringfort_proto::{ForwardResult, ForwardedRequest, ForwardedResponse, RequestId, ShardKeys};
use ringfort_request::{
    Code, Condition, Consistency, Done, Get, GetResult, Identity, Operation, Principal, Request,
    RequestResult, Response, Trace, Write,
};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::{SimNode, SimNodeOptions};
use ringfort_types::{Epoch, Key, Monotonic, NodeNumber, Outcome, ShardId};

use crate::support::{SHARDS, key, options, shard_of};

const FROM: NodeNumber = NodeNumber(1);

fn ask(node: &mut SimNode, shard: ShardId, requests: impl IntoIterator<Item = Request>) {
    let forward = |(id, request)| ForwardedRequest {
        id: RequestId::new(0, id),
        shard,
        replica: None,
        epoch: Epoch(1),
        timeout: Duration::from_secs(5),
        principal: Principal::default(),
        trace: Trace::default(),
        request,
    };
    let requests =
        (0..).zip(requests).map(|pair| forward(pair).into_wire(&ShardKeys::new(SHARDS))).collect();
    let now = node.now;
    node.worker().handle_frame(now, FROM, Frame { requests, ..Frame::default() });
    node.settle().unwrap();
}

/// Sends a forwarded put for the given shard to a node, and returns the response.
fn put(node: &mut SimNode, key: Key, value: Bytes, shard: ShardId) -> RequestResult {
    let operation = Operation::Put { key, value, ttl: None, condition: Condition::Always };
    ask(node, shard, [Request::Write(Write { operation, identity: Identity::None })]);
    let mut answers = take_answers(node, usize::MAX);
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

/// Takes a node's responses over a connection that accepts at most `frames_max` frames.
fn take_answers(node: &mut SimNode, frames_max: usize) -> Vec<RequestResult> {
    let (mut taken, mut frames) = (Vec::new(), 0);
    let now = node.now;
    while let Some((to, channel, frame)) = node.poll_frame() {
        assert_eq!(to, FROM);
        if frames == frames_max {
            node.worker().handle_unsent(now, to, channel, frame, UnsentReason::Full);
            continue;
        }
        frames += 1;
        taken.extend(frame.responses);
    }
    let result = |answer| match ForwardedResponse::try_from(answer).unwrap().result {
        ForwardResult::Served { response, .. } => Ok(response),
        ForwardResult::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    };
    taken.into_iter().map(result).collect()
}

/// A key that is stored in the wrong shard could not be found.
#[test]
fn a_request_for_the_wrong_shard_is_refused() {
    let mut node =
        SimNode::start(SimDisk::new(3), options(CreatedGroups::None), Monotonic(1)).unwrap();
    node.settle().unwrap();
    let key = key(1);
    let shard = shard_of(&key);
    let other = ShardId((shard.0 + 1) % SHARDS);
    let value = Bytes::from_static(b"v");
    let refused = put(&mut node, key.clone(), value.clone(), other);
    let Err(refusal) = refused else { panic!("refused") };
    assert_eq!((refusal.code, refusal.outcome), (Code::Internal, Some(Outcome::NotApplied)));
    let Ok(Response::Operation(answered)) = put(&mut node, key, value, shard) else {
        panic!("taken")
    };
    assert!(matches!(answered.done, Done::Put(_)));
}

/// A node keeps an entry for each worker of another node. An acknowledgement with 4,294,967,295 workers must not use up its memory.
#[test]
fn impossible_numbers_of_workers_are_refused() {
    let mut node =
        SimNode::start(SimDisk::new(4), options(CreatedGroups::None), Monotonic(1)).unwrap();
    node.settle().unwrap();
    let boot_id = Bytes::from_static(&[7; 16]);
    let mut handle = |frame| {
        let (now, before) = (node.now, node.look().stats().frames_malformed);
        node.worker().handle_frame(now, FROM, frame);
        node.look().stats().frames_malformed - before
    };
    for (worker, refused) in [(0, 0), (255, 0), (256, 1), (u32::MAX, 1)] {
        let boot_id = boot_id.clone();
        let heartbeat = CoalescedHeartbeat { worker, boot_id, ..CoalescedHeartbeat::default() };
        let frame = Frame { heartbeat: Some(heartbeat), ..Frame::default() };
        assert_eq!(handle(frame), refused, "worker {worker}");
    }
    for (by, of, refused) in
        [(0, 1, 0), (255, 256, 0), (0, 0, 1), (1, 1, 1), (0, 257, 1), (0, u32::MAX, 1)]
    {
        for unknown_set in [false, true] {
            let ack =
                CoalescedHeartbeatAck { by, of, unknown_set, ..CoalescedHeartbeatAck::default() };
            let frame = Frame { heartbeat_acks: vec![ack], ..Frame::default() };
            assert_eq!(handle(frame), refused, "worker {by} of {of}");
        }
    }
}

/// If the queue of a connection is full, responses must be kept and sent again. Otherwise the client would wait until its timeout.
#[test]
fn responses_wait_for_a_full_connection() {
    const VALUE_BYTES: usize = 64 << 10;
    let limits = WorkerLimits { frame_bytes_target: VALUE_BYTES, ..WorkerLimits::default() };
    let options = SimNodeOptions { limits, ..options(CreatedGroups::None) };
    let mut node = SimNode::start(SimDisk::new(3), options, Monotonic(1)).unwrap();
    node.settle().unwrap();
    let key = key(1);
    let shard = shard_of(&key);
    put(&mut node, key.clone(), Bytes::from(vec![1; VALUE_BYTES]), shard).unwrap();
    let get = || {
        Request::Get(Get {
            key: key.clone(),
            consistency: Consistency::Linearizable,
            max_staleness: None,
        })
    };
    let got = |result: &RequestResult| {
        matches!(result, Ok(Response::Read(GetResult { found: Some(_), .. })))
    };
    ask(&mut node, shard, std::iter::repeat_with(get).take(8));
    for _ in 0..8 {
        let answers = take_answers(&mut node, 1);
        assert!(answers.len() == 1 && got(&answers[0]), "{} answers", answers.len());
        node.pass(Duration::from_millis(20)).unwrap();
    }
    assert!(take_answers(&mut node, 1).is_empty(), "each response is sent once");
    // The size of waiting responses is limited. The other reads are refused, and the forwarding node tries them again.
    ask(&mut node, shard, std::iter::repeat_with(get).take(100));
    let answers = take_answers(&mut node, usize::MAX);
    let served = answers.iter().filter(|result| got(result)).count();
    let again = |result: &&RequestResult| {
        result.as_ref().is_err_and(|refusal| refusal.code == Code::Unavailable)
    };
    // A quarter of `unapplied_bytes_max`.
    assert_eq!((served, answers.iter().filter(again).count()), (64, 36));
    let get = || Operation::Get { key: key.clone() };
    let part = || Request::Operations {
        identity: Identity::None,
        operations: (0..10).map(|position| (position, get())).collect(),
    };
    ask(&mut node, shard, std::iter::repeat_with(part).take(7));
    let all = take_answers(&mut node, usize::MAX);
    let whole = |result: &&RequestResult| matches!(result, Ok(Response::Batch(all)) if all.iter().all(Result::is_ok));
    let none = |result: &&RequestResult| matches!(result, Ok(Response::Batch(all)) if all.iter().all(Result::is_err));
    assert_eq!((all.iter().filter(whole).count(), all.iter().filter(none).count()), (6, 1));
}

/// A restarted node can send a request before the other node has a connection to it. The response must wait for the connection.
#[test]
fn responses_wait_for_a_missing_connection() {
    let mut node =
        SimNode::start(SimDisk::new(3), options(CreatedGroups::None), Monotonic(1)).unwrap();
    node.settle().unwrap();
    let key = key(1);
    let shard = shard_of(&key);
    ask(
        &mut node,
        shard,
        [Request::Get(Get { key, consistency: Consistency::Linearizable, max_staleness: None })],
    );
    for _ in 0..3 {
        let now = node.now;
        let (to, channel, frame) = node.poll_frame().unwrap();
        node.worker().handle_unsent(now, to, channel, frame, UnsentReason::Unreachable);
        assert!(node.poll_frame().is_none(), "sent again only with the next tick");
        node.pass(Duration::from_millis(20)).unwrap();
    }
    assert_eq!(take_answers(&mut node, usize::MAX).len(), 1);
}

/// A batch with reads and writes keeps the values that it has read until its writes are finished. Their total size must be limited.
#[test]
fn values_that_wait_for_writes_of_their_batch_are_limited() {
    const VALUE_BYTES: usize = 64 << 10;
    let mut node =
        SimNode::start(SimDisk::new(5), options(CreatedGroups::None), Monotonic(1)).unwrap();
    node.settle().unwrap();
    let key = key(1);
    let shard = shard_of(&key);
    let value = Bytes::from(vec![1; VALUE_BYTES]);
    put(&mut node, key.clone(), value.clone(), shard).unwrap();
    node.disk().stall(Lane::Log, true);
    let (ttl, condition) = (None, Condition::Always);
    let write = Operation::Put { key: key.clone(), value: Bytes::new(), ttl, condition };
    let reads = std::iter::repeat_n(Operation::Get { key }, 9);
    let operations: Vec<_> = (0..).zip(reads.chain([write])).collect();
    let part = || Request::Operations { identity: Identity::None, operations: operations.clone() };
    ask(&mut node, shard, std::iter::repeat_with(part).take(40));
    // `unapplied_bytes_max` is 16 MiB: 256 values.
    assert_eq!(node.look().stats().refused, 9 * 40 - 256);
    node.disk().stall(Lane::Log, false);
    node.settle().unwrap();
    assert_eq!(take_answers(&mut node, usize::MAX).len(), 40);
}
