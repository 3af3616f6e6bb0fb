//! The response to a call, before it is decoded.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode};
use ringfort_request::Done;
use tokio::time::Instant;

use crate::endpoint::Endpoint;
use crate::transport::events::Events;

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
    /// The number of attempts, including the one that got this response.
    pub(crate) attempts: u32,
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

/// The result of a call in a pipe.
#[derive(Debug)]
pub(crate) struct Piped {
    pub(crate) done: Done,
    pub(crate) replayed: bool,
    pub(crate) staleness_ms: Option<u64>,
}
