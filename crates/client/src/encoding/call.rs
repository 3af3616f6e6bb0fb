//! A call: a request in a form that each attempt can send.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method};
use ringfort_request::Operation;
use ringfort_retry::RetrySafety;
use ringfort_types::request::{Consistency, Identity};
use tokio::time::Instant;

use crate::encoding::wire;
use crate::transport::protocol::Protocol;

/// Attempts with a body of this size get all of the remaining time, and a connection of their own.
const LARGE_BODY: usize = 64 << 10;

/// A request, in a form that can be sent repeatedly.
#[derive(Clone)]
pub(crate) struct Call {
    /// The operation as the caller's hook sees it. `None`: the hook is not called.
    pub(crate) name: Option<&'static str>,
    pub(crate) method: Method,
    /// The encoded path and query.
    pub(crate) target: String,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) body: Bytes,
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
    /// Present if the caller repeats failed calls by itself. Once the caller sets the flag, no attempt follows a failed one.
    pub(crate) withdrawal: Option<Arc<AtomicBool>>,
}

impl Call {
    pub(crate) fn new(method: Method, target: String, safety: RetrySafety) -> Self {
        Self {
            name: None,
            method,
            target,
            headers: Vec::new(),
            body: Bytes::new(),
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
            withdrawal: None,
        }
    }

    pub(crate) fn named(self, name: &'static str) -> Self {
        Self { name: Some(name), ..self }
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

    /// Whether a gateway that lacks memory may refuse the response: that of a read with a caller's deadline. Its own reads, such as those
    /// of users and of the map, have to pass under any load.
    pub(crate) fn may_be_shed(&self) -> bool {
        !self.safety.is_write() && (self.bounded || self.has_header(&wire::TIMEOUT))
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawal.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed))
    }

    pub(crate) fn is_large(&self) -> bool {
        self.body.len() >= LARGE_BODY
    }

    pub(crate) fn prefers_http2(&self, protocol: Protocol) -> bool {
        match protocol {
            // What its reader leaves unread would wait in this process, and a node would close the connection of other calls.
            _ if self.takes_stream => false,
            // A large body would fill the server's window, which all streams of a connection share.
            Protocol::Auto => self.has_many_keys && !self.is_large(),
            Protocol::Http1 => false,
            Protocol::PreferHttp2 => !self.is_large(),
        }
    }
}

/// A call for one key.
#[derive(Clone)]
pub(crate) struct Single {
    pub(crate) operation: Operation,
    pub(crate) identity: Identity,
    pub(crate) consistency: Consistency,
}

impl Single {
    /// The operation as the caller's hook sees it.
    pub(crate) fn name(&self) -> &'static str {
        match self.operation {
            Operation::Get { .. } => "get",
            Operation::Delete { .. } => "delete",
            Operation::Increment { .. } => "increment",
            Operation::Expire { .. } => "expire",
            Operation::Publish { .. } => "publish",
            Operation::Append { .. } => "append",
            _ => "put",
        }
    }

    pub(crate) fn is_get(&self) -> bool {
        matches!(self.operation, Operation::Get { .. })
    }
}

/// Adds the limit of a stale read to its query.
pub(crate) fn with_limit(mut call: Call) -> Call {
    if let Some(limit) = call.max_staleness {
        call.target =
            format!("{}&max_staleness={}", call.target, ringfort_types::format_duration(limit));
    }
    call
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reads_of_callers_are_shed() {
        let own = Call::new(Method::GET, "/v1/cluster/map".into(), RetrySafety::Read);
        let get = Call { bounded: true, ..own.clone() };
        let relayed = own.clone().header(wire::TIMEOUT, HeaderValue::from_static("100"));
        let put = Call { safety: RetrySafety::Idempotent, ..get.clone() };
        let shed = [own, get, relayed, put].each_ref().map(Call::may_be_shed);
        assert_eq!(shed, [false, true, true, false]);
    }
}
