//! The replicas and the latest known leader of each shard.

use std::time::Duration;

use ringfort_placement::ShardPlacement;
use ringfort_types::random::Random;
use ringfort_types::{Epoch, Monotonic, NodeNumber, ReplicaId, ShardId, Term};

use crate::circuit_breaker::CircuitBreakers;
use crate::pauses::{BACKOFF_MAX, next_pause};

/// After this time without requests for a leaderless shard, it may have had a leader meanwhile.
const LEADERLESS_GAP_MAX: Duration = Duration::from_secs(2);

/// Which replicas can serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eligible {
    /// Only the leader can serve the request.
    Leader,
    /// Any replica, as for a stale read.
    AnyReplica,
}

/// Where a request should go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// To this replica, on the node that its id names. The caller must send the request.
    Replica(ReplicaId),
    /// Nowhere before this time: no leader is known and a replica was tried recently, or there is no replica to try.
    Wait(Monotonic),
}

/// The routes of all shards, as one worker or client knows them. If a route is outdated, the response says so.
#[derive(Debug)]
pub struct Routes {
    own: Option<NodeNumber>,
    epoch: Epoch,
    shards: Vec<Shard>,
    breakers: CircuitBreakers,
    random: Random,
}

#[derive(Debug, Default)]
struct Shard {
    /// The replicas that can be tried: voters that are not damaged, if there are any.
    replicas: Vec<ReplicaId>,
    leader: Option<ReplicaId>,
    /// The latest term with a known leader.
    term: Term,
    /// The index of the replica to try next.
    next_replica: usize,
    /// While no leader is known, no replica is tried before this time.
    next_try: Monotonic,
    pauses: u8,
    /// The first and the latest time at which a request found no reachable leader.
    leaderless: Option<(Monotonic, Monotonic)>,
}

impl Routes {
    /// Creates routes without shards. `own` is the node that sends the requests; it is a target only if it leads the shard.
    /// `None` for clients. The seed determines the jitter of pauses.
    #[must_use]
    pub fn new(own: Option<NodeNumber>, seed: u64) -> Self {
        Self {
            own,
            epoch: Epoch(0),
            shards: Vec::new(),
            breakers: CircuitBreakers::default(),
            random: Random::new(seed),
        }
    }

    /// The epoch of the shard map.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The latest known leader of a shard.
    #[must_use]
    pub fn leader(&self, shard: ShardId) -> Option<ReplicaId> {
        self.shards.get(shard.0 as usize)?.leader
    }

    /// The latest known term of a shard. 0 if none is known.
    #[must_use]
    pub fn term(&self, shard: ShardId) -> Term {
        self.shards.get(shard.0 as usize).map_or(Term(0), |shard| shard.term)
    }

    /// The latest known leader of a shard, if its node's circuit breaker is closed.
    #[must_use]
    pub fn reachable_leader(&self, shard: ShardId) -> Option<ReplicaId> {
        self.leader(shard).filter(|leader| !self.breakers.is_open(leader.node()))
    }

    /// The replicas of a shard that can be tried.
    #[must_use]
    pub fn replicas(&self, shard: ShardId) -> &[ReplicaId] {
        self.shards.get(shard.0 as usize).map_or(&[], |shard| &shard.replicas)
    }

    /// Whether a node's circuit breaker is open.
    #[must_use]
    pub fn is_avoided(&self, node: NodeNumber) -> bool {
        self.breakers.is_open(node)
    }

    /// Whether another node has a replica of a shard.
    #[must_use]
    pub fn has_remote_replica(&self, shard: ShardId) -> bool {
        let is_remote = |replica: &ReplicaId| Some(replica.node()) != self.own;
        let shard = self.shards.get(shard.0 as usize);
        shard.is_some_and(|shard| shard.replicas.iter().any(is_remote))
    }

    /// How long requests have found no reachable leader of a shard.
    #[must_use]
    pub fn leaderless_for(&self, now: Monotonic, shard: ShardId) -> Duration {
        let shard_state = self.shards.get(shard.0 as usize);
        match shard_state.and_then(|state| state.leaderless_since(now)) {
            Some(since) if self.reachable_leader(shard).is_none() => now.since(since),
            _ => Duration::ZERO,
        }
    }

    /// Applies the placements of a map, in the order of shards. Returns false if the map is not newer. Known leaders remain,
    /// because a group's own configuration may be newer than the map.
    pub fn handle_map(&mut self, epoch: Epoch, placements: &[ShardPlacement]) -> bool {
        self.handle_replicas(epoch, placements.iter().map(ShardPlacement::replicas), |replica| {
            (replica.id, replica.is_voter() && !replica.quarantined)
        })
    }

    /// As [`Routes::handle_map`], for callers that have the map in another form. `describe` returns the id of a replica, and
    /// whether it is a voter that is not damaged.
    pub fn handle_replicas<'a, R: 'a>(
        &mut self,
        epoch: Epoch,
        shards: impl ExactSizeIterator<Item = &'a [R]>,
        describe: impl Fn(&R) -> (ReplicaId, bool),
    ) -> bool {
        if !self.shards.is_empty() && epoch <= self.epoch {
            return false;
        }
        self.epoch = epoch;
        self.shards.resize_with(shards.len(), Shard::default);
        for (shard, replicas) in self.shards.iter_mut().zip(shards) {
            let replicas = replicas.iter().map(&describe);
            let can_lead = replicas.clone().filter(|(_, can_lead)| *can_lead);
            shard.replicas.clear();
            shard.replicas.extend(can_lead.map(|(id, _)| id));
            // A replica that cannot lead may still know the leader.
            if shard.replicas.is_empty() {
                shard.replicas = replicas.map(|(id, _)| id).collect();
            }
        }
        true
    }

