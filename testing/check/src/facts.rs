//! Determines which writes of a key took effect, their versions, and since when this is known. Contradictions among these facts are
//! violations that need no search.
//!
//! Each value identifies its put. Therefore a read proves that the put of its value took effect, and at which version, even if the outcome
//! of the put is unknown.

use std::collections::{BTreeMap, HashMap};

use crate::{Anomaly, Condition, Event, Operation, Outcome, Rule, Violation};

/// The largest valid version.
const VERSION_MAX: u64 = (1 << 53) - 1;

/// An event that took effect or may have.
#[derive(Clone, Copy)]
pub(crate) struct Fact<'a> {
    pub(crate) event: &'a Event,
    /// The version of a write, if its own response or a read of its value contains it.
    pub(crate) version: Option<u64>,
    /// The time of the first response that proves that the event took effect. `None` if there is none: the write may take effect
    /// at any time after its request, or never.
    pub(crate) known_us: Option<u64>,
}

/// Determines the facts of one key.
///
/// # Errors
/// The events contradict each other, or the history is malformed.
pub(crate) fn facts<'a>(events: &[&'a Event]) -> Result<Vec<Fact<'a>>, Vec<Violation>> {
    let mut violations: Vec<_> = events.iter().filter_map(|event| malformed(event)).collect();
    let puts = puts(events, &mut violations);
    let found = found(events, &puts, &mut violations);
    violations.extend(given_twice(events, &found));
    if !violations.is_empty() {
        return Err(violations);
    }
    Ok(relevant(events).map(|event| fact(event, &found)).collect())
}

/// Determines the facts of a counter. Its values repeat, so only responses prove its writes.
pub(crate) fn of_counter<'a>(events: &[&'a Event]) -> Vec<Fact<'a>> {
    let facts = relevant(events).map(|event| {
        let wrote = event.is_write() && !matches!(event.outcome, Outcome::Refused { .. });
        Fact { version: event.named_version().filter(|_| wrote), ..fact(event, &BTreeMap::new()) }
    });
    facts.collect()
}

/// The events that say something about the key.
fn relevant<'a>(events: &[&'a Event]) -> impl Iterator<Item = &'a Event> {
    let first = first_positions(events);
    events.iter().copied().filter(move |event| match event.outcome {
        Outcome::NotApplied => false,
        Outcome::Unknown | Outcome::Held => {
            event.is_write() || event.condition() != Condition::Always
        }
        // The version in the refusal of an atomic batch includes the effects of the batch's earlier operations on the key, which did not
        // take effect. Therefore only the refusal of a check or of the first operation on the key is a fact.
        Outcome::Refused { .. } => {
            event.is_check()
                || event.batch.is_none_or(|at| !at.atomic || first[&at.batch] == at.position)
        }
        Outcome::Written { .. } | Outcome::Absent | Outcome::Found { .. } => true,
    })
}

fn fact<'a>(event: &'a Event, found: &BTreeMap<&str, Found<'_>>) -> Fact<'a> {
    let (version, known_us) = match event.outcome {
        Outcome::Written { version } => (Some(version), Some(event.returned_us)),
        Outcome::Unknown => {
            let found = event.put_value().and_then(|value| found.get(value));
            (found.map(|found| found.version), found.map(|found| found.known_us))
        }
        _ => (None, Some(event.returned_us)),
    };
    Fact { event, version, known_us }
}

/// Checks that a response matches its request.
fn malformed(event: &Event) -> Option<Violation> {
    let version = match event.outcome {
        Outcome::Written { version } | Outcome::Found { version, .. } => version,
        Outcome::Refused { current_version } => current_version.max(1),
        Outcome::Held => event.named_version().unwrap_or(1),
        Outcome::Absent | Outcome::NotApplied | Outcome::Unknown => 1,
    };
    let fits = match (&event.operation, &event.outcome) {
        (_, Outcome::NotApplied | Outcome::Unknown)
        | (Operation::Get, Outcome::Found { .. } | Outcome::Absent)
        | (Operation::Check { .. }, Outcome::Held | Outcome::Refused { .. })
        | (Operation::Put { .. }, Outcome::Written { .. } | Outcome::Refused { .. }) => true,
        (Operation::Delete { .. }, outcome) => {
            !matches!(outcome, Outcome::Found { .. } | Outcome::Held)
        }
        _ => false,
    };
    let stale_fits = event.staleness_us.is_none() || event.operation == Operation::Get;
    if event.invoked_us > event.returned_us {
        return Some(Violation::new(
            Rule::WellFormed,
            "the response is earlier than the request",
            &[event],
        ));
    }
    if !fits || !stale_fits || !(1..=VERSION_MAX).contains(&version) {
        let message = "the response does not match the request";
        return Some(Violation::new(Rule::WellFormed, message, &[event]));
    }
    let agrees = match event.outcome {
        Outcome::Refused { current_version } => !event.condition().holds(current_version),
        Outcome::Absent => event.condition().holds(0),
        _ => true,
    };
    let message = "the response contradicts the condition and the current version";
    (!agrees).then(|| Violation::new(Rule::ConditionsHold, message, &[event]))
}

