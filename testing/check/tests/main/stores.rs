//! Random histories of a store with transactions over any keys: a correct one, and some with weaker isolation.
//!
//! `RINGFORT_SEEDS` sets the number of correct histories, and `RINGFORT_SEED` the first seed.

use std::collections::BTreeMap;
use std::time::Instant;

use ringfort_check::{Condition, Event, Member, Operation, Outcome, Rule, Verdict, check};
use ringfort_types::random::Random;

use crate::small::number;

const DELAY_US: u64 = 1000;
const COUNTER: &str = "k0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    SnapshotIsolation,
    ReadCommitted,
    PartialCommit,
    /// After a conflict, the writes are repeated without the reads.
    BlindRetry,
    OldSnapshot,
}

/// The state of a key from a moment on.
#[derive(Clone, Default)]
struct State {
    since_us: u64,
    value: Option<String>,
    version: u64,
    expires_us: u64,
}

struct Store {
    bug: Option<Bug>,
    random: Random,
    keys: u64,
    past: BTreeMap<String, Vec<State>>,
    reserved: BTreeMap<String, u64>,
}

impl Store {
    /// The value and version at a moment, and the highest version until then.
    fn at(&self, key: &str, us: u64) -> (Option<String>, u64, u64) {
        let past = self.past.get(key).map_or(&[][..], Vec::as_slice);
        let state = past[..past.partition_point(|state| state.since_us <= us)].last();
        let State { value, version, expires_us, .. } = state.cloned().unwrap_or_default();
        let value = value.filter(|_| us < expires_us);
        let current = if value.is_some() { version } else { 0 };
        (value, current, version)
    }

    fn condition(&mut self, key: &str, us: u64) -> Condition {
        let seen = Condition::Version(self.at(key, us).1);
        self.random.pick(&[seen, seen, seen, seen, Condition::Exists, Condition::Absent])
    }

    fn operations(&mut self, number: u64, invoked_us: u64) -> Vec<(String, Operation)> {
        let (mut checks, mut operations) = (Vec::new(), BTreeMap::new());
        let read_only = self.random.percent(30);
        for _ in 0..=self.random.below(4) {
            let key = format!("k{}", self.random.below(self.keys));
            let mut condition = self.condition(&key, invoked_us);
            if self.random.percent(25) {
                checks.push((key.clone(), Operation::Check { condition }));
            }
            if self.random.percent(90) {
                condition = Condition::Always;
            }
            let ttl_ms = self.random.percent(10).then_some(2);
            let operation = match self.random.below(10) {
                drawn if read_only || drawn < 4 => Operation::Get,
                _ if key == COUNTER => Operation::Increment { max: None, ttl_ms: None },
                4 => Operation::Delete { condition },
                _ => Operation::Put { value: format!("v{number}"), condition, ttl_ms },
            };
            operations.insert(key, operation);
        }
        checks.into_iter().chain(operations).collect()
    }

    fn execute(&mut self, events: &[Event], now_us: u64) -> Vec<Outcome> {
        let invoked_us = events[0].invoked_us;
        let mut outcomes = vec![Outcome::NotApplied; events.len()];
        let mut writes = Vec::new();
        for (position, event) in events.iter().enumerate() {
            let read_us = match self.bug {
                _ if event.is_write() => now_us,
                _ if event.staleness_us.is_some() => invoked_us - DELAY_US,
                Some(Bug::SnapshotIsolation) => invoked_us,
                Some(Bug::BlindRetry) if events.iter().any(Event::is_write) => invoked_us,
                Some(Bug::ReadCommitted) => now_us - self.random.below(now_us - invoked_us + 1),
                Some(Bug::OldSnapshot) if !events.iter().any(Event::is_write) => now_us - DELAY_US,
                _ => now_us,
            };
            let (value, current_version, last) = self.at(&event.key, read_us);
            let conflict = event.is_write() && last != self.at(&event.key, invoked_us).2;
            let refused = !event.condition().holds(current_version);
            if refused || conflict && self.bug == Some(Bug::SnapshotIsolation) {
                outcomes.fill(Outcome::NotApplied);
                if refused {
                    outcomes[position] = Outcome::Refused { current_version };
                }
                return outcomes;
            }
            let reserved = self.reserved.get(&event.key).copied().unwrap_or(0);
            let version = last.max(reserved) + 1 + self.random.below(3);
            let mut write = |value, ttl_ms: Option<u64>| {
                let expires_us = ttl_ms.map_or(u64::MAX, |ttl_ms| now_us + ttl_ms * 1000);
                writes.push((&event.key, State { since_us: now_us, value, version, expires_us }));
                Outcome::Written { version }
            };
            outcomes[position] = match (&event.operation, value) {
                (Operation::Check { .. }, _) => Outcome::Held,
                (Operation::Put { value, ttl_ms, .. }, _) => write(Some(value.clone()), *ttl_ms),
                (Operation::Increment { .. }, old) => {
                    let value = old.map_or(1, |old| old.parse::<u64>().unwrap() + 1).to_string();
                    write(Some(value.clone()), None);
                    Outcome::Found { value, version }
                }
                (_, None) => Outcome::Absent,
                (Operation::Get, Some(value)) => Outcome::Found { value, version: current_version },
                _ => write(None, None),
            };
        }
        if self.bug == Some(Bug::PartialCommit) && self.random.percent(20) {
            // The other keys keep their state. Their versions were reserved, and are not given again.
            for (key, state) in writes.split_off(writes.len().min(1)) {
                self.reserved.insert(key.clone(), state.version);
            }
        }
        for (key, state) in writes {
            self.past.entry(key.clone()).or_default().push(state);
        }
        outcomes
    }

