//! Extends a deadline while snapshots are still arriving. Some seeds have chunks of only 512 bytes, so one snapshot can take minutes.

use std::collections::BTreeMap;

use ringfort_types::ShardId;

use super::Run;
use super::mix::{MILLI, SECOND};
use super::report::Violation;

/// A wait may exceed its deadline until this time after the last new chunk of a snapshot.
const AFTER_LAST_CHUNK: u64 = 10 * SECOND;

impl Run {
    /// Processes events until a condition holds that may need snapshots.
    pub(super) fn run_with_snapshots_until(
        &mut self,
        mut deadline: u64,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), Violation> {
        // Only a new maximum counts as progress, so a snapshot that begins again and again is still reported.
        let mut maxima = BTreeMap::new();
        while self.now <= deadline && condition(self).is_err() {
            for (replica, bytes) in self.staged_bytes() {
                let most = maxima.entry(replica).or_insert(0);
                if bytes > *most {
                    (*most, deadline) = (bytes, deadline.max(self.now + AFTER_LAST_CHUNK));
                }
            }
            self.idle(20 * MILLI)?;
        }
        self.run_until(deadline, condition)
    }

    /// The received bytes of each unfinished snapshot, by node and shard.
    fn staged_bytes(&self) -> BTreeMap<(usize, ShardId), u64> {
        let mut staged = BTreeMap::new();
        for (node, machine) in self.machines.iter().enumerate() {
            let Some(process) = &machine.process else { continue };
            for replica in process.shards() {
                if let Some(bytes) = replica.status.and_then(|status| status.raft.staged) {
                    staged.insert((node, replica.shard), bytes);
                }
            }
        }
        staged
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
            assert!(scene.run.now - began >= AFTER_LAST_CHUNK);
        }
    }
}
