//! The last phase of a run with small memories: one node is filled, first with permanent keys, then as a cache.
//!
//! Under faults, nodes learn of a full memory late, and requests to evict are lost. So the limit and the order of eviction are checked here,
//! without faults and with one call at a time. The history has been checked before, and these calls are not kept in it.

use std::collections::BTreeSet;

use ringfort_check::{Condition, Operation, Outcome};
use ringfort_types::ShardId;

use super::Run;
use super::clients::{Call, Wake, shard_of};
use super::mix::{MILLI, SECOND};
use super::node::ClusterNode;
use super::queue::Event;
use super::report::{Count, Violation};
use super::script::TIMEOUT;
use super::sizes::Size;

/// The memory of the node, besides the data that it has already. Puts are refused at half of it, and eviction keeps a quarter.
const LIMIT: u64 = 1 << 20;
const VALUE_BYTES: usize = 8_000;
/// The least time for a call. Other nodes then learn of a full memory before its reserve is used up.
const PACE: u64 = 40 * MILLI;
/// Permanent keys that stay to the end.
const KEPT: usize = 4;
/// Puts that arrive faster than memory is measured fill nothing. So many in a row may be turned away, which takes 8 s.
const TURNED_AWAY_MAX: usize = 200;
/// Each measurement gives a shard only its worker's part of the room, so filling it takes many puts.
const PUTS_MAX: usize = 2_000;
/// Keys of the cache. About 27 of them fit.
const CACHED: usize = 96;
/// So many keys with the latest deadlines have to stay.
const LATEST: usize = 8;
/// An evicted key may be so many places behind one that stays, because a shard evicts nothing while its leader changes.
const DISORDER_MAX: usize = 16;

/// The node that is filled.
struct Filled {
    node: usize,
    /// Bytes in its stores before.
    base: u64,
    shards: Vec<ShardId>,
}

impl Run {
    /// Fills the memory of the node that has the most shards, among those that keep their data in memory.
    pub(super) fn fill_memory(&mut self) -> Result<(), Violation> {
        // Under a lowered limit, no node would forward such a put.
        if self.mix.unapplied_bytes_max < 2 * VALUE_BYTES {
            return Ok(());
        }
        let in_memory = self.running().filter(|node| !self.disk_engines.has(*node));
        let all = in_memory.map(|node| (node, self.shards_on(node)));
        let most = all.filter(|(_, of)| !of.is_empty()).max_by_key(|(_, shards)| shards.len());
        let Some((node, shards)) = most else { return Ok(()) };
        let filled = Filled { node, base: self.stored_on(node), shards };
        self.sizes.filled = Some((node, Size::Small { limit: LIMIT, base: filled.base }));
        self.measure_room(node);
        self.idle(2 * SECOND)?;
        let recorded = self.clients.history.len();
        let result = self.fill_permanently(&filled).and_then(|()| self.fill_cache(&filled));
        self.clients.history.truncate(recorded);
        // The checks assume that the keys are on this node, and no others come.
        if self.shards_on(node) != filled.shards {
            return Ok(());
        }
        self.totals.add(Count::MemoriesFilled, 1);
        result
    }

    /// Puts are refused before the limit is reached, and deletes continue.
    fn fill_permanently(&mut self, filled: &Filled) -> Result<(), Violation> {
        let keys = self.keys_on(filled, "p", PUTS_MAX);
        let refused = self.totals.of(Count::StorageFull);
        let mut turned_away = 0;
        for (number, key) in keys.iter().enumerate() {
            let recorded = self.clients.history.len();
            self.call(filled, key, put(None), number < KEPT)?;
            if number >= KEPT && self.totals.of(Count::StorageFull) > refused {
                let delete = || Operation::Delete { condition: Condition::Always };
                let mut written = keys[KEPT..=number].iter();
                return written.try_for_each(|key| self.call(filled, key, delete(), true));
            }
            turned_away = if self.clients.history.len() > recorded { 0 } else { turned_away + 1 };
            if turned_away == TURNED_AWAY_MAX {
                break;
            }
        }
        let what = format!("node {} never said that it is full", filled.node);
        Err(Violation { name: "full_memory_refuses_puts", what })
    }

    /// All puts succeed. The keys with the earliest deadlines make room for them, and no permanent key does.
    fn fill_cache(&mut self, filled: &Filled) -> Result<(), Violation> {
        let Some(process) = &mut self.machines[filled.node].process else { return Ok(()) };
        process.start_eviction();
        let keys = self.keys_on(filled, "c", CACHED);
        for (key, minutes) in keys.iter().zip(60..) {
            self.call(filled, key, put(Some(minutes * 60_000)), true)?;
        }
        self.idle(2 * SECOND)?;
        let lost = self.absent(filled, &self.keys_on(filled, "p", KEPT))?;
        if !lost.is_empty() {
            let what = format!("node {}: the permanent keys {lost:?} are gone", filled.node);
            return Err(Violation { name: "permanent_keys_stay", what });
        }
        let evicted = self.absent(filled, &keys)?;
        let first_kept = (0..).find(|number| !evicted.contains(number)).unwrap_or_default();
        let end = (first_kept + DISORDER_MAX).min(CACHED - LATEST);
        if evicted.last().is_none_or(|last| *last >= end) {
            let what = format!("node {} has evicted {evicted:?} of {CACHED} keys", filled.node);
            return Err(Violation { name: "earliest_deadlines_are_evicted", what });
        }
        Ok(())
    }

