//! Executes a call of a routing client, in rounds. Within a round, one node follows the other without a pause.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use ringfort_retry::{RetryDecision, RetrySafety, RetryState};
use ringfort_types::{Code, Key};
use tokio::time::Instant;

use super::map::Round;
use super::node::Node;
use super::refresh::FETCH_TIMEOUT;
use super::state::{Mode, Routing};
use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::endpoint::Endpoint;
use crate::error::{ConnectError, Error, Failure};
use crate::execution::attempt::Attempt;
use crate::execution::retry::{self, Retries};
use crate::options::Bounds;

/// An attempt gets half of the remaining time, if that is at least this long. The rest is for a retry if the connection is silently lost
/// or the node is cut off from its peers. The server receives the shorter time, so a slow one still reports the outcome.
const ATTEMPT_TIME_MIN: Duration = Duration::from_secs(1);
/// Up to this number of attempts, a lost response is retried without a pause.
const IMMEDIATE_ATTEMPTS_MAX: u32 = 4;
/// A caller that repeats calls by itself gets the error of the first round that ends after this time, so that it can report the cause.
const REPORT_TIME: Duration = Duration::from_secs(3);

/// A call that is under way.
struct Execution<'a> {
    routing: &'a Routing,
    retries: &'a Retries,
    bounds: Bounds,
    call: &'a Call,
    state: RetryState,
    round: Round,
    /// The error after the attempts so far.
    error: Option<Box<Error>>,
    /// The pause before the next round.
    backoff: Duration,
    unanswered: Option<Box<(Endpoint, Instant)>>,
}

impl Routing {
    /// Executes a call, if possible on the leader for `key`. A response whose status `accepts` refuses is an error.
    pub(crate) async fn execute(
        self: &Arc<Self>,
        retries: &Retries,
        bounds: Bounds,
        call: &Call,
        key: Option<&Key>,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        self.start();
        let state = RetryState::new(call.safety, retries.handle_request(bounds.deadline));
        let (round, backoff) = (Round::default(), Duration::ZERO);
        let mut execution = Execution {
            routing: self,
            retries,
            bounds,
            call,
            state,
            round,
            error: None,
            backoff,
            unanswered: None,
        };
        let mut raw = None;
        loop {
            if !self.is_monitored() {
                self.refresh(FETCH_TIMEOUT.min((bounds.deadline - Instant::now()) / 2)).await;
            }
            let now = Instant::now();
            if now >= bounds.deadline || execution.error.is_some() && call.is_withdrawn() {
                break;
            }
            let Some(node) = self.choose(now, key, call.is_stale, &execution.round) else {
                let is_late = now + bounds.timeout > bounds.deadline + REPORT_TIME;
                match execution.end_round() {
                    Some(Duration::ZERO) => {}
                    Some(_) if is_late && call.withdrawal.is_some() => break,
                    Some(pause) if now + pause < bounds.deadline => tokio::time::sleep(pause).await,
                    _ => break,
                }
                continue;
            };
            let attempt = execution.begin_attempt(&node, now);
            let is_repeatable = call.safety != RetrySafety::NotIdempotent;
            let should_leave = |is_sent: bool| {
                self.handle_waiting(&node, is_sent && call.safety.is_write())
                    && (is_repeatable || !is_sent)
            };
            raw = None;
            let failure = match attempt.run(should_leave).await {
                Ok(answer) if accepts(answer.status) => {
                    node.status().handle_answer(self.time(Instant::now()));
                    return Ok(Answer {
                        may_be_repeated: execution.state.may_be_applied(),
                        attempts: execution.attempts(),
                        unanswered: execution.unanswered,
                        ..answer
                    });
                }
                Ok(answer) => {
                    let failure = wire::refused(&answer, call.safety, call.checks);
                    raw = call.is_raw.then(|| Box::new(answer));
                    failure
                }
                Err(failure) => failure,
            };
            if call.max_staleness.is_some() && matches!(failure, Failure::Refused(_)) {
                // A limit that cannot be kept says nothing about the node.
                node.status().handle_answer(self.time(Instant::now()));
            } else {
                self.handle_failure(&node, key, &failure);
            }
            if !execution.handle_failure(&node, &attempt, failure)
                && !execution.awaits_primary().await
            {
                break;
            }
        }
        raw.map(|answer| *answer).ok_or_else(|| execution.into_error())
    }
}

