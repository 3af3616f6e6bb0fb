//! Requests, maps and responses for the tests.

use std::time::Duration;

use bytes::Bytes;
use ringfort_node::{ForwardConfig, Forwarded, Forwarder};
use ringfort_placement::{DesiredNodes, Replica, Role, ShardPlacement};
use ringfort_request::{
    Condition, Consistency, Get, Identity, List, Operation, Principal, Request, Trace, Write,
};
use ringfort_retry::BudgetConfig;
use ringfort_types::{Epoch, Key, Monotonic, NodeId, NodeNumber, ReplicaId, ShardId};

/// The node that forwards requests. Its worker is number 3.
pub(super) const OWN: NodeNumber = NodeNumber(0);

pub(super) fn at(ms: u64) -> Monotonic {
    Monotonic(0) + Duration::from_secs(1000) + Duration::from_millis(ms)
}

pub(super) fn on(node: u16) -> ReplicaId {
    ReplicaId::new(1, NodeNumber(node))
}

pub(super) fn shard(nodes: &[u16]) -> ShardPlacement {
    let replica = |node: &u16| Replica {
        id: on(*node),
        node: NodeId::parse(&format!("n{node}")).unwrap(),
        role: Role::Voter,
        quarantined: false,
    };
    ShardPlacement::new(nodes.iter().map(replica).collect(), DesiredNodes::default())
}

pub(super) fn config(seed: u64) -> ForwardConfig {
    ForwardConfig {
        node: OWN,
        worker: 3,
        requests_max: 4096,
        bytes_max: 64 << 20,
        budget: BudgetConfig { burst: 1000, ..BudgetConfig::default() },
        leaderless_max: Duration::from_secs(3),
        seed,
    }
}

/// A new forwarder in a cluster with the given shards.
pub(super) fn forwarder(shards: &[&[u16]]) -> Forwarder<u32> {
    let mut forwarder = Forwarder::new(at(0), config(11));
    let shards: Vec<_> = shards.iter().map(|nodes| shard(nodes)).collect();
    forwarder.handle_map(Epoch(1), &shards);
    forwarder
}

pub(super) fn identified() -> Identity {
    Identity::IdempotencyKey(Bytes::from_static(b"i"))
}

pub(super) fn key() -> Key {
    Key::new("k").unwrap()
}

pub(super) fn put() -> Operation {
    Operation::Put {
        key: key(),
        value: Bytes::from_static(b"v"),
        ttl: None,
        condition: Condition::Always,
    }
}

pub(super) fn write(identity: Identity) -> Request {
    Request::Write(Write { operation: put(), identity })
}

pub(super) fn get(consistency: Consistency) -> Request {
    Request::Get(Get { key: key(), consistency, max_staleness: None })
}

pub(super) fn part(identity: Identity) -> Request {
    let other = Key::new("other").unwrap();
    Request::Operations {
        identity,
        operations: vec![(4, Operation::Get { key: other }), (7, put())],
    }
}

/// A part of a batch that reads a key and then writes it.
pub(super) fn part_of_one_key(identity: Identity) -> Request {
    Request::Operations {
        identity,
        operations: vec![(4, Operation::Get { key: key() }), (7, put())],
    }
}

pub(super) fn list(shards: &[u32]) -> Request {
    let list = List {
        prefix: Bytes::new(),
        start: Bytes::new(),
        end: None,
        after: None,
        limit: 3,
        bytes_max: 1 << 20,
        keys_only: false,
        consistency: Consistency::Linearizable,
        reverse: false,
        of_streams: false,
        max_staleness: None,
    };
    Request::List { list, shards: shards.iter().copied().map(ShardId).collect() }
}

/// A request for the first shard of a listing, or for shard 0.
pub(super) fn request(request: Request, deadline: Monotonic) -> Forwarded {
    let shard = match &request {
        Request::List { shards, .. } => shards[0],
        _ => ShardId(0),
    };
    let (principal, trace) = (Principal::default(), Trace::default());
    Forwarded { shard, deadline, principal, trace, request }
}
