//! How long a request spent in each stage within a node, for traces and metrics.

use std::time::Duration;

/// The time that a request spent in each stage; zero if it skipped the stage. For a batch, the longest time of its operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stages {
    /// From acceptance to proposal. Includes the wait for earlier large writes, and proposal batching.
    pub queued: Duration,
    /// From proposal until the command was replicated to a quorum and applied.
    pub replicated: Duration,
    /// For a read, until the replica had confirmed that it leads, or how old its state may be.
    pub confirmed: Duration,
    /// On other nodes, including all attempts.
    pub forwarded: Duration,
}

impl Stages {
    /// The names of the stages, as labels.
    pub const NAMES: [&str; 4] = ["queue", "replicate", "confirm", "forward"];

    /// The times, in the order of [`Stages::NAMES`].
    #[must_use]
    pub fn times(&self) -> [Duration; 4] {
        [self.queued, self.replicated, self.confirmed, self.forwarded]
    }

    /// The longer time for each stage.
    #[must_use]
    pub(crate) fn longest(self, other: Self) -> Self {
        Self {
            queued: self.queued.max(other.queued),
            replicated: self.replicated.max(other.replicated),
            confirmed: self.confirmed.max(other.confirmed),
            forwarded: self.forwarded.max(other.forwarded),
        }
    }
}
