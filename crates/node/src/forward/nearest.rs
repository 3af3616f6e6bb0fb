//! Stale reads that go from one replica to the next, the nearest first, until one is recent enough.
//!
//! A read does so if it has a limit for its staleness, or if the cluster has several zones. This node judges each answer, so the other
//! one need not know the limit. Each replica is asked at most once, which bounds the attempts without a budget.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_request::{Code, Refusal, aged_within, too_stale};
use ringfort_types::{Monotonic, NodeNumber, ReplicaId, ShardId};

use super::{Entry, Forwarder, Walk};

/// However low the limit is, a replica gets this time to answer.
const TIMEOUT_MIN: Duration = Duration::from_millis(200);

impl<W> Entry<W> {
    /// Notes an attempt of such a read, and returns when it ends. The time since its beginning counts towards the age of the answer, so
    /// half of the limit is kept for the others among so many replicas.
    pub(super) fn note_asked(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        replicas: usize,
    ) -> Option<Monotonic> {
        let walk = self.walk.as_mut()?;
        walk.asked.push(node);
        let shares = if walk.asked.len() < replicas { 2 } else { 1 };
        let half = self.forwarded.deadline.since(now) / 2;
        let of_limit = |limit: Duration| half.min((limit / shares).max(TIMEOUT_MIN));
        Some(now + self.forwarded.request.max_staleness().map_or(half, of_limit))
    }

    /// Whether an answer with this staleness is too old by now.
    pub(super) fn is_too_stale(&self, now: Monotonic, staleness_ms: Option<u64>) -> bool {
        let limit = self.forwarded.request.max_staleness();
        let walk = self.walk.as_ref();
        walk.is_some_and(|walk| aged_within(staleness_ms, now.since(walk.begun), limit).is_err())
    }

    /// The refusal when no replica is left.
    pub(super) fn no_replica(&self) -> Refusal {
        let detail = "no replica that can be reached knows how old its state is";
        let limit = self.forwarded.request.max_staleness();
        limit.map_or_else(|| Refusal::new(Code::Unavailable, detail), too_stale)
    }
}

impl<W> Forwarder<W> {
    /// Whether a stale read with this limit goes to the nearest replica.
    pub(crate) fn goes_to_nearest(&self, max_staleness: Option<Duration>) -> bool {
        max_staleness.is_some() || !self.distances.is_empty()
    }

    /// The replica to ask next. Among equally near replicas the leader is chosen, because the leader never lags.
    pub(super) fn nearest(
        &self,
        now: Monotonic,
        request: &Entry<W>,
        walk: &Walk,
    ) -> Option<ReplicaId> {
        if request.is_too_stale(now, Some(0)) {
            return None;
        }
        let shard = request.forwarded.shard;
        let is_left = |node| node != self.config.node && !walk.asked.contains(&node);
        let replicas = self.routes.replicas(shard).iter().copied();
        replicas.filter(|replica| is_left(replica.node())).min_by_key(|replica| {
            let follows = self.routes.leader(shard) != Some(*replica);
            (self.routes.is_avoided(replica.node()), self.distances.get(&replica.node()), follows)
        })
    }

    /// Divides the shards of such a listing into parts with the same nodes, so that a part is never divided again. With a limit they also
    /// have the same leading node, which may be the only one that is recent enough.
    pub(crate) fn divide_by_replicas(
        &self,
        shards: &[ShardId],
        has_limit: bool,
    ) -> Vec<Vec<ShardId>> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for shard in shards.iter().copied() {
            let mut nodes: Vec<_> =
                self.routes.replicas(shard).iter().map(|id| id.node()).collect();
            nodes.sort_unstable();
            let leader = self.routes.leader(shard).filter(|_| has_limit).map(ReplicaId::node);
            parts.entry((nodes, leader)).or_default().push(shard);
        }
        parts.into_values().collect()
    }
}
