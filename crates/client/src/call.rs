//! Executes a call: attempts on one endpoint after the other, until one succeeds, no retry is permitted, or the deadline has passed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use ringfort_route::{RetryDecision, RetrySafety, RetryState};
use tokio::time::Instant;

use crate::endpoint::Endpoint;
use crate::error::{ConnectError, Error, Failure};
use crate::handshake::Mismatch;
use crate::pool::{Connection, Pool};
use crate::retry::{self, Retries};
use crate::routing::KeyRoute;
use crate::wire;

/// The server's deadline is earlier than that of the call by this time, or by a tenth of the remaining time if that is less. Its response
/// with the outcome can thus arrive in time.
const GRACE: Duration = Duration::from_millis(100);
/// Attempts with a body of this size get all of the remaining time.
const LARGE_BODY: usize = 64 << 10;
/// How often each endpoint is tried.
const ROUNDS: u32 = 2;

/// A request, in a form that can be sent repeatedly.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) method: Method,
    /// The encoded path and query.
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) safety: RetrySafety,
    /// Whether the route supports `Ringfort-Timeout-Ms`.
    pub(crate) bounded: bool,
    /// Whether a healthy server may need most of the timeout.
    pub(crate) is_slow: bool,
}

impl Call {
    pub(crate) fn new(method: Method, target: String, safety: RetrySafety) -> Self {
        Self {
            method,
            target,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            safety,
            bounded: false,
            is_slow: false,
        }
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Whether one attempt gets all of the time: the request cannot be repeated, or takes long to send or to execute.
    fn needs_all_time(&self) -> bool {
        self.safety == RetrySafety::NotIdempotent || self.is_slow || self.body.len() >= LARGE_BODY
    }
}

/// A complete response.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// An earlier attempt of the same call may have been applied.
    pub(crate) may_be_repeated: bool,
    /// The endpoint that responded.
    pub(crate) endpoint: Endpoint,
}

impl Answer {
    /// The value of a header. `None` if it is absent or not plain text.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// The limits of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) answer_bytes_max: usize,
}

/// Executes a call. A response whose status `accepts` refuses is an error. With a `route`, the call goes to the leader of the key's shard, if
/// it is known.
pub(crate) async fn execute(
    pools: &[Arc<Pool>],
    retries: &Retries,
    bounds: Bounds,
    call: &Call,
    route: Option<KeyRoute<'_>>,
    accepts: fn(StatusCode) -> bool,
) -> Result<Answer, Error> {
    let deadline = Instant::now() + bounds.timeout;
    let mut state = RetryState::new(call.safety, retries.handle_request(deadline));
    let mut error = Error::invalid("no endpoint is given", call.safety.is_write());
    let mut pause = Duration::ZERO;
    // With a route, attempts continue until the deadline.
    let attempts_max = if route.is_some() { usize::MAX } else { ROUNDS as usize * pools.len() };
    let first = retries.endpoint();
    let mut mismatches = 0;
    for made in 0..attempts_max {
        let turn = made % pools.len();
        let endpoint = (first + turn) % pools.len();
        // There is no pause between different endpoints.
        if made > 0 && (turn == 0 || route.is_some()) {
            if pause >= deadline.saturating_duration_since(Instant::now()) {
                break;
            }
            tokio::time::sleep(pause).await;
        }
        if let Some(route) = &route {
            route.refresh(pools, bounds, deadline).await;
        }
        // If the address from the map cannot be reached, the given endpoints may still be reachable.
        let is_unsent =
            matches!(error.failure, Failure::NotSent(_) | Failure::TimedOut { sent: false, .. });
        let target = route.as_ref().filter(|_| !is_unsent).and_then(KeyRoute::target);
        let pool = target.as_ref().map_or(&pools[endpoint], |target| &target.pool);
        // An endpoint that hangs must leave time for the others.
        let others = u32::try_from(pools.len() - turn).unwrap_or(u32::MAX);
        let share = deadline.saturating_duration_since(Instant::now()) / others;
        let bounds = Bounds { connect_timeout: bounds.connect_timeout.min(share), ..bounds };
        let until =
            if call.needs_all_time() { deadline } else { deadline.min(Instant::now() + share) };
        let failure = match attempt(pool, bounds, call, until, deadline).await {
            Ok(answer) if accepts(answer.status) => {
                match (&route, &target) {
                    (Some(route), Some(target)) => route.handle_answer(target),
                    _ => retries.handle_answer(endpoint),
                }
                let may_be_repeated = state.may_be_applied();
                return Ok(Answer { may_be_repeated, ..answer });
            }
            Ok(answer) => wire::refused(&answer, call.safety),
            Err(failure) => failure,
        };
        if let (Some(route), Some(target)) = (&route, &target) {
            route.handle_failure(target, &failure);
        }
        let decision = retries.handle_failure(&mut state, &failure);
        let retry_after = retry::retry_after(&failure);
        error = Error {
            endpoint: Some(pool.endpoint().clone()),
            failure,
            outcome: state.outcome(),
            attempts: u32::try_from(made).unwrap_or(u32::MAX).saturating_add(1),
        };
        let is_mismatch = error.connect_error().is_some_and(ConnectError::is_tls_mismatch);
        mismatches = if is_mismatch && target.is_none() { mismatches + 1 } else { 0 };
        match decision {
            _ if mismatches == pools.len() => break,
            RetryDecision::Retry { after } => pause = retry_after.unwrap_or(after),
            RetryDecision::GiveUp => break,
        }
    }
    Err(error)
}

