//! The interface of the log: submissions, events, settings, counters and reopened state.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_disk::{DiskError, FileName};
use ringfort_types::{Applied, Entry, GroupId, HardState, Index, ReplicaId, Term};

use crate::format::SegmentId;

/// A source of submissions: a worker, numbered from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourceId(pub u16);

impl SourceId {
    const BULK: u16 = 1 << 14;

    /// The worker's queue for large writes. It has its own submission numbers. The log writes each
    /// queue in order and alternates between them.
    #[must_use]
    pub const fn bulk(self) -> Self {
        Self(self.0 | Self::BULK)
    }

    /// Whether this is a queue for large writes.
    #[must_use]
    pub const fn is_bulk(self) -> bool {
        self.0 & Self::BULK != 0
    }

    /// The worker's queue for all other writes.
    #[must_use]
    pub const fn worker(self) -> Self {
        Self(self.0 & !Self::BULK)
    }
}

/// The number of a submission within its source: from 1, without gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubmissionId(pub u64);

/// The start of a group's log. The engine's durable `generation` contains everything up to
/// `applied`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Base {
    /// The position that the generation contains.
    pub applied: Applied,
    /// The engine's generation; 0 is the empty store.
    pub generation: u64,
}

/// A write for one group.
#[derive(Clone, Debug)]
pub enum GroupWrite {
    /// Creates the group with an empty log. The replica id was never used on this node before.
    Create { group: GroupId, replica: ReplicaId },
    /// Appends entries, updates the hard state, or both. The entries are contiguous. They follow
    /// the last one or replace all entries from their first index on, but never committed ones.
    /// They are written before the hard state: if a crash separates the two, a start reopens the
    /// term of the newest entry and no vote.
    Append {
        group: GroupId,
        /// The new hard state, if it changed.
        hard_state: Option<HardState>,
        /// New entries in order.
        entries: Vec<Entry>,
    },
    /// Moves the start of the log after a flush or an installed snapshot: entries up to the base
    /// are no longer needed. If the log does not contain the entry at the base, all entries are
    /// removed.
    Compact {
        group: GroupId,
        /// The new start of the log.
        base: Base,
    },
    /// Removes the group: its replica no longer exists.
    Drop { group: GroupId },
}

/// The writes of one turn of a worker. They are durable when [`LogEvent::Durable`] names the
/// submission.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The submitting worker.
    pub source: SourceId,
    /// The submission's number.
    pub id: SubmissionId,
    /// The writes in order.
    pub writes: Vec<GroupWrite>,
    /// Number of client operations that wait for it. The log uses it to decide when to start a
    /// batch.
    pub operations: u32,
}

/// Whether the log can still be written. The free space that a disk reports is not enough to know:
/// quotas, file size limits and disks that refuse new files do not show there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Headroom {
    /// New segments can be created.
    #[default]
    Ample,
    /// The next segment is not ready yet, and the current one is half used, or is the short segment of
    /// a restart. Writes that add data should wait: if the segment cannot be created, the rest is
    /// needed to free space.
    Pending,
    /// The last attempt to create a segment failed. The remaining space is for writes that free
    /// space, and for compaction records.
    Short,
    /// Almost nothing is left. New submissions may wait until a segment can be created.
    Exhausted,
}

impl Headroom {
    /// Whether the last attempt to create a segment failed.
    #[must_use]
    pub fn is_short(self) -> bool {
        matches!(self, Self::Short | Self::Exhausted)
    }
}

#[derive(Clone, Debug)]
pub enum LogEvent {
    /// This submission and all earlier ones of its source are durable.
    Durable {
        source: SourceId,
        /// The last durable submission.
        id: SubmissionId,
    },
    /// The log is longer than its target. These groups keep its oldest segment in use and should
    /// flush their stores.
    CompactionNeeded {
        /// The groups, those with most bytes first.
        groups: Vec<GroupId>,
    },
    /// The headroom changed. The log keeps trying to create segments.
    Headroom {
        /// The new value.
        headroom: Headroom,
        /// Why no segment could be created, if the headroom [is short](Headroom::is_short).
        why: Option<DiskError>,
    },
    /// A write or sync failed. Nothing more becomes durable, and the process must end without
    /// another acknowledgement.
    Failed(DiskError),
}