impl<'a> Execution<'a> {
    fn begin_attempt<'n>(&self, node: &'n Node, now: Instant) -> Attempt<'n>
    where
        'a: 'n,
    {
        if self.error.is_some() {
            self.retries.count_retry();
        }
        let (call, mut bounds) = (self.call, self.bounds);
        let left = bounds.deadline - now;
        let is_halved = !call.needs_all_time() && left / 2 >= ATTEMPT_TIME_MIN;
        let server_time = if is_halved { left / 2 } else { left };
        bounds.connect_timeout = bounds.connect_timeout.min(left / 2);
        Attempt { pool: &node.pool, call, bounds, until: now + server_time, server_time }
    }

    /// The number of attempts, including the one that is under way.
    fn attempts(&self) -> u32 {
        self.error.as_ref().map_or(1, |error| error.attempts.saturating_add(1))
    }

    /// Records a failed attempt. Returns whether the call continues.
    fn handle_failure(
        &mut self,
        node: &Arc<Node>,
        attempt: &Attempt<'_>,
        mut failure: Failure,
    ) -> bool {
        let mut is_final = false;
        if let Failure::Refused(rejection) = &mut failure {
            let code = &mut rejection.refusal.code;
            let had_all_time = attempt.until == self.bounds.deadline;
            if *code == Code::Timeout && !had_all_time {
                // Only the time of the attempt has passed, not that of the call.
                (*code, rejection.status) = (Code::Unavailable, Code::Unavailable.status());
            }
            // A hasty last attempt could only turn a known outcome into an unknown one.
            is_final = had_all_time && attempt.until - Instant::now() < attempt.server_time / 5;
            self.round.refusals += 1;
            if *code == Code::Overloaded {
                // Other nodes would forward the request to the same leader.
                self.round.refusals = usize::MAX;
                is_final |= self.routing.is_monitored() && !self.state.may_be_applied();
            }
        }
        let decision = if is_final {
            retry::with_route_failure(&failure, |failure| self.state.handle_failure(failure));
            RetryDecision::GiveUp
        } else {
            self.retries.handle_failure(&mut self.state, &failure)
        };
        let error = Error {
            endpoint: Some(node.pool.endpoint().clone()),
            failure,
            outcome: self.state.outcome(),
            attempts: self.attempts(),
        };
        self.round.mismatches +=
            usize::from(error.connect_error().is_some_and(ConnectError::is_tls_mismatch));
        self.round.has_lost |=
            matches!(error.failure, Failure::Lost(_) | Failure::TimedOut { sent: true, .. });
        self.round.retry_after = self.round.retry_after.max(retry::retry_after(&error.failure));
        if let Some(endpoint) = error.unanswered() {
            self.unanswered = Some(Box::new((endpoint.clone(), Instant::now())));
        }
        self.round.tried.push(Arc::clone(node));
        self.error = Some(Box::new(match self.error.take() {
            Some(earlier) => earlier.followed_by(error),
            None => error,
        }));
        let RetryDecision::Retry { after } = decision else { return false };
        self.backoff = after;
        true
    }

    /// After a final refusal: whether the call goes on, because another cluster may become the primary.
    async fn awaits_primary(&mut self) -> bool {
        let Some(error) = &self.error else { return false };
        if error.code() == Some(Code::SessionExpired) {
            // It may come from a router of the other cluster.
            self.routing.seek_primary();
        }
        self.round = Round::default();
        let is_safe =
            self.call.safety != RetrySafety::NotIdempotent || !self.state.may_be_applied();
        is_safe && error.is_not_primary() && self.routing.await_primary(self.bounds.deadline).await
    }

    /// Returns the pause before the next round. `None`: there is none.
    fn end_round(&mut self) -> Option<Duration> {
        let round = std::mem::take(&mut self.round);
        let attempts = self.error.as_ref()?.attempts;
        // A caller with a limit for staleness wants to know soon that it cannot be kept.
        let is_too_stale = self.call.max_staleness.is_some() && round.refusals > 0;
        if round.mismatches == round.tried.len() || is_too_stale {
            return None;
        }
        if round.has_lost && round.refusals == 0 && attempts <= IMMEDIATE_ATTEMPTS_MAX {
            return Some(Duration::ZERO);
        }
        // The caller of a gateway can repeat everything itself, except a write with an unknown outcome.
        let may_learn_outcome = self.state.may_be_applied() && round.refusals > 0;
        let waits =
            self.routing.settings.mode != Mode::Gateway || round.has_lost || may_learn_outcome;
        waits.then(|| round.retry_after.unwrap_or_default() + self.backoff)
    }

    fn into_error(self) -> Error {
        let failure = match self.error {
            Some(error) => return *error,
            None if Instant::now() >= self.bounds.deadline => {
                Failure::TimedOut { after: self.bounds.timeout, sent: false }
            }
            None => Failure::NotSent("no node of the cluster is reachable".into()),
        };
        Error { endpoint: None, failure, outcome: self.state.outcome(), attempts: 0 }
    }
}
