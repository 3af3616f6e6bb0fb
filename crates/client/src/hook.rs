//! What a client tells the application about each call.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use crate::error::Error;

pub(crate) type Hook = AssertUnwindSafe<Box<dyn Fn(&CallReport<'_>) + Send + Sync>>;

/// A call that has ended; see [`Client::on_call`](crate::Client::on_call).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CallReport<'a> {
    /// `get`, `put`, `delete`, `increment`, `expire`, `publish`, `append`, `batch`, `txn`, `scan`, `delete_range`, `watch`, `ping`, `streams`,
    /// `stream`, or `stream_wait` for a read or claim that may wait for messages.
    pub operation: &'static str,
    /// The time from the beginning of the call, with all attempts and pauses.
    pub latency: Duration,
    /// The number of attempts. It is 1 if there was no retry.
    pub attempts: u32,
    /// Why the call has failed.
    pub error: Option<&'a Error>,
}