/// Indexes the puts by value.
fn puts<'a>(events: &[&'a Event], violations: &mut Vec<Violation>) -> HashMap<&'a str, &'a Event> {
    let mut puts = HashMap::new();
    for event in events {
        if let Some(value) = event.put_value()
            && let Some(other) = puts.insert(value, *event)
        {
            let message = "the same value was put twice";
            violations.push(Violation::new(Rule::WellFormed, message, &[other, event]));
        }
    }
    puts
}

/// The reads of one value.
struct Found<'a> {
    version: u64,
    /// The time of the first response.
    known_us: u64,
    put: &'a Event,
    read: &'a Event,
}

/// Finds the put of each value that was read.
fn found<'a>(
    events: &[&'a Event],
    puts: &HashMap<&'a str, &'a Event>,
    violations: &mut Vec<Violation>,
) -> BTreeMap<&'a str, Found<'a>> {
    let mut by_value: BTreeMap<&str, Found<'_>> = BTreeMap::new();
    for read in events {
        let Outcome::Found { value, version } = &read.outcome else {
            continue;
        };
        let Some(put) = puts.get(value.as_str()).copied() else {
            let message = "a read returned a value that was never put";
            violations.push(Violation::new(Rule::NoInventedValue, message, &[read]));
            continue;
        };
        if matches!(put.outcome, Outcome::NotApplied | Outcome::Refused { .. }) {
            let message = "a read returned the value of a put that did not take effect";
            let violation = Violation::new(Rule::NoInventedValue, message, &[put, read]);
            violations.push(Violation { anomaly: Some(Anomaly::G1a), ..violation });
            continue;
        }
        let known_us = read.returned_us;
        let first = Found { version: *version, known_us, put, read };
        let found = by_value.entry(value).or_insert(first);
        found.known_us = found.known_us.min(known_us);
        if found.version != *version {
            let message = format!("the same write has versions {} and {version}", found.version);
            let events = [put, found.read, read];
            violations.push(Violation::new(Rule::OneVersionPerWrite, message, &events));
        }
    }
    by_value
}

/// Finds versions that belong to two writes, and writes with two versions.
fn given_twice(events: &[&Event], found: &BTreeMap<&str, Found<'_>>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut given: BTreeMap<u64, &Event> = BTreeMap::new();
    let mut give = |version: u64, write| {
        let other: &Event = given.entry(version).or_insert(write);
        (!std::ptr::eq(other, write)).then(|| {
            let message = format!("two writes have version {version}");
            Violation::new(Rule::OneVersionPerWrite, message, &[other, write])
        })
    };
    for event in events {
        if let Outcome::Written { version } = event.outcome {
            violations.extend(give(version, event));
        }
    }
    for found in found.values() {
        match found.put.outcome {
            Outcome::Written { version } if version != found.version => {
                let message =
                    format!("the same write has versions {version} and {}", found.version);
                let events = [found.put, found.read];
                violations.push(Violation::new(Rule::OneVersionPerWrite, message, &events));
            }
            Outcome::Unknown => violations.extend(give(found.version, found.put)),
            _ => {}
        }
    }
    violations
}

/// For each batch, the position of its first operation on the key, without checks.
fn first_positions(events: &[&Event]) -> HashMap<u64, u32> {
    let mut first = HashMap::new();
    for member in events.iter().filter(|event| !event.is_check()).filter_map(|event| event.batch) {
        let position: &mut u32 = first.entry(member.batch).or_insert(member.position);
        *position = member.position.min(*position);
    }
    first
}