    /// Handles information about the leader of a shard. Returns true if the term is newer than the known one.
    pub fn handle_leader(&mut self, shard: ShardId, leader: ReplicaId, term: Term) -> bool {
        let Some(shard) = self.shards.get_mut(shard.0 as usize) else { return false };
        let is_newer = term > shard.term;
        // In the known term, the hint may come from a replica that has not noticed that the leader stepped down. It is worth a
        // try, but not an immediate one.
        if is_newer || (term == shard.term && shard.leader.is_none()) {
            shard.leader = Some(leader);
            shard.term = term;
        }
        if is_newer {
            shard.pauses = 0;
            shard.next_try = Monotonic::default();
            shard.leaderless = None;
        }
        is_newer
    }

    /// Handles the response of a replica that does not lead. `hint` is the leader that it named. Returns true if this is the
    /// leader of a newer term, so that the request can be retried immediately.
    pub fn handle_not_leader(
        &mut self,
        shard: ShardId,
        from: ReplicaId,
        hint: Option<(ReplicaId, Term)>,
    ) -> bool {
        if let Some(shard) = self.shards.get_mut(shard.0 as usize)
            && shard.leader == Some(from)
        {
            shard.leader = None;
        }
        match hint {
            Some((leader, term)) if leader != from => self.handle_leader(shard, leader, term),
            _ => false,
        }
    }

    /// Handles a response that only a leader can give. Returns true if this reveals the leader: none was known, or the known one
    /// cannot be reached.
    pub fn handle_served(&mut self, shard: ShardId, by: ReplicaId) -> bool {
        let breakers = &self.breakers;
        let Some(shard) = self.shards.get_mut(shard.0 as usize) else { return false };
        shard.leaderless = None;
        let is_replaced = |leader: ReplicaId| leader != by && breakers.is_open(leader.node());
        let is_news = shard.leader.is_none_or(is_replaced);
        if is_news {
            shard.leader = Some(by);
            shard.pauses = 0;
        }
        is_news
    }

    /// Handles a failed connection to a node.
    pub fn handle_unreachable(&mut self, now: Monotonic, node: NodeNumber) {
        self.breakers.handle_unreachable(now, node);
    }

    /// Handles a request whose deadline passed without a response of the node. [`crate::TIMEOUTS_MAX`] of them in a row open the
    /// node's circuit breaker.
    pub fn handle_timeout(&mut self, now: Monotonic, node: NodeNumber) {
        self.breakers.handle_timeout(now, node);
    }

    /// Handles a response of a node, or a new connection to it.
    pub fn handle_reachable(&mut self, node: NodeNumber) {
        self.breakers.handle_reachable(node);
    }

    /// Returns the target of a request: the leader if it is known and its node's circuit breaker admits the request, otherwise
    /// the next replica in turn. The own node is a target only if it leads.
    pub fn target(&mut self, now: Monotonic, shard: ShardId, eligible: Eligible) -> Target {
        let no_replica = Target::Wait(now + BACKOFF_MAX);
        let Some(shard) = self.shards.get_mut(shard.0 as usize) else { return no_replica };
        let breakers = &self.breakers;
        let is_reachable = shard.leader.is_some_and(|leader| !breakers.is_open(leader.node()));
        shard.note_leader_state(now, is_reachable);
        if let Some(leader) = shard.leader
            && (Some(leader.node()) == self.own || self.breakers.admit(now, leader.node()))
        {
            return Target::Replica(leader);
        }
        if eligible == Eligible::Leader && now < shard.next_try {
            return Target::Wait(shard.next_try);
        }
        let Some(replica) = shard.next_replica(now, self.own, &mut self.breakers) else {
            return no_replica;
        };
        if eligible == Eligible::Leader {
            shard.next_try = now + next_pause(&mut shard.pauses, &mut self.random);
        }
        Target::Replica(replica)
    }
}

impl Shard {
    /// Records whether a request found a reachable leader.
    fn note_leader_state(&mut self, now: Monotonic, is_reachable: bool) {
        let since = self.leaderless_since(now).unwrap_or(now);
        self.leaderless = (!is_reachable).then_some((since, now));
    }

    /// Since when requests have found no reachable leader, if one did so recently.
    fn leaderless_since(&self, now: Monotonic) -> Option<Monotonic> {
        let (since, latest) = self.leaderless?;
        (now.since(latest) < LEADERLESS_GAP_MAX).then_some(since)
    }

    /// The next replica in turn whose circuit breaker admits the request, or the very next one if none does.
    fn next_replica(
        &mut self,
        now: Monotonic,
        own: Option<NodeNumber>,
        breakers: &mut CircuitBreakers,
    ) -> Option<ReplicaId> {
        let count = self.replicas.len();
        let is_remote = |index: &usize| Some(self.replicas[index % count].node()) != own;
        let mut candidates = (self.next_replica..self.next_replica + count).filter(is_remote);
        let first = candidates.next()?;
        let is_admitted = |index: &usize| breakers.admit(now, self.replicas[index % count].node());
        let index = std::iter::once(first).chain(candidates).find(is_admitted).unwrap_or(first);
        self.next_replica = (index + 1) % count;
        Some(self.replicas[index % count])
    }
}