/// Makes one attempt, over an idle connection or a new one. The response must begin by `until` and end by `deadline`. The server receives
/// `deadline`.
pub(crate) async fn attempt(
    pool: &Pool,
    bounds: Bounds,
    call: &Call,
    until: Instant,
    deadline: Instant,
) -> Result<Answer, Failure> {
    let mut request = Some(build(pool, call, deadline)?);
    let timed_out = |sent| Failure::TimedOut { after: bounds.timeout, sent };
    while let Some(connection) = pool.take_idle().await {
        let Some(unsent) = request.take() else { break };
        match send(pool, connection, unsent, bounds, (until, deadline)).await {
            // The idle connection was closed and took nothing of the request. Try the next one.
            Err(SendError::NotSent(unsent, _)) => request = Some(*unsent),
            Err(SendError::Failed(failure)) => return Err(failure),
            Ok(answer) => return Ok(answer),
        }
    }
    let time_left = until.saturating_duration_since(Instant::now());
    let connecting = tokio::time::timeout(time_left.min(bounds.connect_timeout), pool.connect());
    let connection = match connecting.await {
        Ok(connection) => connection.map_err(|error| Failure::NotSent(error.into()))?,
        Err(_) => return Err(timed_out(false)),
    };
    let Some(unsent) = request else {
        return Err(Failure::Invalid("the request was already sent".into()));
    };
    match send(pool, connection, unsent, bounds, (until, deadline)).await {
        Ok(answer) => Ok(answer),
        Err(SendError::NotSent(_, error)) => Err(Failure::NotSent(error.into())),
        Err(SendError::Failed(failure)) => Err(failure),
    }
}

type Request = http::Request<Full<Bytes>>;

fn build(pool: &Pool, call: &Call, deadline: Instant) -> Result<Request, Failure> {
    let mut request = Request::new(Full::new(call.body.clone()));
    *request.method_mut() = call.method.clone();
    *request.uri_mut() = call.target.parse().map_err(|error| {
        Failure::Invalid(format!("the path of the request is malformed: {error}"))
    })?;
    *request.headers_mut() = call.headers.clone();
    let headers = request.headers_mut();
    headers.insert(http::header::HOST, pool.authority());
    if let Some(credentials) = pool.credentials() {
        headers.insert(http::header::AUTHORIZATION, credentials.into_header());
    }
    if call.bounded {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let timeout = (remaining - GRACE.min(remaining / 10)).as_millis();
        let timeout = u64::try_from(timeout).unwrap_or(u64::MAX);
        let timeout = timeout.clamp(1, ringfort_types::limits::TIMEOUT_MS_MAX);
        headers.insert(wire::TIMEOUT, HeaderValue::from(timeout));
    }
    Ok(request)
}

/// Why there is no response.
enum SendError {
    /// The connection took nothing of the request, which is returned.
    NotSent(Box<Request>, hyper::Error),
    Failed(Failure),
}

async fn send(
    pool: &Pool,
    mut connection: Connection,
    request: Request,
    bounds: Bounds,
    (until, deadline): (Instant, Instant),
) -> Result<Answer, SendError> {
    let timed_out = |_| SendError::Failed(Failure::TimedOut { after: bounds.timeout, sent: true });
    let lost = |error| SendError::Failed(Failure::Lost(error));
    let sent = tokio::time::timeout_at(until, connection.try_send_request(request));
    let response = match sent.await.map_err(timed_out)? {
        Ok(response) => response,
        Err(mut error) => {
            let request = error.take_message();
            let error = error.into_error();
            if let Some(mismatch) = Mismatch::find(&error) {
                let error = ConnectError::new(pool.endpoint().clone(), mismatch.clone().into());
                return Err(SendError::Failed(Failure::NotSent(error.into())));
            }
            return Err(match request {
                Some(request) => SendError::NotSent(Box::new(request), error),
                None => lost(error.into()),
            });
        }
    };
    let (head, body) = response.into_parts();
    let body = Limited::new(body, bounds.answer_bytes_max).collect();
    let body = tokio::time::timeout_at(deadline, body).await.map_err(timed_out)?;
    let body = body.map_err(lost)?.to_bytes();
    pool.give_back(connection);
    let (status, headers, endpoint) = (head.status, head.headers, pool.endpoint().clone());
    Ok(Answer { status, headers, body, may_be_repeated: false, endpoint })
}
