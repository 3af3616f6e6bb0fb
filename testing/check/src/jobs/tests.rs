use super::JobAction::{Ack, Cancel, Discard, DiscardFailed, Extend, Release, Retry};
use super::JobOutcome::{Accepted, Refused, Unknown};
use super::*;

/// A step with message 1 that takes no time.
fn step(ms: u64, claim: u64, action: JobAction, outcome: JobOutcome) -> JobStep {
    JobStep { id: 1, claim, action, outcome, sent_us: ms * 1000, returned_us: ms * 1000 }
}

/// A delivery with a lease of 100 ms. Its time is also the number of its claim.
fn claim(ms: u64, number: u64) -> JobStep {
    step(ms, ms, JobAction::Claim { number, lease_ms: 100 }, Accepted)
}

fn ack(claim: u64) -> JobStep {
    step(claim, claim, Ack, Accepted)
}

/// Checks one stored message with a delay of 10 ms, in a group with two deliveries and a backoff of 50 ms.
fn broken(steps: &[JobStep], change: impl FnOnce(&mut JobHistory)) -> Option<Guarantee> {
    let group = JobGroup {
        start: 1..=1,
        created_at_id: 0,
        max_deliveries: 2,
        backoff_ms: 50,
        steps: steps.to_vec(),
        dead: BTreeMap::new(),
        missed: 0,
    };
    let mut history = JobHistory {
        jobs: vec![Job { delay_ms: 10, ..Job::default() }],
        groups: vec![group],
        stored: [1].into(),
        ..JobHistory::default()
    };
    change(&mut history);
    check_jobs(&history).err().map(|breach| breach.guarantee)
}

#[test]
fn a_message_returns_only_after_its_lease_and_its_delay() {
    let extend = |outcome| step(50, 10, Extend { lease_ms: 200 }, outcome);
    let release = |delay_ms, outcome| step(20, 10, Release { delay_ms }, outcome);
    for (between, earliest, guarantee) in [
        (extend(Unknown), 160, Guarantee::Leased),
        (extend(Accepted), 300, Guarantee::Leased),
        (release(None, Accepted), 70, Guarantee::NotEarly),
        (release(Some(500), Accepted), 520, Guarantee::NotEarly),
        (release(Some(500), Unknown), 160, Guarantee::NotEarly),
    ] {
        let returning_at = |ms| broken(&[claim(10, 1), between, claim(ms, 2), ack(ms)], |_| {});
        assert_eq!(returning_at(earliest), None, "{between:?}");
        assert_eq!(returning_at(earliest - 1), Some(guarantee), "{between:?}");
    }
}

#[test]
fn each_wrong_delivery_is_named() {
    let (first, retry) = (claim(10, 1), step(500, 0, Retry, Unknown));
    for (steps, guarantee) in [
        (&[claim(9, 1), ack(9)][..], Some(Guarantee::NotEarly)),
        (&[first], Some(Guarantee::AtLeastOnce)),
        (&[first, step(20, 10, Ack, Unknown)], None),
        (&[first, step(20, 10, Ack, Refused)], Some(Guarantee::Leased)),
        (&[first, ack(10), claim(900, 2)], Some(Guarantee::Leased)),
        (&[first, step(20, 0, Discard, Accepted), claim(900, 2)], Some(Guarantee::Leased)),
        (&[step(5, 0, Cancel, Accepted)], None),
        (&[first, step(900, 0, Cancel, Accepted)], Some(Guarantee::Leased)),
        (&[first, step(900, 0, DiscardFailed, Accepted)], None),
        (&[first, step(15, 0, Discard, Accepted), step(20, 10, Ack, Refused)], None),
        (
            &[first, step(15, 0, DiscardFailed, Accepted), step(20, 10, Ack, Refused)],
            Some(Guarantee::Leased),
        ),
        (&[claim(10, 3), ack(10)], Some(Guarantee::DeliveryLimit)),
        (&[claim(10, 2), claim(900, 1), ack(900)], Some(Guarantee::DeliveryLimit)),
        (&[claim(10, 2), retry, claim(900, 1), ack(900)], None),
    ] {
        assert_eq!(broken(steps, |_| {}), guarantee, "{steps:?}");
    }
}

#[test]
fn a_removed_message_is_finished_or_counted_once() {
    let trimmed = |missed| {
        move |history: &mut JobHistory| {
            (history.trimmed_before, history.groups[0].missed) = (2, missed);
            history.stored.clear();
        }
    };
    let finished = [claim(10, 1), ack(10)];
    assert_eq!(broken(&[], trimmed(1)), None);
    assert_eq!(broken(&[], trimmed(0)), Some(Guarantee::MissedAreCounted));
    assert_eq!(broken(&finished, trimmed(0)), None);
    assert_eq!(broken(&finished, trimmed(1)), Some(Guarantee::MissedAreCounted));
}

#[test]
fn retention_removes_exactly_the_finished_messages() {
    let finished = [claim(10, 1), ack(10)];
    for (steps, is_dead, is_stored, is_right) in [
        (&finished[..], false, false, true),
        (&finished, false, true, false),
        (&[], false, false, false),
        (&[], true, true, true),
        (&[], true, false, false),
    ] {
        let found = broken(steps, |history| {
            (history.had_retention, history.has_retention) = (true, true);
            history.stored.retain(|_| is_stored);
            history.groups[0].dead.extend(is_dead.then_some((1, 2)));
        });
        assert_eq!(found, (!is_right).then_some(Guarantee::Retained), "{steps:?} {is_dead}");
    }
}
