//! Checks the counters of replicas, the totals of workers, and the keys outside the caches.

use ringfort_request::quota::QuotasStatus;
use ringfort_types::ShardId;

use super::PREFIX;
use crate::cluster::Run;
use crate::cluster::mix::SECOND;
use crate::cluster::node::ClusterNode;
use crate::cluster::report::{Count, Violation};

impl Run {
    /// What each worker of each running member knows.
    pub(super) fn quota_statuses(&self) -> impl Iterator<Item = QuotasStatus> {
        let members = self.running().filter(|node| self.is_member(*node));
        let processes = members.filter_map(|node| self.machines[node].process.as_ref());
        processes.flat_map(ClusterNode::workers).map(|worker| worker.quotas())
    }

    /// Compares the counters of all replicas of a shard with a recount.
    pub(in crate::cluster) fn check_counters(&mut self, shard: ShardId) -> Result<(), Violation> {
        for (node, machine) in self.machines.iter().enumerate() {
            let all = machine.original().and_then(|process| process.recount(shard));
            for (counted, found) in all.unwrap_or_default() {
                self.totals.add(Count::Recounts, (found.keys + found.stream_bytes > 0).into());
                if counted != found {
                    let what = format!(
                        "node {node} counts {counted:?} in shard {shard}, and has {found:?}"
                    );
                    return Err(Violation { name: "counters_equal_a_recount", what });
                }
            }
        }
        Ok(())
    }

    /// Runs when the faults have ended.
    pub(in crate::cluster) fn check_tenants(&mut self) -> Result<(), Violation> {
        let Some(tenants) = self.clients.tenants.take() else { return Ok(()) };
        let deadline = self.now + 60 * SECOND;
        while let Err(what) = self.totals_are_true() {
            if self.now > deadline {
                return Err(Violation { name: "totals_become_true", what });
            }
            self.idle(SECOND / 2)?;
        }
        (0..self.mix.shards).try_for_each(|shard| self.check_counters(ShardId(shard)))?;
        let evicted =
            self.quota_statuses().flat_map(|it| it.quotas).map(|it| it.evicted_keys).sum();
        self.totals.add(Count::CacheEvictions, evicted);
        let stored = [self.list_all(PREFIX.as_bytes())?, self.list_all(b"{redis")?];
        for (key, _) in tenants.kept.values().filter(|(_, is_written)| *is_written) {
            self.totals.add(Count::KeysBesideCaches, 1);
            if !stored.iter().any(|keys| keys.contains_key(key.as_bytes())) {
                return Err(Violation {
                    name: "only_caches_evict",
                    what: format!("{key:?} is lost"),
                });
            }
        }
        Ok(())
    }

    /// Whether every worker knows the true usage of every quota, and no cache exceeds its limit.
    pub(super) fn totals_are_true(&self) -> Result<(), String> {
        let quotas = self.newest.map().ok_or("no map is known")?.quotas();
        let mut totals = vec![(0, 0); quotas.list.len()];
        for shard in (0..self.mix.shards).map(ShardId) {
            let leader =
                self.leader_of(shard).and_then(|node| self.machines[node].process.as_ref());
            let found = leader.and_then(|it| it.recount(shard)).ok_or("a shard has no leader")?;
            for (total, (_, found)) in totals.iter_mut().zip(found) {
                *total = (total.0 + found.key_bytes + found.stream_bytes, total.1 + found.keys);
            }
        }
        for status in self.quota_statuses() {
            if (status.version, status.applied) != (quotas.version, quotas.version) {
                return Err(format!(
                    "{:?} is applied instead of {:?}",
                    status.applied, quotas.version
                ));
            }
            for (known, total) in status.quotas.iter().zip(&totals) {
                let is_overfull = known.quota.evicts()
                    && known.keys > 0
                    && Some(known.used_bytes) > known.quota.limit_bytes;
                if !known.is_exact() || (known.used_bytes, known.keys) != *total || is_overfull {
                    return Err(format!("a worker has {known:?}, and the shards have {total:?}"));
                }
            }
        }
        Ok(())
    }
}
