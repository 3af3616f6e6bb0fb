//! How far the [installation](super::install) of a snapshot is.

use ringfort_engine::Generation;
use ringfort_raft::SnapshotMeta;
use ringfort_types::Monotonic;

/// A snapshot in the store that is not yet recorded in the log.
#[derive(Debug)]
pub(in crate::worker) struct Installing {
    pub(super) snapshot: SnapshotMeta,
    pub(super) stage: Stage,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waits to be flushed: not before this time, and not while another flush of the store is under way.
    Waiting(Monotonic),
    /// Is being flushed as this generation.
    Flushing(Generation),
    /// The record of the installed snapshot is being written to the log.
    Recording,
}

impl Installing {
    pub(in crate::worker) fn may_be_flushed(&self, now: Monotonic) -> bool {
        matches!(self.stage, Stage::Waiting(not_before) if not_before <= now)
    }

    /// Whether the snapshot is being flushed.
    pub(in crate::worker) fn is_flushing(&self) -> bool {
        matches!(self.stage, Stage::Flushing(_))
    }
}
