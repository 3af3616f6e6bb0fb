//! What a store remembers about its compactions.

use crate::engine::CompactionStatus;
use crate::tables::{Backlog, TableError};

/// The compactions of one store.
#[derive(Default)]
pub(in crate::table_engine) struct Compactions {
    pub(super) under_way: Option<Extent>,
    pub(super) request: Option<Request>,
    /// The backlog at the end of the last flush or compaction.
    pub(super) backlog: Backlog,
    pub(super) failure: Option<TableError>,
}

/// Which files a compaction merges.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// The compaction merges the files that the tables choose.
    Step,
    All,
}

/// The state of a request to merge all files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    AwaitsFlush,
    Due,
    /// Smaller compactions continue meanwhile: they may fit on the disk.
    AwaitsRetry,
}

impl Compactions {
    pub(in crate::table_engine) fn status(&self) -> CompactionStatus<'_> {
        CompactionStatus { backlog: self.backlog, failure: self.failure.as_ref() }
    }

    /// Whether the store can be flushed.
    pub(in crate::table_engine) fn allow_flush(&self) -> bool {
        self.backlog != Backlog::AtLimit
    }

    pub(super) fn make_due(&mut self, awaited: Request) {
        if self.request == Some(awaited) {
            self.request = Some(Request::Due);
        }
    }

    pub(super) fn forget_failure(&mut self) {
        if self.request != Some(Request::AwaitsRetry) {
            self.failure = None;
        }
    }
}
