//! The body of an answer that is a stream: messages, each behind its length, or the lines of a watch. What is not read stays in the socket.
//!
//! Sources: `docs/formats/gateway.md`.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};

use crate::error::Failure;
use crate::transport::arrivals::{self, Arrivals};
use crate::transport::pool::Connection;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.ringfort.gateway.v1+stream";
const LINES: &str = "application/x-ndjson";
/// The most bytes of a length.
const VARINT_BYTES_MAX: u32 = 5;
/// The time for the end of the body after its last message.
const END_TIME_MAX: Duration = Duration::from_millis(100);
const CUT_OFF: &str = "the stream was cut off";

type BoxError = Box<dyn Error + Send + Sync>;

/// The messages of a stream that are still to come. Its connection closes when this is dropped.
pub(crate) struct Events {
    body: Incoming,
    /// Received, and not yet taken.
    ahead: Bytes,
    /// The bytes that the present message still lacks.
    missing: usize,
    /// The beginning of the present line.
    line: Vec<u8>,
    pub(crate) connection: Connection,
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

/// Whether an answer is a stream.
pub(crate) fn is_stream(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|media_type| media_type == MEDIA_TYPE)
}

/// Whether an answer is a watch.
pub(crate) fn has_lines(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .is_some_and(|media_type| media_type.as_bytes().starts_with(LINES.as_bytes()))
}

impl Events {
    /// The next line, if it has been received.
    pub(crate) fn take_line(&mut self) -> Option<Bytes> {
        let end = self.ahead.iter().position(|byte| *byte == b'\n')?;
        let last = self.ahead.split_to(end + 1);
        if self.line.is_empty() {
            return Some(last);
        }
        self.line.extend_from_slice(&last);
        Some(std::mem::take(&mut self.line).into())
    }

    /// The bytes of the present line that were received.
    pub(crate) fn line_bytes(&self) -> usize {
        self.line.len() + self.ahead.len()
    }

    /// Receives more of a line, after [`Self::take_line`] has found none. Nothing is lost if the future is dropped.
    pub(crate) async fn receive(&mut self, bytes_max: usize) -> Result<(), BoxError> {
        self.line.extend_from_slice(&std::mem::take(&mut self.ahead));
        if self.line.len() > bytes_max {
            return Err(format!("a line has more than {bytes_max} bytes").into());
        }
        self.ahead = self.body.frame().await.ok_or(CUT_OFF)??.into_data().unwrap_or_default();
        Ok(())
    }

    pub(crate) fn new(body: Incoming, connection: Connection) -> Self {
        Self { body, ahead: Bytes::new(), missing: 0, line: Vec::new(), connection }
    }

    /// Whether the answer has a length, and all of it was taken.
    pub(crate) fn has_ended(&self) -> bool {
        self.ahead.is_empty() && self.body.is_end_stream()
    }

    /// Receives the next message. After an error, or if the future is dropped, the stream is unusable.
    pub(crate) async fn next(
        &mut self,
        arrivals: Option<&Arrivals>,
        bytes_max: usize,
    ) -> Result<Bytes, Failure> {
        let length = self.length().await.map_err(Failure::Lost)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > bytes_max {
            return Err(Failure::Lost(
                format!("a message of the stream has {length} bytes").into(),
            ));
        }
        self.missing = length;
        arrivals::receive(arrivals, self, false).await
    }

    /// Receives the end of the body after the last message. Returns the connection if it can take another request.
    pub(crate) async fn finish(mut self) -> Option<Connection> {
        let next = tokio::time::timeout(END_TIME_MAX, self.body.frame()).await.ok()?;
        (self.ahead.is_empty() && next.is_none()).then_some(self.connection)
    }

    async fn length(&mut self) -> Result<u64, BoxError> {
        let mut length = 0;
        for position in 0..VARINT_BYTES_MAX {
            while self.ahead.is_empty() {
                let frame = self.body.frame().await.ok_or(CUT_OFF)??;
                self.ahead = frame.into_data().unwrap_or_default();
            }
            let byte = self.ahead.get_u8();
            length |= u64::from(byte & 0x7f) << (7 * position);
            if byte < 0x80 {
                return Ok(length);
            }
        }
        Err("the length of a message of the stream is malformed".into())
    }
}

/// The rest of the present message.
impl Body for Events {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let events = self.get_mut();
        if events.missing == 0 {
            return Poll::Ready(None);
        }
        while events.ahead.is_empty() {
            let frame = ready!(Pin::new(&mut events.body).poll_frame(context)).ok_or(CUT_OFF)??;
            events.ahead = frame.into_data().unwrap_or_default();
        }
        let data = events.ahead.split_to(events.missing.min(events.ahead.len()));
        events.missing -= data.len();
        Poll::Ready(Some(Ok(Frame::data(data))))
    }
}
