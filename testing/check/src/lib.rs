//! Checks histories of client requests and responses for linearizability, and their transactions for strict serializability.
//!
//! A history is a list of [`Event`]s. It can be saved as JSON lines (`docs/formats/history.md`), to examine a failed run or to keep it as a
//! test. The checker maps a history to a [`Report`]. It does not depend on the source of the history, so real processes and simulated
//! clusters are checked in the same way.
//!
//! # Rules
//! Each key is a register that is absent at first. A history is correct if its operations have an order in which:
//! - each operation takes effect at one moment between its request and its response. For a stale read, this moment may be earlier by
//!   its staleness;
//! - each response matches the state of the register at that moment, including conditions;
//! - each write has a larger version than all earlier writes of the key;
//! - a key with a TTL expires at one moment, which is not before the TTL has passed since the first request of its put. Except for stale
//!   reads, no response shows the key when the TTL and [`Options::expiry_late_us`] have passed since the put is known to have taken effect;
//! - a write with an unknown outcome takes effect at any moment after its request, or never. All attempts of one write take effect
//!   at most once;
//! - the operations of a batch on one key take effect in their order, and a transaction (an atomic batch) takes effect at one moment.
//!
//! # Steps
//! 1. `attempts` merges the attempts of one write into one event.
//! 2. `facts` determines which writes took effect, their versions, and since when this is known. It also finds contradictions that need no
//!    search.
//! 3. `problem` and `windows` determine the interval in which each operation can take effect.
//! 4. `search` looks for an order for each key.
//! 5. `anomalies` looks for `cycles` in the `dependencies` between `transactions`. This takes about linear time for any number of keys.
//! 6. `search` looks for what cycles do not show, because it depends on absent keys, TTLs or unknown versions: see `search_joined`.
//!
//! If a search reaches its limit, its keys are undecided, and the report does not pass.
//!
//! A key that is incremented repeats its values, so it has other rules: see `counters`.
//!
//! What watchers and consumers got is checked apart: see [`check_watches`], [`check_deliveries`] and [`check_jobs`]. [`Library`] checks the
//! calls of Redis functions.
//!
//! # Requirements
//! No value is put twice on the same key, so each value identifies its put. All times are from one clock. The history contains all
//! writes of its keys.

mod anomalies;
mod attempts;
mod counters;
mod cycles;
mod decide;
mod deliveries;
mod dependencies;
mod event;
mod facts;
mod guarantee;
mod history;
mod jobs;
mod joined;
mod library;
mod problem;
mod report;
mod search;
mod state;
mod transactions;
mod tried;
mod watches;
mod windows;

use std::collections::{BTreeMap, BTreeSet};

pub use anomalies::Anomaly;
pub use deliveries::{Ack, Delivery, check_deliveries};
pub use event::{Condition, Event, Member, Operation, Outcome};
pub use guarantee::{Breach, Guarantee};
pub use history::{HistoryError, read_history, write_history};
pub use jobs::{Job, JobAction, JobEnds, JobGroup, JobHistory, JobOutcome, JobStep, check_jobs};
pub use library::Library;
pub use report::{Report, Rule, Verdict, Violation};
pub use watches::{Line, Watched, check_watches};

use facts::Fact;

/// The most keys that are searched together. The effort grows exponentially with their number.
const JOINED_KEYS_MAX: usize = 3;

/// The options of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// How long a key may remain visible after its TTL, in microseconds. This is 1 s, plus the time that its shard had no leader.
    /// Default: 1 s.
    pub expiry_late_us: u64,
    /// The maximum number of steps of one search. A correct history needs about one step for each write. The default of 1,000,000 steps
    /// takes a few seconds and some hundred MiB.
    pub steps_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { expiry_late_us: 1_000_000, steps_max: 1_000_000 }
    }
}

/// Checks a history with [`Options::default`].
#[must_use]
pub fn check(history: &[Event]) -> Report {
    check_with(history, &Options::default())
}

/// Checks a history.
#[must_use]
pub fn check_with(history: &[Event], options: &Options) -> Report {
    let (merged, violations) = attempts::merge(history);
    let mut by_key: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in &merged {
        by_key.entry(&event.key).or_default().push(event);
    }
    let mut report = Report { violations, keys: by_key.len(), ..Report::default() };
    report.violations.extend(joined::malformed(&merged));
    let mut facts = BTreeMap::new();
    let mut ordered = BTreeSet::new();
    for (key, events) in &by_key {
        if events.iter().any(|event| event.operation.is_of_counter()) {
            counters::check(events, &mut report);
            facts.insert(*key, facts::of_counter(events));
            continue;
        }
        match facts::facts(events) {
            Ok(of_key) => {
                report.count(&of_key);
                if decide::decide(&[&of_key], None, options, &mut report) {
                    ordered.insert(*key);
                }
                facts.insert(*key, of_key);
            }
            Err(violations) => report.violations.extend(violations),
        }
    }
    let transactions = transactions::committed(facts.values().flatten().copied());
    let cycles = anomalies::find(&facts, &transactions);
    // Keys that already have a violation or are undecided are not searched again.
    for event in cycles.iter().flat_map(|cycle| &cycle.events) {
        ordered.remove(event.key.as_str());
    }
    report.violations.extend(cycles);
    let known_us = transactions.iter().filter_map(|transaction| {
        Some((transaction.facts[0].event.transaction()?, transaction.known_us))
    });
    let known_us = known_us.collect();
    for keys in joined::keys(&merged) {
        report.joined += 1;
        let keys = keys.iter().filter(|key| ordered.contains(*key));
        let keys: Vec<_> = keys.map(|key| facts[key].as_slice()).collect();
        search_joined(&keys, &known_us, options, &mut report);
    }
    report
}

/// Searches a common order for a few keys that transactions join. Of many keys, each is searched alone, with the knowledge of the others
/// about which transactions took effect. `known_us` says since when this is known.
fn search_joined(
    keys: &[&[Fact<'_>]],
    known_us: &BTreeMap<u64, u64>,
    options: &Options,
    report: &mut Report,
) {
    let rule = Some(Rule::AllOrNothing);
    if (2..=JOINED_KEYS_MAX).contains(&keys.len()) {
        decide::decide(keys, rule, options, report);
        return;
    }
    for facts in keys {
        let mut facts = facts.to_vec();
        let mut learned = false;
        for fact in facts.iter_mut().filter(|fact| fact.event.outcome == Outcome::Unknown) {
            if let Some(known_us) = fact.event.transaction().and_then(|batch| known_us.get(&batch))
            {
                learned |= fact.known_us.replace(*known_us) != Some(*known_us);
            }
        }
        if learned {
            decide::decide(&[&facts], rule, options, report);
        }
    }
}
