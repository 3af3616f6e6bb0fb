//! Calls, and their execution without routing: attempts on one endpoint after the other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use ringfort_retry::{RetryDecision, RetrySafety, RetryState};
use tokio::time::Instant;

use crate::client::Options;
use crate::encoding::protobuf::Unencoded;
use crate::encoding::wire;
use crate::endpoint::Endpoint;
use crate::error::{ConnectError, Error, Failure};
use crate::execution::attempt::Attempt;
use crate::execution::retry::{self, Retries};
use crate::transport::events::Events;
use crate::transport::pipe::{Piped, Single};
use crate::transport::pool::Pool;

/// Attempts with a body of this size get all of the remaining time, and a connection of their own.
const LARGE_BODY: usize = 64 << 10;
/// How often each endpoint is tried.
const ROUNDS: u32 = 2;

/// A request, in a form that can be sent repeatedly.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) method: Method,
    /// The encoded path and query.
    pub(crate) target: String,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) body: Bytes,
    /// A gateway's batch, in place of the body.
    pub(crate) batch: Option<Arc<Unencoded>>,
    /// A call that a pipe may carry. Each attempt over HTTP adds the method, the target, the body and their headers.
    pub(crate) single: Option<Single>,
    pub(crate) safety: RetrySafety,
    /// Whether the route supports `Ringfort-Timeout-Ms`.
    pub(crate) bounded: bool,
    /// Whether a healthy server may need most of the timeout.
    pub(crate) is_slow: bool,
    /// Whether the last response is the result, also if it is a refusal.
    pub(crate) is_raw: bool,
    /// Whether it is a batch or a listing.
    pub(crate) has_many_keys: bool,
    /// Whether it is a stale read, which goes to a near node.
    pub(crate) is_stale: bool,
    /// The limit of such a read.
    pub(crate) max_staleness: Option<Duration>,
    /// The number of checks of a transaction. The position in a refusal counts them.
    pub(crate) checks: usize,
    /// Whether the answer may be a stream.
    pub(crate) takes_stream: bool,
    /// Each attempt adds the time until then to its query as `wait`, and takes it off its timeout.
    pub(crate) waits_until: Option<Instant>,
}

impl Call {
    pub(crate) fn new(method: Method, target: String, safety: RetrySafety) -> Self {
        Self {
            method,
            target,
            headers: Vec::new(),
            body: Bytes::new(),
            batch: None,
            single: None,
            safety,
            bounded: false,
            is_slow: false,
            is_raw: false,
            has_many_keys: false,
            is_stale: false,
            max_staleness: None,
            checks: 0,
            takes_stream: false,
            waits_until: None,
        }
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(crate) fn has_header(&self, name: &HeaderName) -> bool {
        self.headers.iter().any(|(known, _)| known == name)
    }

    /// Whether one attempt gets all of the time: the request cannot be repeated, or takes long to send or to execute.
    pub(crate) fn needs_all_time(&self) -> bool {
        self.safety == RetrySafety::NotIdempotent || self.is_slow || self.is_large()
    }

    pub(crate) fn is_large(&self) -> bool {
        self.batch.as_ref().map_or(self.body.len(), |batch| batch.bytes) >= LARGE_BODY
    }
}

/// A complete response, or the beginning of a stream.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// Of a stream, the body is the first message without its length, and this has the others.
    pub(crate) rest: Option<Box<Events>>,
    /// The result, if a pipe has carried the call. It replaces the headers and the body.
    pub(crate) piped: Option<Piped>,
    /// An earlier attempt of the same call may have been applied.
    pub(crate) may_be_repeated: bool,
    /// The last server that gave no answer to an earlier attempt of a routing client, and when that attempt ended.
    pub(crate) unanswered: Option<Box<(Endpoint, Instant)>>,
    /// The endpoint that responded.
    pub(crate) endpoint: Endpoint,
}

impl Answer {
    /// The value of a header. `None` if it is absent or not plain text.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The value of a header that is a number.
    pub(crate) fn number(&self, name: &HeaderName) -> Option<u64> {
        self.headers.get(name)?.to_str().ok()?.parse().ok()
    }
}

/// The limits of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) timeout: Duration,
    pub(crate) deadline: Instant,
    pub(crate) connect_timeout: Duration,
    pub(crate) answer_bytes_max: usize,
}

impl Bounds {
    /// The limits of a call that begins now.
    pub(crate) fn new(options: Options, timeout: Duration) -> Self {
        let Options { connect_timeout, answer_bytes_max, .. } = options;
        Self { timeout, deadline: Instant::now() + timeout, connect_timeout, answer_bytes_max }
    }
}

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
        let pool = &pools[endpoint];
        // An endpoint that hangs must leave time for the others.
        let others = u32::try_from(pools.len() - turn).unwrap_or(u32::MAX);
        let share = deadline.saturating_duration_since(Instant::now()) / others;
        let bounds = Bounds { connect_timeout: bounds.connect_timeout.min(share), ..bounds };
        let until =
            if call.needs_all_time() { deadline } else { deadline.min(Instant::now() + share) };
        let attempt = Attempt { until, ..Attempt::new(pool, call, bounds) };
        let failure = match attempt.run(|_| false).await {
            Ok(answer) if accepts(answer.status) => {
                retries.handle_answer(endpoint);
                let may_be_repeated = state.may_be_applied();
                return Ok(Answer { may_be_repeated, ..answer });
            }
            Ok(answer) => wire::refused(&answer, call.safety, call.checks),
            Err(failure) => failure,
        };
        if matches!(failure, Failure::TimedOut { .. }) {
            retries.handle_silence(endpoint, pools.len());
        }
        let decision = retries.handle_failure(&mut state, &failure);
        let retry_after = retry::retry_after(&failure);
        let latest = Error {
            endpoint: Some(pool.endpoint().clone()),
            failure,
            outcome: state.outcome(),
            attempts: u32::try_from(made).unwrap_or(u32::MAX).saturating_add(1),
        };
        // The refusal of a mirror says more than an endpoint that is down.
        if error.is_not_primary() && latest.connect_error().is_some() {
            continue;
        }
        error = latest;
        let is_mismatch = error.connect_error().is_some_and(ConnectError::is_tls_mismatch);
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
