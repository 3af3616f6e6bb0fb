//! Applies the decisions of admission to the parts of a worker that they concern.

use ringfort_request::{Code, Refusal};
use ringfort_types::{GroupId, Monotonic};

use super::disk::DiskAdmission;
use super::refusals::Explanation;
use super::shard::Shard;
use crate::worker::maintenance::eviction::{Prospect, nodes_of, prospect_of};
use crate::worker::replicas::placement::Placement;
use crate::worker::replicas::table::Replicas;
use crate::worker::{WorkerConfig, WorkerStats};

/// Admission at work. It changes the budgets and the counters, and only reads the replicas.
pub(in crate::worker) struct Gate<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) replicas: &'a Replicas,
    pub(in crate::worker) placement: &'a Placement,
    pub(in crate::worker) disk: &'a mut DiskAdmission,
    pub(in crate::worker) stats: &'a mut WorkerStats,
}

impl Gate<'_> {
    #[inline]
    pub(in crate::worker) fn shard(&self, group: GroupId) -> Shard<'_> {
        Shard::of(self.config, self.disk, self.replicas, group)
    }

    /// Whether a write has to wait for room that eviction is about to make. If so, the nodes of its shard learn how much it needs.
    #[inline]
    pub(in crate::worker) fn awaits_eviction(
        &mut self,
        now: Monotonic,
        group: GroupId,
        growth: u64,
    ) -> bool {
        if growth == 0 || !self.disk.eviction.is_anywhere() || self.disk.is_exhausted() {
            return false;
        }
        let Some(replica) = self.replicas.replica(group).filter(|it| it.leads()) else {
            return false;
        };
        let shard = self.shard(group);
        let prospect = shard.full_for(growth).and_then(|full| prospect_of(&shard, full, growth));
        let waits = prospect == Some(Prospect::Room);
        if waits && self.disk.eviction.note_waiting(now, nodes_of(replica.configuration()), growth)
        {
            self.disk.announce_soon();
        }
        waits
    }

    pub(in crate::worker) fn overloaded(&mut self, write: bool) -> Refusal {
        self.stats.refused += 1;
        let detail = "too many requests are under way on this worker (limits.inflight_requests, limits.inflight_bytes)";
        if write {
            Refusal::not_applied(Code::Overloaded, detail)
        } else {
            Refusal::new(Code::Overloaded, detail)
        }
    }

    pub(in crate::worker) fn explanation(&self, group: GroupId) -> Explanation<'_> {
        Explanation { shard: self.shard(group), replicas: self.replicas, map: self.placement.map() }
    }
}
