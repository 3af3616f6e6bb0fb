//! Executes a call without routing: attempts on one endpoint after the other.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use ringfort_retry::{RetryDecision, RetryState};
use tokio::time::Instant;

use super::attempt::Attempt;
use super::retry::{self, Retries};
use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::error::{ConnectError, Error, Failure};
use crate::options::Bounds;
use crate::transport::pool::Pool;

/// How often each endpoint is tried.
const ROUNDS: u32 = 2;

/// Executes a call on the given endpoints. A response whose status `accepts` refuses is an error.
pub(crate) async fn execute(
    pools: &[Arc<Pool>],
    retries: &Retries,
    bounds: Bounds,
    call: &Call,
    accepts: fn(StatusCode) -> bool,
) -> Result<Answer, Error> {
    let deadline = bounds.deadline;
    let mut state = RetryState::new(call.safety, retries.handle_request(deadline));
    let mut error = Error::invalid("no endpoint is given", call.safety.is_write());
    let mut pause = Duration::ZERO;
    let first = retries.endpoint();
    let mut mismatches = 0;
    let fair_share = deadline.saturating_duration_since(Instant::now())
        / u32::try_from(pools.len()).unwrap_or(u32::MAX).max(1);
    for made in 0..ROUNDS as usize * pools.len() {
        let turn = made % pools.len();
        let endpoint = (first + turn) % pools.len();
        // There is no pause between different endpoints.
        if made > 0 && turn == 0 {
            if error.is_not_primary() || pause >= deadline.saturating_duration_since(Instant::now())
            {
                break;
            }
            tokio::time::sleep(pause).await;
        }
        if made > 0 && call.is_withdrawn() {
            break;
        }
        let pool = &pools[endpoint];
        // An endpoint that hangs must leave time for the others.
        let others = u32::try_from(pools.len() - turn).unwrap_or(u32::MAX);
        let share = deadline.saturating_duration_since(Instant::now()) / others;
        let bounds = Bounds { connect_timeout: bounds.connect_timeout.min(share), ..bounds };
        let until =
            if call.needs_all_time() { deadline } else { deadline.min(Instant::now() + share) };
        let attempt = Attempt { until, ..Attempt::new(pool, call, bounds) };
        let attempts = u32::try_from(made).unwrap_or(u32::MAX).saturating_add(1);
        let began = Instant::now();
        let failure = match attempt.run(|_| false).await {
            Ok(answer) if accepts(answer.status) => {
                // A late answer of a slow node must not lead back from a faster node.
                if made > 0 || !wire::is_of_slow_node(&answer) {
                    retries.handle_answer(endpoint);
                }
                let may_be_repeated = state.may_be_applied();
                return Ok(Answer { may_be_repeated, attempts, ..answer });
            }
            Ok(answer) => wire::refused(&answer, call.safety, call.checks),
            Err(failure) => failure,
        };
        // A node without a majority refuses a cut just before the deadline. The other endpoints are not to blame if the rest is too short.
        let is_silent = matches!(failure, Failure::TimedOut { .. });
        let has_stalled = match call.needs_all_time() {
            true => began.elapsed() >= fair_share || is_silent && made == 0,
            false => is_silent,
        };
        if has_stalled {
            retries.handle_stall(first, endpoint, pools.len());
        }
        let decision = retries.handle_failure(&mut state, &failure);
        let retry_after = retry::retry_after(&failure);
        let latest = Error {
            endpoint: Some(pool.endpoint().clone()),
            failure,
            outcome: state.outcome(),
            attempts,
        };
        // The refusal of a mirror says more than an endpoint that is down.
        if error.is_not_primary() && latest.connect_error().is_some() {
            continue;
        }
        let is_mismatch = latest.connect_error().is_some_and(ConnectError::is_tls_mismatch);
        error = error.followed_by(latest);
        mismatches = if is_mismatch { mismatches + 1 } else { 0 };
        match decision {
            // A further endpoint may belong to the primary. That knows nothing of earlier attempts.
            _ if error.is_not_primary() && !state.may_be_applied() => {}
            _ if mismatches == pools.len() => break,
            RetryDecision::Retry { after } => pause = retry_after.unwrap_or(after),
            RetryDecision::GiveUp => break,
        }
    }
    Err(error)
}
