//! The reported outcome of a write is correct, even if the network loses requests or responses.

use ringfort_request::{Code, Refusal};
use ringfort_retry::{BudgetConfig, Failure, RetryDecision, RetryPolicy, RetrySafety, RetryState};
use ringfort_types::random::Random;
use ringfort_types::{Outcome, Version};

use crate::support::{at, for_seeds};

/// An attempt: its result for the caller, and whether a server executed the write.
enum Attempt {
    Failed(Fault, bool),
    Answered,
}

enum Fault {
    NotSent,
    Lost,
    NotLeader { has_newer_leader: bool },
    Refused(Refusal),
    Malformed,
}

fn attempt(random: &mut Random, executed_before: bool, safety: RetrySafety) -> Attempt {
    let executes = random.below(2) == 0;
    let passing = random.pick(&[Code::Unavailable, Code::Internal, Code::Overloaded]);
    let fault = match random.below(9) {
        0 => return Attempt::Failed(Fault::NotSent, false),
        1 => {
            return Attempt::Failed(
                Fault::NotLeader { has_newer_leader: random.below(2) == 0 },
                false,
            );
        }
        2 => return Attempt::Failed(Fault::Refused(Refusal::not_applied(passing, "")), false),
        // A write whose condition fails has no effect. With an identity, a retry returns the result of the first execution, so a
        // failed condition cannot follow an executed attempt.
        3 if safety == RetrySafety::NotIdempotent || !executed_before => {
            let refusal = Refusal::precondition(Version(3));
            return Attempt::Failed(Fault::Refused(refusal), false);
        }
        4 => return Attempt::Answered,
        5 => Fault::Refused(Refusal::unknown(passing, "")),
        6 => Fault::Refused(Refusal::new(Code::Unavailable, "")),
        7 => Fault::Malformed,
        _ => Fault::Lost,
    };
    Attempt::Failed(fault, executes)
}

#[test]
fn not_applied_is_said_only_where_no_attempt_was_executed() {
    let (mut unknown, mut not_applied, mut answered) = (0, 0, 0);
    for_seeds(5000, |mut random| {
        let safety = random.pick(&[RetrySafety::NotIdempotent, RetrySafety::Idempotent]);
        let mut retrier = RetryPolicy::new(at(0), random.next(), BudgetConfig::default());
        let mut attempts = RetryState::new(safety, at(1 + random.below(3000)));
        let (mut now, mut executions) = (at(0), 0);
        for tries in 0.. {
            assert!(tries < 1000, "it ends");
            let (fault, executed) = match attempt(&mut random, executions > 0, safety) {
                Attempt::Failed(fault, executed) => (fault, executed),
                Attempt::Answered => {
                    answered += 1;
                    assert!(
                        safety != RetrySafety::NotIdempotent || executions == 0,
                        "a second execution"
                    );
                    return;
                }
            };
            assert!(
                !executed || safety != RetrySafety::NotIdempotent || executions == 0,
                "a second execution"
            );
            executions += u32::from(executed);
            let failure = match &fault {
                Fault::NotSent => Failure::NotSent,
                Fault::Lost => Failure::Lost,
                Fault::NotLeader { has_newer_leader } => {
                    Failure::NotLeader { has_newer_leader: *has_newer_leader }
                }
                Fault::Refused(refusal) => Failure::Refused(refusal),
                Fault::Malformed => Failure::Malformed,
            };
            match retrier.handle_failure(now, &mut attempts, &failure) {
                RetryDecision::Retry { after } => {
                    now = now + after + at(random.below(40)).since(at(0));
                }
                RetryDecision::GiveUp => {
                    let refusal = attempts.give_up(&failure);
                    assert_eq!(refusal.outcome, attempts.outcome());
                    match refusal.outcome.unwrap() {
                        Outcome::NotApplied => {
                            not_applied += 1;
                            assert_eq!(executions, 0, "{refusal}");
                        }
                        Outcome::Unknown => unknown += 1,
                    }
                    return;
                }
            }
        }
    });
    println!("{answered} answered, {not_applied} not applied, {unknown} unknown");
}

#[test]
fn the_time_that_passes_says_what_is_known() {
    let outcome = |safety, lost, under_way| {
        let mut attempts = RetryState::new(safety, at(100));
        if lost {
            attempts.handle_failure(&Failure::Lost);
        }
        let refusal = attempts.time_out(under_way);
        assert_eq!(refusal.code, Code::Timeout);
        refusal.outcome
    };
    assert_eq!(outcome(RetrySafety::NotIdempotent, false, false), Some(Outcome::NotApplied));
    assert_eq!(outcome(RetrySafety::NotIdempotent, false, true), Some(Outcome::Unknown));
    assert_eq!(outcome(RetrySafety::Idempotent, true, false), Some(Outcome::Unknown));
    assert_eq!(outcome(RetrySafety::Read, true, true), None);
}

#[test]
fn a_refusal_at_the_end_keeps_its_words_and_takes_the_outcome_of_all() {
    let mut attempts = RetryState::new(RetrySafety::Idempotent, at(100));
    attempts.handle_failure(&Failure::Lost);
    let full = attempts.final_refusal(Refusal::not_applied(Code::StorageFull, "full"));
    assert_eq!(
        (full.code, &*full.detail, full.outcome),
        (Code::StorageFull, "full", Some(Outcome::Unknown))
    );
    let condition = attempts.final_refusal(Refusal::precondition(Version(3)));
    assert_eq!(condition, Refusal::precondition(Version(3)), "remembered from the first attempt");
    let mut once = RetryState::new(RetrySafety::NotIdempotent, at(100));
    once.handle_failure(&Failure::Lost);
    let outcome = once.final_refusal(Refusal::precondition(Version(3))).outcome;
    assert_eq!(outcome, Some(Outcome::Unknown), "nothing is remembered without identity");
    let session = attempts.final_refusal(Refusal::not_applied(Code::SessionExpired, ""));
    assert_eq!(session.outcome, Some(Outcome::Unknown), "the first attempt may have been in time");
}
