//! Groups events into the transactions that certainly took effect.
//!
//! The events of an atomic batch are one transaction. Every other event is a transaction by itself. A refused transaction is a read of the
//! key that refused it. One with an unknown outcome took effect if one of its values was read.

use std::collections::BTreeMap;

use crate::facts::Fact;

/// A transaction that took effect.
pub(crate) struct Transaction<'a> {
    pub(crate) facts: Vec<Fact<'a>>,
    /// The earliest moment at which it can have taken effect.
    pub(crate) from_us: u64,
    /// The time of the first response that proves that it took effect.
    pub(crate) known_us: u64,
}

/// The transactions that took effect, ordered by their start.
pub(crate) fn committed<'a>(facts: impl Iterator<Item = Fact<'a>>) -> Vec<Transaction<'a>> {
    let mut groups = Vec::new();
    let mut batches: BTreeMap<u64, Vec<Fact<'a>>> = BTreeMap::new();
    for fact in facts {
        match fact.event.transaction() {
            Some(batch) => batches.entry(batch).or_default().push(fact),
            None => groups.push(vec![fact]),
        }
    }
    let all = groups.into_iter().chain(batches.into_values()).filter_map(|facts| {
        let known_us = facts.iter().filter_map(|fact| fact.known_us).min()?;
        Some(Transaction { from_us: facts[0].event.earliest_us(), known_us, facts })
    });
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|transaction| transaction.from_us);
    all
}
