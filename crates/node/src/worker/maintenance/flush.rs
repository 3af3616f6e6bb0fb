//! Owns which stores are flushed next. [`flushing`](super::flushing) executes the flushes.

use ringfort_log::Base;
use ringfort_raft::SnapshotId;
use ringfort_types::GroupId;

use crate::checkpoint::Checkpoints;
use crate::reclaim::{ReclaimSchedule, Rewrites};

/// What a submission records besides entries and hard states. It takes effect once the submission is durable.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) enum Record {
    /// A flush of applied state is the group's new base.
    Compacted(GroupId, Base),
    Installed(GroupId, SnapshotId, Base),
    /// A replica was created or removed.
    Lifecycle(GroupId),
}

/// The flushes of a worker.
#[derive(Debug, Default)]
pub(in crate::worker) struct Flushes {
    pub(in crate::worker) checkpoints: Checkpoints,
    /// A delayed flush may start now.
    pub(in crate::worker) due: bool,
    /// Groups with a snapshot in the store that is not yet recorded.
    pub(in crate::worker) installs: Vec<GroupId>,
    pub(in crate::worker) looks: ReclaimSchedule,
    pub(in crate::worker) rewrites: Rewrites,
}
