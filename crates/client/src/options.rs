//! The options of a client, and the limits that they give each call.

use std::time::Duration;

use ringfort_types::limits::{TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};
use tokio::time::Instant;

/// Options of a client.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The timeout of a call with all its attempts. At most 60 s. Default: 5 s.
    pub timeout: Duration,
    /// The timeout of one attempt to connect. Default: 2 s.
    pub connect_timeout: Duration,
    /// The maximum size of a response in bytes. A call with a larger response fails. Default: 256 MiB, far more than a server sends.
    pub answer_bytes_max: usize,
    /// Whether requests for keys go directly to the leader of their shard. This needs a copy of the cluster's shard map, and addresses
    /// of the nodes that this client can reach. It is useful for long-lived clients. Default: false; any node then forwards the request.
    pub route: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: Duration::from_millis(TIMEOUT_MS_DEFAULT),
            connect_timeout: Duration::from_secs(2),
            answer_bytes_max: 256 << 20,
            route: false,
        }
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

/// A time as a timeout that servers accept.
pub(crate) fn timeout_ms(time: Duration) -> u32 {
    u32::try_from(time.as_millis().clamp(1, TIMEOUT_MS_MAX.into())).unwrap_or(u32::MAX)
}