    /// The positions of the keys that do not exist.
    fn absent(&mut self, filled: &Filled, keys: &[String]) -> Result<BTreeSet<usize>, Violation> {
        let mut absent = BTreeSet::new();
        for (position, key) in keys.iter().enumerate() {
            self.call(filled, key, Operation::Get, true)?;
            let outcome = self.clients.history.last().map(|event| &event.outcome);
            absent.extend((outcome == Some(&Outcome::Absent)).then_some(position));
        }
        Ok(absent)
    }

    /// Makes one call at the node, and checks its memory afterwards.
    fn call(
        &mut self,
        filled: &Filled,
        key: &str,
        operation: Operation,
        until_answered: bool,
    ) -> Result<(), Violation> {
        let (operations, node) = (vec![(key.to_owned(), operation)], Some(filled.node));
        let (batch, stale, keyed, list) = (None, false, false, None);
        let call = Call { operations, batch, stale, keyed, list, node, until_answered };
        self.clients.script.push_back(call);
        self.queue.push(self.now + 1, Event::Client { client: 0, wake: Wake::Think });
        self.idle(PACE)?;
        self.await_clients(self.now + TIMEOUT)?;
        let used = self.stored_on(filled.node).saturating_sub(filled.base);
        if used > LIMIT {
            let what = format!("node {} uses {used} of {LIMIT} bytes", filled.node);
            return Err(Violation { name: "memory_stays_within_its_limit", what });
        }
        Ok(())
    }

    pub(super) fn idle(&mut self, time: u64) -> Result<(), Violation> {
        let until = self.now + time;
        while self.now < until {
            self.step()?;
        }
        Ok(())
    }

    /// Keys that are in the node's shards in turn.
    fn keys_on(&self, filled: &Filled, prefix: &str, count: usize) -> Vec<String> {
        let key = |(number, shard): (usize, &ShardId)| {
            let mut keys = (0..).map(|salt| format!("{prefix}:{number}.{salt}"));
            keys.find(|key| shard_of(key, self.mix.shards) == *shard)
        };
        (0..count).zip(filled.shards.iter().cycle()).filter_map(key).collect()
    }

    /// The shards in which a node votes.
    fn shards_on(&self, node: usize) -> Vec<ShardId> {
        let shards = (0..self.mix.shards).map(ShardId);
        shards.filter(|shard| self.holders(*shard).any(|holder| holder == node)).collect()
    }

    fn stored_on(&self, node: usize) -> u64 {
        let shards = self.machines[node].process.iter().flat_map(ClusterNode::shards);
        shards.map(|shard| shard.stored.bytes).sum()
    }
}

fn put(ttl_ms: Option<u64>) -> Operation {
    Operation::Put { value: format!("0.0.{VALUE_BYTES}"), condition: Condition::Always, ttl_ms }
}

#[cfg(test)]
mod tests {
    use ringfort_node::NodeGuard;

    use super::super::mutants::Mutant;
    use super::super::script::usual_cluster;
    use super::*;

    /// Fills one of so many nodes, which have two workers each.
    fn fill(nodes: usize, without: Option<NodeGuard>) -> Result<Run, Violation> {
        let mut run = usual_cluster(1, nodes, 4, |formed| formed);
        (run.options.mutant, run.mix.workers) = (without.map(Mutant::WithoutNode), 2);
        run.until(Run::is_upgraded);
        run.heal().unwrap_or_else(|violation| panic!("{violation}"));
        run.fill_memory().map(|()| run)
    }

    #[test]
    fn a_full_node_refuses_permanent_keys_and_evicts_the_earliest_deadlines_of_all_workers() {
        for nodes in [1, 3] {
            let run = fill(nodes, None).unwrap_or_else(|violation| panic!("{violation}"));
            let totals = run.finish(None).totals;
            assert_eq!(totals.of(Count::MemoriesFilled), 1);
            assert!(totals.of(Count::KeysEvicted) > 48, "{}", totals.of(Count::KeysEvicted));
        }
    }

    #[test]
    fn without_a_guard_the_memory_overflows_or_the_wrong_keys_are_evicted() {
        for (nodes, guard, name) in [
            (1, NodeGuard::PutsNeedMemory, "memory_stays_within_its_limit"),
            (3, NodeGuard::EvictionSpansWorkers, "earliest_deadlines_are_evicted"),
        ] {
            let violation = fill(nodes, Some(guard)).err();
            assert_eq!(violation.as_ref().map(|of| of.name), Some(name), "{violation:?}");
        }
    }
}
