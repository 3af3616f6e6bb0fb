//! The state of a worker as operators and metrics see it. Reads the other parts and owns nothing.

use ringfort_engine::{EngineStats, StoreSize};
use ringfort_replica::Replica;
use ringfort_types::{Applied, GroupId, Monotonic, NodeNumber, ReplicaId, ShardId};

use super::admission::Holdings;
use super::replicas::table::Slot;
use super::{ShardSummary, Worker, WorkerStats};

/// Counts shards by whether they can be read and written, on this node or another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Shards with a leader.
    pub led: usize,
    /// Shards without a known leader although a majority of their nodes is up and takes entries.
    pub missed: usize,
    /// Shards without a majority.
    pub lost: usize,
    /// When all shards last had a leader.
    pub whole: Option<Monotonic>,
}

/// Whether a group has a leader, on this node or another. Leases do not count: reads may work without them, and a leader that its followers
/// cannot reach is soon deposed.
pub(super) fn is_led(replica: &Replica) -> bool {
    if replica.leads() {
        replica.has_applied_to_current_term()
    } else {
        replica.leader().leader.is_some()
    }
}

impl Worker {
    /// Number of requests under way.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.requests.pending.len() + self.redis.queued.requests
    }

    /// Counters since the start.
    #[must_use]
    pub fn stats(&self) -> WorkerStats {
        let (frames_split, appends_apart) = (self.outbox.split, self.outbox.apart);
        WorkerStats { frames_split, appends_apart, ..self.stats }
    }

    /// Counters and current values of the storage engine.
    #[must_use]
    pub fn engine_stats(&self) -> EngineStats {
        self.replicas.engine.stats()
    }

    /// The state of every shard of this worker.
    #[must_use]
    pub fn shards(&self) -> Vec<ShardSummary> {
        self.replicas.groups().iter().filter_map(|group| self.summary(group.shard()?)).collect()
    }

    /// The sizes of this worker's shards.
    #[must_use]
    pub fn holdings(&self) -> Holdings {
        let mut holdings = Holdings::default();
        for group in self.replicas.groups().iter().filter(|group| group.shard().is_some()) {
            let in_log = match self.replicas.slot(*group) {
                Some(Slot::Open(open)) => open.replica.log_bytes(),
                Some(Slot::Closed(_)) => 0,
                Some(Slot::Creating { .. } | Slot::Removing { .. }) | None => continue,
            };
            let stored = self.replicas.engine.size(*group).unwrap_or_default().bytes;
            holdings.stored += stored;
            let scratch = self.disk.scratch_for(self.replicas.engine.as_ref(), *group);
            holdings.scratch = holdings.scratch.max(scratch);
            holdings.unflushed += stored.min(in_log);
        }
        holdings
    }

    /// The shards that this worker leads and that have used seven eighths of their memory for idempotency keys.
    #[must_use]
    pub fn short_of_idempotency_memory(&self) -> Vec<ShardId> {
        let short_bytes = self.config.retry_bytes_max / 8 * 7;
        let is_short = |group: &&GroupId| {
            self.replicas.get(**group).is_ok_and(|open| {
                open.replica.leads() && open.replica.idempotency_bytes() >= short_bytes
            })
        };
        self.replicas.groups().iter().filter(is_short).filter_map(|group| group.shard()).collect()
    }

    /// Whether every open group of this worker has caught up as far as it can by itself. A group whose only voter is this node has to serve
    /// reads.
    #[must_use]
    pub fn is_replayed(&self, now: Monotonic) -> bool {
        self.replicas.slots().filter_map(|(_, slot)| slot).all(|slot| match slot {
            Slot::Open(open) => {
                let alone = open.replica.configuration().is_alone(open.replica.id());
                !alone || open.replica.can_read_now(now)
            }
            _ => true,
        })
    }

    /// Counts the open shards of this worker by whether they have a leader. `is_up` says whether another node can be reached.
    #[must_use]
    pub fn reach(&self, is_up: impl Fn(NodeNumber) -> bool) -> Reach {
        let mut reach = Reach { whole: self.leaders.all_led, ..Reach::default() };
        for group in self.replicas.groups().iter().filter(|group| group.shard().is_some()) {
            let Ok(open) = self.replicas.get(*group) else { continue };
            let configuration = open.replica.configuration();
            let voters =
                configuration.members().into_iter().filter(|id| configuration.is_voter(*id));
            // A leader serves once a majority has an entry of its term, which a full log does not take.
            let (able, unable): (Vec<_>, Vec<_>) =
                voters.map(ReplicaId::node).partition(|node| match *node {
                    own if own == self.config.node => !self.has_full_log(),
                    other => is_up(other) && !self.disk.rooms.has_full_log(other),
                });
            let has_majority = able.len() > unable.len();
            let holds_up_leader = self.has_full_log() && !has_majority && {
                let applied = self.replicas.engine.applied(*group);
                applied.is_ok_and(|applied| applied.term < open.replica.leader().term)
            };
            match is_led(&open.replica) && !holds_up_leader {
                true => reach.led += 1,
                false if has_majority => reach.missed += 1,
                false => reach.lost += 1,
            }
        }
        reach
    }

    /// The last entry that a group has applied, and a hash of its whole state; `None` if the group is closed or not here. Replicas with the
    /// same index must have the same term and hash.
    #[must_use]
    pub fn applied_state(&self, group: GroupId) -> Option<(Applied, u128)> {
        match self.replicas.slot(group)? {
            Slot::Open(open) => open.replica.applied_state(self.replicas.engine.as_ref()).ok(),
            _ => None,
        }
    }

    /// The Raft state of a group, which may be the catalog; `None` if the group is closed or not here.
    #[must_use]
    pub fn group_status(&self, group: GroupId) -> Option<ringfort_raft::Status> {
        self.replicas.get(group).ok().map(|open| open.replica.status().raft)
    }

    /// Groups whose replica here is to be replaced under a new id, with that replica and the reason. Includes the catalog.
    pub fn quarantined(&self) -> impl Iterator<Item = (GroupId, ReplicaId, String)> {
        self.replicas.groups().iter().filter_map(|group| match self.replicas.slot(*group)? {
            Slot::Closed(closed) if closed.quarantined => {
                Some((*group, closed.replica, closed.reason.to_string()))
            }
            _ => None,
        })
    }

    fn summary(&self, shard: ShardId) -> Option<ShardSummary> {
        let stored = self.replicas.engine.size(GroupId::of_shard(shard)).unwrap_or_default();
        Some(match self.replicas.slot(GroupId::of_shard(shard))? {
            Slot::Open(open) => ShardSummary {
                shard,
                replica: open.replica.id(),
                leads: open.replica.leads(),
                closed: None,
                quarantined: None,
                size: open.replica.size(),
                stored,
                status: Some(open.replica.status()),
            },
            Slot::Closed(closed) => ShardSummary {
                shard,
                replica: closed.replica,
                leads: false,
                closed: Some(closed.reason.to_string()),
                quarantined: closed.quarantined.then(|| closed.reason.to_string()),
                size: StoreSize::default(),
                stored,
                status: None,
            },
            Slot::Creating { .. } | Slot::Removing { .. } => return None,
        })
    }
}
