//! The transactions of clients, and the check that none leaves a trace.

use std::collections::BTreeMap;

use ringfort_check::{Condition, Operation};
use ringfort_sim_random::Random;

use super::Run;
use super::calls::{choose_one, condition};
use super::clients::Call;
use super::mix::Mix;

/// Chooses a transaction on the keys that single requests and listings use too.
pub(super) fn choose(
    random: &mut Random,
    known: &BTreeMap<String, u64>,
    mix: &Mix,
    era: u64,
    number: u64,
) -> Call {
    let (only_reads, keyed) = (random.one_in(3), random.one_in(4));
    let mut by_key = BTreeMap::new();
    for position in 0..2 + random.below(3) {
        let (key, operation) = choose_one(random, known, mix, era, number, position);
        by_key.insert(key, if only_reads { Operation::Get } else { operation });
    }
    let mut operations = Vec::new();
    for _ in 0..random.below(3) {
        let key = format!("s{era}.{}", random.below(mix.keys));
        let condition =
            known.get(&key).map_or(Condition::Absent, |version| Condition::Version(*version));
        operations.push((key, Operation::Check { condition }));
    }
    operations.extend(by_key);
    // As for atomic batches: with conditions, two attempts could differ.
    let is_plain = |(_, operation): &(String, Operation)| {
        matches!(operation, Operation::Put { .. } | Operation::Delete { .. })
            && condition(operation) == Condition::Always
    };
    let keyed = keyed && operations.iter().all(is_plain);
    Call {
        operations,
        batch: Some(true),
        stale: false,
        keyed,
        list: None,
        node: None,
        until_answered: false,
    }
}

impl Run {
    /// Checks that no replica has a lock, or the record of a commit.
    pub(super) fn no_lock_is_left(&self) -> Result<(), String> {
        let has_one = |node: &usize| {
            self.machines[*node]
                .process
                .as_ref()
                .is_some_and(super::node::ClusterNode::has_transactions)
        };
        match self.running().find(has_one) {
            Some(node) => Err(format!("node {node} has a lock or a commit")),
            None => Ok(()),
        }
    }
}
