//! Connects the calls of a client with the retry policy of `ringfort_retry`.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfort_retry::{BudgetConfig, RetryDecision, RetryPolicy, RetryState};
use ringfort_types::Monotonic;
use tokio::time::Instant;

use crate::error::Failure;

/// The burst is for concurrent calls, because all of them may fail together.
pub(crate) const BUDGET: BudgetConfig =
    BudgetConfig { percent: 20, burst: 256, floor_per_second: 10 };
/// A gateway has the calls of many clients.
pub(crate) const GATEWAY_BUDGET: BudgetConfig = BudgetConfig { burst: 2048, ..BUDGET };

/// The retry policy that all calls of a client share.
pub(crate) struct Retries {
    origin: Instant,
    policy: Mutex<RetryPolicy>,
    /// The index of the endpoint with which the next call begins.
    endpoint: AtomicUsize,
    /// When the next search for a faster endpoint may begin, in milliseconds after `origin`.
    search_due_ms: AtomicU64,
    /// The number of retries of routed calls.
    count: AtomicU64,
}

impl Retries {
    pub(crate) fn new(budget: BudgetConfig) -> Self {
        // The seed only determines the jitter, so any number is sufficient if the system has no random bits.
        let seed = getrandom::u64().unwrap_or_default();
        let policy = RetryPolicy::new(Monotonic(0), seed, budget);
        Self {
            origin: Instant::now(),
            policy: Mutex::new(policy),
            endpoint: AtomicUsize::new(0),
            search_due_ms: AtomicU64::new(0),
            count: AtomicU64::new(0),
        }
    }

