//! Merges the attempts of one write into one event. The write takes effect at most once, between the first request and the first response.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::{Event, Outcome, Rule, Violation};

/// Merges the attempts of each identified write. Attempts with different results are violations.
pub(crate) fn merge(history: &[Event]) -> (Vec<Cow<'_, Event>>, Vec<Violation>) {
    let mut attempts: BTreeMap<_, Vec<&Event>> = BTreeMap::new();
    let mut transactions: BTreeMap<u64, Vec<&Event>> = BTreeMap::new();
    let mut merged = Vec::with_capacity(history.len());
    let mut violations = Vec::new();
    for event in history {
        match event.write {
            None => merged.push(Cow::Borrowed(event)),
            Some(_) if !event.is_write() && event.transaction().is_none() => {
                violations.push(Violation::new(
                    Rule::WellFormed,
                    "a read has the number of a write",
                    &[event],
                ));
            }
            Some(write) => {
                // A transaction can have several events on one key.
                let position = event.batch.filter(|at| at.atomic).map(|at| at.position);
                attempts.entry((&event.key, write, position)).or_default().push(event);
                if let Some(batch) = event.transaction() {
                    transactions.entry(batch).or_default().push(event);
                }
            }
        }
    }
    let wholes: BTreeMap<_, _> =
        transactions.iter().map(|(batch, events)| (*batch, whole(events))).collect();
    for attempts in attempts.into_values() {
        let mut event = one(&attempts, &mut violations);
        if let Some(batch) = event.transaction() {
            let (event, (invoked_us, refused)) = (event.to_mut(), wholes[&batch]);
            event.invoked_us = invoked_us;
            if refused && event.outcome == Outcome::Unknown {
                event.outcome = Outcome::NotApplied;
            }
        }
        merged.push(event);
    }
    (merged, violations)
}

/// When a transaction was first sent, and whether it was refused. Only some of its events show each of these.
fn whole(events: &[&Event]) -> (u64, bool) {
    let sent = events.iter().filter(|event| event.outcome != Outcome::NotApplied);
    let refused = events.iter().any(|event| matches!(event.outcome, Outcome::Refused { .. }));
    (sent.map(|event| event.invoked_us).min().unwrap_or(events[0].invoked_us), refused)
}

fn one<'a>(attempts: &[&'a Event], violations: &mut Vec<Violation>) -> Cow<'a, Event> {
    let first = attempts[0];
    if attempts.iter().any(|attempt| !same(first, attempt)) {
        let message = "attempts of the same write have different operations";
        violations.push(Violation::new(Rule::WellFormed, message, attempts));
    }
    // An attempt that was not applied has no effect, and says nothing about the others.
    let sent = || attempts.iter().filter(|attempt| attempt.outcome != Outcome::NotApplied);
    let answered = || sent().filter(|attempt| attempt.outcome != Outcome::Unknown);
    let Some(invoked_us) = sent().map(|attempt| attempt.invoked_us).min() else {
        return Cow::Borrowed(first);
    };
    let mut event = Event { invoked_us, outcome: Outcome::Unknown, ..first.clone() };
    if let Some(answer) = answered().min_by_key(|attempt| attempt.returned_us) {
        if answered().any(|attempt| attempt.outcome != answer.outcome) {
            let message = "attempts of the same write have different results";
            violations.push(Violation::new(Rule::RetriesAgree, message, attempts));
        }
        event.outcome = answer.outcome.clone();
        event.returned_us = answer.returned_us;
    } else {
        event.returned_us = sent().map(|attempt| attempt.returned_us).max().unwrap_or(invoked_us);
    }
    Cow::Owned(event)
}

fn same(one: &Event, other: &Event) -> bool {
    one.operation == other.operation && one.batch == other.batch
}
