//! What accompanies one call: its timeout, trace context and further headers.

use std::sync::OnceLock;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use ringfort_request::Trace;

use crate::endpoint::Endpoint;

/// Longer timeouts are reduced to this, so that a deadline can be computed.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// What accompanies one call of a [`Gateway`](crate::Gateway).
#[derive(Clone, Copy)]
pub struct Envelope<'a> {
    pub(crate) timeout: Duration,
    pub(crate) trace: Option<&'a Trace>,
    pub(crate) headers: &'a [(HeaderName, HeaderValue)],
    pub(crate) scope: &'a str,
    pub(crate) max_staleness: Option<Duration>,
    pub(crate) unanswered: Option<&'a OnceLock<(Endpoint, Duration)>>,
}

impl<'a> Envelope<'a> {
    /// An envelope for a call that must end within this time.
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout: timeout.min(TIMEOUT_MAX),
            trace: None,
            headers: &[],
            scope: "",
            max_staleness: None,
            unanswered: None,
        }
    }

    /// Passes on a trace context, unless it is empty.
    #[must_use]
    pub fn with_trace(self, trace: &'a Trace) -> Self {
        Self { trace: (!trace.parent.is_empty()).then_some(trace), ..self }
    }

    /// Adds headers to each request of the call, also to one that opens a session.
    #[must_use]
    pub fn with_headers(self, headers: &'a [(HeaderName, HeaderValue)]) -> Self {
        Self { headers, ..self }
    }

    /// Names the user for whom the call is made. Only calls with the same scope share sessions.
    #[must_use]
    pub fn with_scope(self, scope: &'a str) -> Self {
        Self { scope, ..self }
    }

    /// Limits the age of the answer to a stale get or page, as [`Client::get_within`](crate::Client::get_within) does.
    pub(crate) fn with_max_staleness(self, max_staleness: Option<Duration>) -> Self {
        Self { max_staleness, ..self }
    }

    /// Has a call for keys note the last server that gave no answer to an attempt, and how long the call had taken by then.
    #[must_use]
    pub fn noting_unanswered(self, server: &'a OnceLock<(Endpoint, Duration)>) -> Self {
        Self { unanswered: Some(server), ..self }
    }
}
