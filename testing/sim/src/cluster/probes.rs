//! Bursts of calls on one key, for faults that show for a few milliseconds only. Ordinary clients are too slow to hit those.

use ringfort_check::{Condition, Operation};
use ringfort_sim_random::Random;

use super::Run;
use super::clients::{Call, shard_of};
use super::counters;
use super::mix::MILLI;
use super::report::Count;

/// What the probe clients do, and when.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) key: String,
    /// The node for reads.
    pub(super) leader: usize,
    /// The nodes for writes.
    pub(super) others: Vec<usize>,
    /// With a value, writes have conditions, and times to live of up to so many milliseconds.
    pub(super) ttl_max_ms: Option<u64>,
    pub(super) from: u64,
    pub(super) until: u64,
}

impl Probe {
    /// A probe client's next call. With `counters`, a key with short lives is a counter.
    pub(super) fn call(
        &self,
        random: &mut Random,
        writes: bool,
        number: u64,
        counters: bool,
    ) -> Call {
        let (node, operation) = match writes {
            true if counters && self.ttl_max_ms.is_some() => {
                (self.leader, counters::write(random, None, self.ttl_max_ms))
            }
            true => (self.others[random.index(self.others.len())], self.write(random, number)),
            false => (self.leader, Operation::Get),
        };
        let (operations, node) = (vec![(self.key.clone(), operation)], Some(node));
        // A linearizable read of a key that is due waits for the log, and would miss the moments between two entries.
        let stale = !writes && self.ttl_max_ms.is_some() && !random.one_in(8);
        let (keyed, list) = (false, None);
        Call { operations, batch: None, stale, keyed, list, node, until_answered: false }
    }

    fn write(&self, random: &mut Random, number: u64) -> Operation {
        let value = format!("{number}.0.20");
        let Some(ttl_max_ms) = self.ttl_max_ms else {
            return Operation::Put { value, condition: Condition::Always, ttl_ms: None };
        };
        let ttl_ms = Some(random.between(TTL_MIN_MS, ttl_max_ms));
        let (condition, ttl_ms) = match random.below(16) {
            0 => return Operation::Delete { condition: Condition::Always },
            1 => (Condition::Always, ttl_ms),
            2 => (Condition::Absent, ttl_ms),
            3 => (Condition::Exists, ttl_ms),
            // Mostly the store has a key that lasts. With an expired one, the leader would also remove a pending put that has expired.
            _ => (Condition::Absent, None),
        };
        Operation::Put { value, condition, ttl_ms }
    }
}

/// The shortest time to live. The history records less than the real one, to allow for drift, and needs at least 1 ms.
pub(super) const TTL_MIN_MS: u64 = 2;

impl Run {
    /// Lets the probe clients write a key whose time to live is about the time of a commit, so that puts expire while they are pending.
    pub(super) fn begin_short_lives(&mut self) {
        let shard = self.any_shard();
        let Some(leader) = self.leader_of(shard).filter(|_| !self.clients.is_probing(self.now))
        else {
            return;
        };
        self.totals.add(Count::ShortLives, 1);
        let number = self.totals.of(Count::ShortLives);
        let is_there = |key: &String| shard_of(key, self.mix.shards) == shard;
        let key = (0..).map(|salt| format!("t{number}.{salt}")).find(is_there).unwrap_or_default();
        let commit = 2 * self.mix.latency + self.mix.sync;
        let ttl_max_ms = Some(TTL_MIN_MS + commit / (2 * MILLI));
        let (from, until) = (self.now, self.now + 20 * (commit + 3 * MILLI));
        self.begin_probes(Probe { key, leader, others: vec![leader], ttl_max_ms, from, until });
    }
}

#[cfg(test)]
mod tests {
    use ringfort_node::NodeGuard;

    use super::super::mix::SECOND;
    use super::super::mutants::Mutant;
    use super::super::script::usual_cluster;
    use super::*;

    #[test]
    fn short_lives_reveal_commands_that_find_an_expired_pending_put() {
        let violation = |seed, mutant| {
            let mut run = usual_cluster(seed, 3, 1, |formed| formed);
            (run.options.mutant, run.mix.latency) = (mutant, 5 * MILLI);
            run.pass(3 * SECOND);
            for _ in 0..20 {
                run.begin_short_lives();
                run.pass(400 * MILLI);
            }
            run.heal().unwrap_or_else(|violation| panic!("{violation}"));
            run.check_history().err()
        };
        // About one seed in four reveals it.
        let mutant = Some(Mutant::WithoutNode(NodeGuard::PendingPutsExpire));
        let seed = (0..32).find(|seed| violation(*seed, mutant).is_some()).expect("it is found");
        let violation = violation(seed, None);
        assert!(violation.is_none(), "{violation:?}");
    }

    #[test]
    fn a_counter_that_expires_with_pending_increments_does_not_come_back() {
        for seed in 0..3 {
            let mut run = usual_cluster(seed, 3, 1, |formed| formed);
            (run.options.counters, run.mix.latency) = (true, 5 * MILLI);
            run.pass(5 * SECOND);
            for _ in 0..20 {
                run.begin_short_lives();
                run.pass(400 * MILLI);
            }
            run.check();
        }
    }
}