    /// The events of a request that takes effect at `now_us`, if at all.
    fn request(&mut self, number: u64, now_us: u64) -> Vec<Event> {
        let invoked_us = now_us - self.random.below(DELAY_US);
        let returned_us = now_us + self.random.below(DELAY_US);
        let operations = self.operations(number, invoked_us);
        let alone = operations.len() == 1;
        let stale = alone && operations[0].1 == Operation::Get && self.random.percent(30);
        let events = (0..).zip(operations).map(|(position, (key, operation))| Event {
            client: 0,
            key,
            outcome: if operation == Operation::Get {
                Outcome::NotApplied
            } else {
                Outcome::Unknown
            },
            operation,
            invoked_us,
            returned_us: invoked_us,
            batch: (!alone).then_some(Member { batch: number, position, atomic: true }),
            staleness_us: stale.then_some(DELAY_US),
            write: None,
        });
        let mut unknown: Vec<_> = events.collect();
        let fate = self.random.below(100);
        if fate < 2 {
            return unknown;
        }
        let outcomes = self.execute(&unknown, now_us);
        if fate < 5 {
            return unknown;
        }
        let answered = unknown.iter().zip(outcomes);
        let answered =
            answered.map(|(event, outcome)| Event { outcome, returned_us, ..event.clone() });
        let answered: Vec<_> = answered.collect();
        if fate >= 15 || !unknown.iter().any(Event::is_write) {
            return answered;
        }
        // The first answer is lost, and a second attempt gets it.
        unknown
            .extend(answered.into_iter().map(|event| Event { invoked_us: returned_us, ..event }));
        unknown.into_iter().map(|event| Event { write: Some(number), ..event }).collect()
    }
}

fn history(seed: u64, keys: u64, requests: u64, bug: Option<Bug>) -> Vec<Event> {
    let mut store = Store {
        bug,
        random: Random::new(seed),
        keys,
        past: BTreeMap::new(),
        reserved: BTreeMap::new(),
    };
    (0..requests).flat_map(|number| store.request(number, 2 * DELAY_US + number * 200)).collect()
}

#[test]
fn a_correct_store_raises_no_alarm() {
    let first = number("RINGFORT_SEED", 0);
    for seed in first..first + number("RINGFORT_SEEDS", 1000) {
        let report = check(&history(seed, 2 + seed % 12, 100, None));
        assert!(report.is_clean(), "RINGFORT_SEED={seed}: {report}");
    }
}

#[test]
fn a_long_history_of_transactions_is_decided() {
    let history = history(1, 200, 35_000, None);
    let start = Instant::now();
    let report = check(&history);
    println!("{} events in {:?}: {report}", history.len(), start.elapsed());
    assert!(history.len() > 100_000 && report.is_clean(), "{report}");
}

#[test]
fn stores_with_weaker_isolation_are_caught() {
    for (bug, anomaly) in [
        (Bug::SnapshotIsolation, "G2-item"),
        (Bug::ReadCommitted, "G-single"),
        (Bug::PartialCommit, "G-single"),
        (Bug::BlindRetry, "G-single"),
        (Bug::OldSnapshot, "G-single-realtime"),
    ] {
        for seed in 0..3 {
            let report = check(&history(seed, 12, 2000, Some(bug)));
            assert_eq!(report.verdict(), Verdict::Violated, "{bug:?}, seed {seed}");
            let mut names = report.violations.iter().filter_map(|found| found.anomaly);
            let named = names.any(|name| name.to_string() == anomaly);
            assert!(named && !report.breaks(Rule::WellFormed), "{bug:?}, seed {seed}: {report}");
        }
    }
}