/// Settings of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Size of a segment file in bytes: a multiple of 4,096, at least 256 KiB. Default 64 MiB.
    pub segment_bytes: u64,
    /// Largest number of groups. Every segment begins with the state of each of them. Default 64.
    pub groups_max: u32,
    /// The target length of the log in bytes. Beyond it, the log asks groups to compact. At least
    /// two segments; default 256 MiB. The host raises it as the data grows.
    pub log_bytes_target: u64,
    /// Random secret of the node, stored in the data directory. It is part of every checksum, so
    /// that no client can write bytes that parse as a batch.
    pub salt: u64,
    /// Most bytes of entries that reopening holds in memory. The others are read when their group is
    /// opened, which is slower. Default: no limit.
    pub reopen_bytes_max: u64,
    /// How long a batch may wait for more operations before it is written. Zero: never. Default 1
    /// ms.
    pub sync_delay_max: Duration,
    /// An idle log marks its last batch as durable after this time. Default 100 ms.
    pub marker_delay: Duration,
}

/// Counters since the start, and current sizes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Batches that became durable.
    pub batches: u64,
    /// The number of records in the batches that became durable.
    pub records: u64,
    /// Bytes of these batches, padding included.
    pub bytes: u64,
    /// Syncs of segments.
    pub syncs: u64,
    /// Segments that were recycled instead of created.
    pub segments_recycled: u64,
    /// Live entries that were rewritten to free an old segment.
    pub entries_rewritten: u64,
    /// Segment files, ready ones included.
    pub segments: u64,
    /// Bytes from the start of the oldest segment in use to the end of the newest batch.
    pub live_bytes: u64,
    /// Failed attempts to create, recycle or delete a segment; they are repeated later. A full disk
    /// shows here.
    pub segments_failed: u64,
    /// Batches that had to wait for a segment.
    pub segment_waits: u64,
    /// Bytes that can be written before another segment must be created.
    pub headroom_bytes: u64,
}

/// What a group lost because of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// Records are missing, and their content is unknown. The replica may have cast votes or sent
    /// acknowledgements that it no longer knows of.
    HardStateLost,
    /// The hard state is proven, but entries in this range are lost. The range includes intact
    /// entries behind the first missing one.
    EntriesLost {
        /// First lost index.
        first: Index,
        /// Last index known to have existed.
        last: Index,
    },
}

/// Damage in the part of the log that was proven durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment file with the first damaged place.
    pub file: FileName,
    /// The offset of that place in bytes.
    pub offset: u64,
    /// What the group lost.
    pub kind: DamageKind,
}

impl Damage {
    /// Whether a new start of the log repairs the damage. Lost entries no longer matter if the new
    /// state covers them. The same holds if the state is of a later term than the replica knew when
    /// it found them missing: the leader of that term was elected without this replica, so it had
    /// all committed entries.
    pub(crate) fn is_repaired_by(&self, found_in: Term, base: &Base) -> bool {
        match self.kind {
            DamageKind::HardStateLost => false,
            DamageKind::EntriesLost { last, .. } => {
                base.applied.index >= last || base.applied.term > found_in
            }
        }
    }
}

/// The reopened state of a group.
#[derive(Clone, Debug, Default)]
pub struct ReopenedGroup {
    pub replica: ReplicaId,
    /// The group's hard state. For a damaged group, the newest hard state that is known.
    pub hard_state: HardState,
    /// The start of its log.
    pub base: Base,
    /// The entries after the base, without gaps. They end before the first lost one. Some payloads may be
    /// missing until [`ReopenedGroup::load_payloads`].
    pub entries: Vec<Entry>,
    /// Positions of the entries whose payloads are on disk, and where.
    pub(crate) on_disk: Vec<(usize, PayloadPlace)>,
    /// Damage of the group. The replica must neither vote nor acknowledge nor serve until it is
    /// repaired. The log keeps this until the group is dropped, or until a compaction shows that
    /// other replicas have sent the lost entries again.
    pub damage: Option<Damage>,
}

/// The reopened content of the log.
#[derive(Clone, Debug, Default)]
pub struct ReopenedLog {
    /// All groups.
    pub groups: BTreeMap<GroupId, ReopenedGroup>,
    /// A message with file and offset for each problem found, whether or not it affects a group.
    pub findings: Vec<String>,
    /// Damage may have hidden the creation of groups. A group that is missing here may exist, and
    /// may have voted and acknowledged. The log keeps this flag forever.
    pub groups_may_be_missing: bool,
}

/// Where a payload is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PayloadPlace {
    pub(crate) segment: SegmentId,
    pub(crate) offset: u64,
    pub(crate) length: u32,
    pub(crate) checksum: u32,
}

impl PayloadPlace {
    pub(crate) fn end(&self) -> u64 {
        self.offset + u64::from(self.length)
    }
}
