//! Decides whether this node or another serves a request. This file owns no state, and changes nothing.

use ringfort_proto::ForwardResult;
use ringfort_request::redis::keys;
use ringfort_request::{Consistency, Operation, Request, TxnStep};
use ringfort_retry::Routes;
use ringfort_types::{GroupId, Key, ReplicaId, ShardId, Term};

use crate::forward::Forwarder;
use crate::guard::NodeGuard;
use crate::worker::{Forwarding, Leaders, Replicas, WorkerConfig};

/// Where a request for a shard is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Place {
    /// By this node's replica: it leads the shard, or no other node has a replica.
    Here,
    /// By another node's replica, or by the next leader if this node's replica is transferring leadership.
    Elsewhere,
}

impl Place {
    #[inline]
    pub(super) fn of(replicas: &Replicas, routes: &Routes, shard: ShardId) -> Self {
        match replicas.of_shard(shard) {
            Ok(open) if open.replica.serves() => Self::Here,
            _ if routes.has_remote_replica(shard) => Self::Elsewhere,
            _ => Self::Here,
        }
    }
}

/// The parts of a worker that know where shards are served.
pub(in crate::worker) struct Routing<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) replicas: &'a Replicas,
    pub(in crate::worker) forwarder: &'a Forwarder<Option<Forwarding>>,
    pub(in crate::worker) leaders: &'a Leaders,
}

/// Borrows [`Routing`] from the fields of the same names. Unlike a method, the macro leaves the other fields free.
macro_rules! routing {
    ($parts:ident) => {
        Routing {
            config: &$parts.config,
            replicas: &$parts.replicas,
            forwarder: &$parts.forwarder,
            leaders: &$parts.leaders,
        }
    };
}
pub(in crate::worker) use routing;

impl Routing<'_> {
    /// Where a request for a shard is served.
    #[inline]
    pub(in crate::worker) fn place_of(&self, shard: ShardId) -> Place {
        Place::of(self.replicas, self.forwarder.routes(), shard)
    }

    /// Whether this node's replica takes stale reads. A stuck node leaves them to the other replicas, because its disk may never answer.
    #[inline]
    pub(in crate::worker) fn serves_stale(&self, shard: ShardId) -> bool {
        !self.leaders.slow_nodes.forwards_stale_reads || self.place_of(shard) == Place::Here
    }

    /// The group of a key, if this node reads it here.
    #[inline]
    pub(in crate::worker) fn group_to_read(
        &self,
        key: &Key,
        consistency: Consistency,
    ) -> Option<GroupId> {
        let shard = self.config.shard_of(key);
        let is_here = consistency == Consistency::Stale && self.serves_stale(shard)
            || self.place_of(shard) == Place::Here;
        is_here.then(|| GroupId::of_shard(shard))
    }

    /// The first shard of a request that this node cannot serve, if any.
    #[inline]
    pub(in crate::worker) fn elsewhere(
        &self,
        shard: ShardId,
        request: &Request,
    ) -> Option<ShardId> {
        let any_replica = match request {
            Request::List { list, .. } => list.consistency == Consistency::Stale,
            Request::Get(get) if get.consistency == Consistency::Stale => true,
            _ => !self.config.guards.has(NodeGuard::OnlyLeadersServe),
        };
        let is_here = |shard: &ShardId| {
            let open = self.replicas.of_shard(*shard);
            open.is_ok_and(|open| any_replica && self.serves_stale(*shard) || open.replica.serves())
        };
        let mut shards = match request {
            Request::List { shards, .. } => shards.iter(),
            _ => std::slice::from_ref(&shard).iter(),
        };
        shards.find(|shard| !is_here(shard)).copied()
    }

    /// The leader of a shard as this node's replica knows it; `None` while this node transfers leadership.
    pub(in crate::worker) fn hint(&self, shard: ShardId) -> Option<(ReplicaId, Term)> {
        let replica = &self.replicas.of_shard(shard).ok()?.replica;
        let hint = replica.raft().leader();
        if replica.leads() && !replica.serves() {
            return None;
        }
        Some((hint.leader?, hint.term))
    }

    /// Tells another node that this node does not serve a shard, and which node may.
    pub(in crate::worker) fn not_leader(&self, shard: ShardId) -> ForwardResult {
        let hint = self.hint(shard);
        let term = hint.map_or(Term(0), |(_, term)| term);
        let (leader, epoch) = (hint.map(|(leader, _)| leader), self.forwarder.routes().epoch());
        ForwardResult::NotLeader { shard, leader, term, epoch }
    }
}

impl WorkerConfig {
    /// Whether all keys of a request belong to its shard. A key in another shard's store would never be found again.
    pub(in crate::worker) fn belongs(&self, shard: ShardId, request: &Request) -> bool {
        let there = |operation: &Operation| self.shard_of(operation.key()) == shard;
        match request {
            Request::Get(get) => self.shard_of(&get.key) == shard,
            Request::Write(write) => there(&write.operation),
            Request::Atomic(batch) => batch.operations.iter().all(there),
            Request::Operations { operations, .. } => {
                operations.iter().all(|(_, each)| there(each))
            }
            Request::Txn(txn) => {
                let home = txn.operations.iter().map(|each| self.shard_of(each.key())).max();
                let fits = if txn.step == TxnStep::Run {
                    home == Some(shard)
                } else {
                    txn.operations.iter().all(there)
                };
                fits && txn.shard == shard
            }
            Request::Follow(_) | Request::ShardWrite(_) => request.named_shard() == Some(shard),
            Request::Redis(_, request) => {
                request.database <= keys::LIBRARIES
                    && keys::shard_of(request.database, self.shards) == shard
            }
            // A listing names shards, not keys.
            Request::List { .. } => true,
        }
    }

    /// The shard of a request from another node, or its first one.
    pub(in crate::worker) fn first_shard_of(&self, request: &Request) -> ShardId {
        let shard = match request {
            Request::Operations { operations, .. } => {
                operations.first().map(|(_, operation)| self.shard_of(operation.key()))
            }
            Request::List { shards, .. } => shards.first().copied(),
            request => self.shard_of_request(request),
        };
        shard.unwrap_or_default()
    }
}
