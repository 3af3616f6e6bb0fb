//! The options of a lock.

use std::time::Duration;

/// Options of [`Client::lock`](crate::Client::lock).
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct LockOptions {
    pub(super) ttl: Duration,
    pub(super) wait: Option<Duration>,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(30), wait: None }
    }
}

impl LockOptions {
    /// How long the lock outlives a holder that dies: 1 s to 1 day. It is renewed after a third of this time. Default: 30 s.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// How long to wait for a lock that is held. Zero: not at all. Default: `None`, without a limit.
    pub fn wait(self, wait: Option<Duration>) -> Self {
        Self { wait, ..self }
    }
}
