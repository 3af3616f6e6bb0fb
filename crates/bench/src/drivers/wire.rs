//! A client over a single TCP connection, for HTTP and RESP.
//!
//! It has minimal overhead: one buffer in each direction, one `send` and one `recv` per operation, and one timer per connection,
//! which is reset only when it fires.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use ringfort_client::{Stream, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Sleep;

use super::Endpoint;
use super::client::{Client, Expected, Failure};
use crate::workload::{Operation, Values};

/// The initial size of the receive buffer.
const READ_BUFFER_BYTES: usize = 16 * 1024;
/// The maximum size of a response.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The encoding of a protocol.
pub(crate) trait Codec {
    /// Encodes a request.
    fn encode(&mut self, operation: &Operation, values: &Values, out: &mut Vec<u8>);

    /// Decodes the first response of the input. Returns `None` if it is incomplete.
    ///
    /// # Errors
    /// The input is not a valid response.
    fn decode(&mut self, expected: &Expected<'_>, input: &[u8])
    -> Result<Option<Decoded>, Failure>;
}

/// A complete response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decoded {
    /// The length of the response.
    pub(crate) consumed: usize,
    /// Whether the connection must be closed after the response.
    pub(crate) closes: bool,
    /// Whether the response is as expected.
    pub(crate) verdict: Result<(), Failure>,
}

/// A client over a single TCP connection.
pub(crate) struct WireClient<C> {
    codec: C,
    endpoint: Endpoint,
    tls: Option<Tls>,
    timeout: Duration,
    allow_absent: bool,
    connection: Option<Connection>,
    request: Vec<u8>,
}

#[derive(Debug)]
struct Connection {
    stream: Stream,
    input: BytesMut,
    alarm: Pin<Box<Sleep>>,
}

impl<C: Codec> WireClient<C> {
    pub(crate) fn new(codec: C, endpoint: Endpoint, timeout: Duration, allow_absent: bool) -> Self {
        Self {
            codec,
            endpoint,
            tls: None,
            timeout,
            allow_absent,
            connection: None,
            request: Vec::new(),
        }
    }

    /// Sets the settings for an `https` endpoint.
    pub(crate) fn with_tls(self, tls: Option<Tls>) -> Self {
        Self { tls, ..self }
    }

    async fn answer(&mut self, expected: &Expected<'_>) -> Result<(), Failure> {
        let Some(connection) = &mut self.connection else {
            return Err(Failure::new("connection", "there is no connection"));
        };
        let started = Instant::now();
        let Connection { stream, input, alarm } = connection;
        let send = async {
            stream.write_all(&self.request).await?;
            stream.flush().await
        };
        within(alarm, started, self.timeout, send).await?;
        loop {
            if let Some(decoded) = self.codec.decode(expected, input)? {
                if decoded.consumed != input.len() {
                    return Err(Failure::new("protocol", "there are bytes after the response"));
                }
                input.clear();
                if decoded.closes {
                    self.connection = None;
                }
                return decoded.verdict;
            }
            if input.len() > ANSWER_BYTES_MAX {
                return Err(Failure::new("protocol", "the response is too long"));
            }
            input.reserve(READ_BUFFER_BYTES);
            let read = within(alarm, started, self.timeout, stream.read_buf(input)).await?;
            if read == 0 {
                return Err(Failure::new("connection", "the server closed the connection"));
            }
        }
    }
}

impl<C: Codec> Client for WireClient<C> {
    async fn prepare(&mut self) -> Result<(), Failure> {
        if self.connection.is_some() {
            return Ok(());
        }
        let failed = |error: std::io::Error| {
            let is_refused = error.kind() == std::io::ErrorKind::ConnectionRefused;
            let detail = match is_refused {
                true => "no server is listening there".to_owned(),
                false => error.to_string(),
            };
            Failure::new("connection", detail)
        };
        let connecting = Stream::connect(&self.endpoint, self.tls.as_ref());
        let late = || format!("no connection to {}", self.endpoint.authority());
        let stream = tokio::time::timeout(self.timeout, connecting)
            .await
            .map_err(|_| Failure::new("timeout", late()))?
            .map_err(failed)?;
        self.connection = Some(Connection {
            stream,
            input: BytesMut::with_capacity(READ_BUFFER_BYTES),
            alarm: Box::pin(tokio::time::sleep(self.timeout)),
        });
        Ok(())
    }

    async fn exchange(&mut self, operation: &Operation, values: &Values) -> Result<(), Failure> {
        self.request.clear();
        self.codec.encode(operation, values, &mut self.request);
        let expected = Expected {
            kind: operation.kind,
            key: &operation.key,
            values,
            allow_absent: self.allow_absent,
        };
        let result = self.answer(&expected).await;
        let broken = |failure: &Failure| {
            matches!(failure.code.as_ref(), "connection" | "timeout" | "protocol")
        };
        if result.as_ref().is_err_and(broken) {
            // Later bytes on the connection would belong to the failed operation.
            self.connection = None;
        }
        result
    }
}

/// Runs I/O with a timeout that starts at `started`. The timer is reset only when it fires.
async fn within<T>(
    alarm: &mut Pin<Box<Sleep>>,
    started: Instant,
    timeout: Duration,
    io: impl Future<Output = std::io::Result<T>>,
) -> Result<T, Failure> {
    let mut io = pin!(io);
    poll_fn(|context| {
        if let Poll::Ready(result) = io.as_mut().poll(context) {
            return Poll::Ready(
                result.map_err(|error| Failure::new("connection", error.to_string())),
            );
        }
        while alarm.as_mut().poll(context).is_ready() {
            let due = started + timeout;
            if Instant::now() >= due {
                return Poll::Ready(Err(Failure::new("timeout", "no response in time")));
            }
            alarm.as_mut().reset(due.into());
        }
        Poll::Pending
    })
    .await
}