    pub(crate) fn count_retry(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Handles the start of a call. Returns its deadline on the clock of the policy.
    pub(crate) fn handle_request(&self, deadline: Instant) -> Monotonic {
        self.lock().handle_request();
        Monotonic(0) + deadline.saturating_duration_since(self.origin)
    }

    /// The endpoint for the first attempt of a call. Only one call has to wait for an endpoint that hangs.
    pub(crate) fn endpoint(&self) -> usize {
        self.endpoint.load(Ordering::Relaxed)
    }

    /// Handles a response from an endpoint.
    pub(crate) fn handle_answer(&self, endpoint: usize) {
        self.endpoint.store(endpoint, Ordering::Relaxed);
    }

    /// Whether a search for a faster endpoint may begin now. If so, the next search has to wait for `pause_ms`.
    pub(crate) fn begin_search(&self, pause_ms: u64) -> bool {
        let now_ms = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        let next = |due_ms| (due_ms <= now_ms).then(|| now_ms.saturating_add(pause_ms));
        self.search_due_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }

    /// Makes the next call begin after the endpoint `stalled`, unless another call has found a better endpoint. The call that stalled
    /// began with the endpoint `first`.
    pub(crate) fn handle_stall(&self, first: usize, stalled: usize, endpoints: usize) {
        let next = |now| (now == first || now == stalled).then_some((stalled + 1) % endpoints);
        let _ = self.endpoint.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    /// Handles a failed attempt and decides what to do next.
    pub(crate) fn handle_failure(
        &self,
        state: &mut RetryState,
        failure: &Failure,
    ) -> RetryDecision {
        let now = Monotonic(0) + self.origin.elapsed();
        with_route_failure(failure, |failure| self.lock().handle_failure(now, state, failure))
    }

    fn lock(&self) -> MutexGuard<'_, RetryPolicy> {
        // A panic cannot leave the budget inconsistent, so a poisoned lock is usable.
        self.policy.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The pause that the server suggests.
pub(crate) fn retry_after(failure: &Failure) -> Option<Duration> {
    match failure {
        Failure::Refused(rejection) => rejection.retry_after,
        _ => None,
    }
}

/// Calls `handle` with the failure in the types of the retry policy.
pub(crate) fn with_route_failure<T>(
    failure: &Failure,
    handle: impl FnOnce(&ringfort_retry::Failure<'_>) -> T,
) -> T {
    use ringfort_retry::Failure as Route;
    match failure {
        Failure::NotSent(_) | Failure::TimedOut { sent: false, .. } => handle(&Route::NotSent),
        Failure::Lost(_) | Failure::TimedOut { sent: true, .. } => handle(&Route::Lost),
        Failure::Malformed(_) => handle(&Route::Malformed),
        Failure::Invalid(_) => handle(&Route::Invalid),
        Failure::Refused(rejection) => handle(&Route::Refused(&rejection.refusal)),
    }
}

#[cfg(test)]
mod tests {
    use ringfort_retry::RetrySafety::{self, Idempotent, NotIdempotent, Read};
    use ringfort_types::{Code, Outcome, Refusal, Version};

    use super::*;

    fn refused(refusal: Refusal) -> Failure {
        Failure::Refused(Box::new(crate::error::Rejection {
            status: refusal.code.status(),
            refusal,
            request_id: None,
            retry_after: None,
        }))
    }

    fn failures() -> Vec<(&'static str, Failure, [bool; 3])> {
        let unavailable = Code::Unavailable;
        vec![
            ("not sent", Failure::NotSent("x".into()), [true, true, true]),
            ("lost", Failure::Lost("x".into()), [true, true, false]),
            ("malformed", Failure::Malformed("x".into()), [false; 3]),
            ("invalid", Failure::Invalid("x".into()), [false; 3]),
            (
                "refused, not applied",
                refused(Refusal::not_applied(unavailable, "")),
                [true, true, true],
            ),
            ("refused, unknown", refused(Refusal::unknown(unavailable, "")), [true, true, false]),
            ("refused, untold", refused(Refusal::new(unavailable, "")), [true, true, false]),
            (
                "internal, unknown",
                refused(Refusal::unknown(Code::Internal, "")),
                [true, true, false],
            ),
            ("overloaded", refused(Refusal::not_applied(Code::Overloaded, "")), [true, true, true]),
            ("full", refused(Refusal::not_applied(Code::StorageFull, "")), [false; 3]),
            ("timeout", refused(Refusal::unknown(Code::Timeout, "")), [false; 3]),
            ("condition", refused(Refusal::precondition(Version(3))), [false; 3]),
            ("argument", refused(Refusal::not_applied(Code::InvalidArgument, "")), [false; 3]),
        ]
    }

    /// Returns whether a retry follows the last of these failures, and the outcome of the write so far.
    fn follows(safety: RetrySafety, failures: &[&Failure]) -> (bool, Option<Outcome>) {
        let mut policy = RetryPolicy::new(Monotonic(0), 1, BUDGET);
        let mut state = RetryState::new(safety, Monotonic(0) + Duration::from_secs(5));
        let mut next = RetryDecision::GiveUp;
        for failure in failures {
            next = with_route_failure(failure, |failure| {
                policy.handle_failure(Monotonic(0), &mut state, failure)
            });
        }
        (next != RetryDecision::GiveUp, state.outcome())
    }

    #[test]
    fn only_safe_requests_are_retried() {
        for (name, failure, expected) in failures() {
            let got =
                [Read, Idempotent, NotIdempotent].map(|safety| follows(safety, &[&failure]).0);
            assert_eq!(got, expected, "{name}");
        }
    }

    #[test]
    fn one_ambiguous_attempt_makes_the_outcome_unknown() {
        let outcome = |safety, failures: &[&Failure]| follows(safety, failures).1;
        let (not_sent, lost) = (Failure::NotSent("x".into()), Failure::Lost("x".into()));
        assert_eq!(outcome(NotIdempotent, &[&not_sent]), Some(Outcome::NotApplied));
        assert_eq!(outcome(Idempotent, &[&lost, &not_sent]), Some(Outcome::Unknown));
        assert_eq!(outcome(Read, &[&lost, &not_sent]), None);
        assert_eq!(outcome(Idempotent, &[&lost]), Some(Outcome::Unknown));
        let overloaded = refused(Refusal::not_applied(Code::Overloaded, ""));
        assert_eq!(outcome(Idempotent, &[&overloaded]), Some(Outcome::NotApplied));
        assert_eq!(outcome(Idempotent, &[&lost, &overloaded]), Some(Outcome::Unknown));
    }

    #[test]
    fn a_remembered_response_determines_the_outcome() {
        let lost = Failure::Lost("x".into());
        let condition = refused(Refusal::precondition(Version(3)));
        assert_eq!(follows(Idempotent, &[&lost, &condition]).1, Some(Outcome::NotApplied));
        assert_eq!(follows(NotIdempotent, &[&lost, &condition]).1, Some(Outcome::Unknown));
    }
}
