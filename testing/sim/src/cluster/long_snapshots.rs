//! Extends a deadline while replicas are still catching up. Some seeds send only 512 bytes of a snapshot or one entry in each round trip,
//! so that can take minutes.

use std::collections::BTreeMap;

use ringfort_raft::Status;
use ringfort_types::ShardId;

use super::Run;
use super::mix::{MILLI, SECOND};
use super::report::Violation;

/// A wait may exceed its deadline until this time after the last progress of a replica.
const AFTER_LAST_PROGRESS: u64 = 10 * SECOND;

impl Run {
    /// Processes events until a condition holds that may need snapshots.
    pub(super) fn run_with_snapshots_until(
        &mut self,
        mut deadline: u64,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), Violation> {
        // Only a new maximum counts as progress, so a snapshot that begins again and again is still reported.
        let (mut maxima, mut minima) = (BTreeMap::new(), BTreeMap::new());
        while self.now <= deadline && condition(self).is_err() {
            for (replica, bytes) in self.staged_bytes() {
                let most = maxima.entry(replica).or_insert(0);
                if bytes > *most {
                    (*most, deadline) = (bytes, deadline.max(self.now + AFTER_LAST_PROGRESS));
                }
            }
            // Likewise, a replica that follows the log without getting closer to its end is still reported.
            for (replica, missing) in self.missing_entries() {
                let least = minima.entry(replica).or_insert(missing);
                if missing < *least {
                    (*least, deadline) = (missing, deadline.max(self.now + AFTER_LAST_PROGRESS));
                }
            }
            self.idle(20 * MILLI)?;
        }
        self.run_until(deadline, condition)
    }

    /// The received bytes of each unfinished snapshot, by node and shard.
    fn staged_bytes(&self) -> BTreeMap<(usize, ShardId), u64> {
        self.of_replicas(|status| status.staged)
    }

    /// How many entries each replica lacks of the longest log of its shard, by node and shard.
    fn missing_entries(&self) -> BTreeMap<(usize, ShardId), u64> {
        let ends = self.of_replicas(|status| Some(status.last.0));
        let longest = |shard: ShardId| {
            ends.iter().filter(|((_, of), _)| *of == shard).fold(0, |most, (_, end)| most.max(*end))
        };
        ends.iter().map(|(replica, end)| (*replica, longest(replica.1) - end)).collect()
    }

    fn of_replicas(
        &self,
        figure: impl Fn(&Status) -> Option<u64>,
    ) -> BTreeMap<(usize, ShardId), u64> {
        let mut figures = BTreeMap::new();
        for (node, machine) in self.machines.iter().enumerate() {
            let Some(process) = &machine.process else { continue };
            for replica in process.shards() {
                if let Some(value) = replica.status.and_then(|status| figure(&status.raft)) {
                    figures.insert((node, replica.shard), value);
                }
            }
        }
        figures
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::cluster::redis::scene::Scene;

    #[test]
    fn the_check_of_a_repair_waits_for_a_slow_snapshot_but_not_for_a_stuck_one() {
        for is_stuck in [false, true] {
            let mut scene = Scene::with(0, 4, |run| {
                let formed = Arc::get_mut(&mut run.mix.formed).unwrap();
                formed.record.settings.balancer.repair_after_ms = Some(5_000);
                run.mix.settings.snapshot_chunk_bytes = 512;
            });
            for key in 0..200 {
                scene.call(scene.leader, &format!("SET {key} {:01000}", 1));
            }
            scene.slow(40 * MILLI);
            scene.run.power_off(scene.leader);
            scene.pass(15 * SECOND);
            assert!(scene.run.staged_bytes().values().any(|bytes| *bytes > 0));
            if is_stuck {
                scene.slow(100 * SECOND);
            }
            let began = scene.run.now;
            assert_eq!(scene.run.await_repair(scene.leader, began).is_err(), is_stuck);
            assert!(scene.run.now - began >= AFTER_LAST_PROGRESS);
        }
    }

    #[test]
    fn the_check_waits_for_a_replica_that_gets_one_entry_in_each_round_trip() {
        let mut scene = Scene::with(0, 3, |run| {
            (run.mix.settings.append_entries_max, run.mix.settings.inflight_messages_max) = (1, 1);
        });
        let follower = (scene.leader + 1) % 3;
        scene.run.pause_for(follower, 600 * SECOND);
        for key in 0..200 {
            scene.call(scene.leader, &format!("SET {key} 1"));
        }
        scene.run.end_faults();
        // A healed network has no delays.
        scene.run.network.healed = false;
        scene.slow(40 * MILLI);
        let began = scene.run.now;
        scene.run.run_with_snapshots_until(began + 2 * SECOND, Run::replicas_agree).unwrap();
        assert!(scene.run.now - began > AFTER_LAST_PROGRESS);
    }
}
