//! How HTTP/1.1 and HTTP/2 are spoken: the bounds of a connection.

use std::time::Duration;

use hyper_util::rt::TokioTimer;
use hyper_util::rt::tokio::TokioLocalExecutor;
use hyper_util::server::conn::auto;

use crate::http::options::HttpOptions;

/// Largest head of an HTTP/1 request, in bytes, and largest list of headers over HTTP/2. A head that is longer by less than a
/// read may pass. The longest path and query that mean anything, three bytes for each of a key's, fit well.
pub(crate) const HEAD_BYTES_MAX: u32 = 96 << 10;
/// Requests that one HTTP/2 connection may have open. More wait at the client.
pub(crate) const STREAMS_MAX: u32 = 256;
/// Cancelled requests that one HTTP/2 connection may have before hyper takes them. More end the connection. It is more than the
/// calls that one [turn](super::turn) reads; the library's default is 20.
const CANCELLED_MAX: usize = 4 * STREAMS_MAX as usize;
/// Bytes of a body that one HTTP/2 stream may send ahead of its reader.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The same for a whole HTTP/2 connection: what a connection can hold of bodies that were not yet admitted.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;
/// The largest frame of HTTP/2. A usual message of a pipe fits into one, and so is not copied.
const FRAME_BYTES_MAX: u32 = 96 << 10;
/// How often a silent HTTP/2 client is asked for a sign of life.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The settings of both protocols.
pub(crate) struct Protocols {
    pub(crate) builder: auto::Builder<TokioLocalExecutor>,
    pub(crate) tick: Duration,
    pub(crate) idle_ticks_max: u64,
}

impl Protocols {
    pub(crate) fn new(options: &HttpOptions) -> Self {
        let mut builder = auto::Builder::new(TokioLocalExecutor::new());
        // No `header_read_timeout`: it costs an allocation, a timer and a clock read per request, and the monitor does the
        // same for none. No `pipeline_flush`: it buffers the answers to all pipelined requests without a bound.
        builder.http1().half_close(true).max_buf_size(HEAD_BYTES_MAX as usize);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(CANCELLED_MAX)
            .max_frame_size(FRAME_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_header_list_size(HEAD_BYTES_MAX);
        let tick = options.head_timeout.max(Duration::from_millis(1));
        // Never earlier: a load balancer in front relies on it.
        let idle_ticks = options.idle_timeout.as_nanos().div_ceil(tick.as_nanos());
        Self { builder, tick, idle_ticks_max: u64::try_from(idle_ticks).unwrap_or(u64::MAX).max(1) }
    }
}
