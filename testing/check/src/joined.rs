//! Finds malformed batches, and the keys that atomic batches join.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};

use crate::{Event, Operation, Outcome, Rule, Violation};

/// The sets of at least two keys that atomic batches join.
pub(crate) fn keys<'a>(history: &'a [Cow<'_, Event>]) -> Vec<Vec<&'a str>> {
    let mut batches: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for event in history {
        if let Some(at) = event.batch.filter(|at| at.atomic) {
            batches.entry(at.batch).or_default().push(&event.key);
        }
    }
    // Each set is identified by one of its keys.
    let mut set_of: BTreeMap<&str, &str> = BTreeMap::new();
    let mut sets: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for key in batches.values().flatten() {
        set_of.insert(key, key);
        sets.insert(key, vec![key]);
    }
    for batch in batches.values() {
        for key in batch {
            // Moving the smaller set keeps the time about linear.
            let mut pair = [set_of[batch[0]], set_of[key]];
            pair.sort_by_key(|set| sets[set].len());
            let [from, to] = pair;
            if to != from {
                let moved = sets.remove(from).unwrap_or_default();
                set_of.extend(moved.iter().map(|key| (*key, to)));
                sets.entry(to).or_default().extend(moved);
            }
        }
    }
    sets.into_values().filter(|keys| keys.len() > 1).collect()
}

/// Finds malformed batches.
pub(crate) fn malformed(history: &[Cow<'_, Event>]) -> Vec<Violation> {
    let mut batches: BTreeMap<u64, Vec<&Event>> = BTreeMap::new();
    for event in history {
        if let Some(at) = event.batch {
            batches.entry(at.batch).or_default().push(event);
        }
    }
    let batches = batches.values().filter_map(|members| {
        let message = contradiction(members)?;
        Some(Violation::new(Rule::WellFormed, message, members))
    });
    batches.collect()
}

fn contradiction(members: &[&Event]) -> Option<&'static str> {
    let places: Vec<_> = members.iter().filter_map(|event| event.batch).collect();
    let positions: HashSet<_> = places.iter().map(|at| at.position).collect();
    if positions.len() < members.len() {
        return Some("two operations have the same position in a batch");
    }
    let atomic = places[0].atomic;
    if places.iter().any(|at| at.atomic != atomic) {
        return Some("only some operations of a batch are marked as atomic");
    }
    if !atomic {
        return None;
    }
    let first = members[0];
    if members
        .iter()
        .any(|event| event.invoked_us != first.invoked_us || event.staleness_us.is_some())
    {
        return Some("an atomic batch has several request times or a stale read");
    }
    let positions = |check| {
        let chosen = members.iter().filter(move |event| event.is_check() == check);
        chosen.filter_map(|event| event.batch).map(|at| at.position)
    };
    if positions(false).min().is_some_and(|first| positions(true).any(|check| check > first)) {
        return Some("a check follows another operation");
    }
    // The gets of a batch with an unknown outcome were not served.
    let unknown = members.iter().any(|event| event.outcome == Outcome::Unknown);
    let answer = |event: &Event| match (&event.operation, &event.outcome) {
        (Operation::Get, Outcome::NotApplied) if unknown => Answer::Unknown,
        _ => answered_as(event),
    };
    let whole = members.iter().all(|event| answer(event) == answer(first));
    (!whole).then_some("only some operations of an atomic batch took effect")
}

/// Whether an atomic batch took effect, according to one of its operations.
#[derive(PartialEq, Eq)]
enum Answer {
    Happened,
    DidNotHappen,
    Unknown,
}

fn answered_as(event: &Event) -> Answer {
    match event.outcome {
        Outcome::Written { .. } | Outcome::Found { .. } | Outcome::Absent | Outcome::Held => {
            Answer::Happened
        }
        Outcome::Refused { .. } | Outcome::NotApplied => Answer::DidNotHappen,
        Outcome::Unknown => Answer::Unknown,
    }
}
