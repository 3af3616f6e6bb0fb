//! Places in the log, as reopening refers to them.

use ringfort_disk::FileName;

use crate::format::SegmentId;

/// Marks entries that are not proven durable in their segment.
pub(super) const UNPROVEN: SegmentId = SegmentId(u64::MAX);

/// A place in the log, for messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) segment: SegmentId,
    pub(crate) offset: u64,
}

impl Location {
    pub(super) fn file(self) -> FileName {
        self.segment.file()
    }
}

/// The origin of the records that are applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) segment: SegmentId,
    /// Where the entries are stored: the segment, or a mark for unproven ones.
    pub(super) stored_in: SegmentId,
}

impl Source {
    pub(super) fn new(segment: SegmentId, stored_in: SegmentId) -> Self {
        Self { segment, stored_in }
    }
}
