//! The data types of a store: its keys, ranges, generations and errors.

use ringfort_disk::{DiskError, FileName};
use ringfort_types::{Applied, GroupId};

/// Longest key of a store, in bytes. Leaves space for what the state machine adds to the keys of
/// clients.
pub const STORED_KEY_BYTES_MAX: usize = 16 << 10;

/// Keys that begin with this byte are meant to be read in order, like an index of deadlines. The memory engine saves their place in its hash
/// table, so a read of a single such key takes longer.
pub const SCANNED_KEY_BYTE: u8 = 2;

/// Longest value of a store, in bytes.
pub const STORED_VALUE_BYTES_MAX: usize = 1 << 30;

/// An engine can [patch](crate::BodyPatch) a value of this size in place. A shorter value is cheap to copy, and belongs in a put.
pub const PATCHED_BYTES_MIN: usize = 16 << 10;

/// Number of a durable state of one store. Generation 0 is the empty store. Each flush and each
/// installed snapshot gets a new number from the replica. A record in the log decides which
/// generation is current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(pub u64);

/// Which generations of a group are kept on disk at start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Only the current generation. 0: none.
    Only(Generation),
    /// All complete generations. The group is not served, and its log may be too damaged to tell
    /// which generation a repair needs.
    All,
}

/// Identifies a snapshot that is being read. Ids are not reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId(pub u64);

/// Keys from `start` (inclusive) to `end` (exclusive). An empty `start` means the first key. `None`
/// as `end` means no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Range<'a> {
    /// First key, inclusive.
    pub start: &'a [u8],
    /// End, exclusive.
    pub end: Option<&'a [u8]>,
    /// The keys come in descending order.
    pub reverse: bool,
}

impl<'a> Range<'a> {
    /// The keys in ascending order.
    #[must_use]
    pub fn new(start: &'a [u8], end: Option<&'a [u8]>) -> Self {
        Self { start, end, reverse: false }
    }

    /// Whether the bounds leave no key that could be in the range.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.end.is_some_and(|end| end <= self.start)
    }

    /// Whether a key is within the bounds.
    #[must_use]
    pub fn contains(self, key: &[u8]) -> bool {
        self.start <= key && self.end.is_none_or(|end| key < end)
    }

    /// Whether one key comes before another.
    #[must_use]
    pub fn precedes(self, one: &[u8], other: &[u8]) -> bool {
        if self.reverse { other < one } else { one < other }
    }
}

/// Whether a scan continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanControl {
    /// Continue with the next key.
    Continue,
    /// Stop the scan.
    Stop,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreSize {
    /// Number of keys.
    pub keys: u64,
    /// Bytes of all keys and values, without overhead.
    pub bytes: u64,
}

/// The memory of a store whose short values are packed. It can be far less than the store's [size](StoreSize), because neighbouring keys
/// share their common bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// About how many bytes the keys and values take, without the overhead of records. Values that only snapshots need are not included.
    pub bytes: u64,
    /// The number of values that are too long to be packed. Each of them has a record of its own.
    pub records: u64,
}

impl Footprint {
    /// All bytes, if each record has this overhead.
    #[must_use]
    pub fn with_overhead(self, record_bytes: u64) -> u64 {
        self.bytes + self.records * record_bytes
    }
}

/// A successful flush. The generation is durable and may be recorded in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedFlush {
    /// The store.
    pub group: GroupId,
    /// The durable generation.
    pub generation: Generation,
    /// The applied position that it contains.
    pub applied: Applied,
    /// Size of its file, in bytes.
    pub bytes: u64,
}

/// Error of an engine. Unless a variant says otherwise, nothing has changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// The group has no store. This is a bug of the caller.
    #[error("group {0} has no store")]
    NoStore(GroupId),
    /// The group already has a store. This is a bug of the caller.
    #[error("group {0} already has a store")]
    StoreExists(GroupId),
    /// The snapshot does not exist. It was released, or its store was dropped.
    #[error("snapshot {} does not exist", .0.0)]
    NoSnapshot(SnapshotId),
    /// A flush of the store is in progress. Retry when it has completed.
    #[error("a flush of group {0} is in progress")]
    FlushInProgress(GroupId),
    /// The file of a generation is damaged, missing or unreadable. The store is not opened. Other
    /// stores are not affected.
    #[error("{file} is damaged{}: {reason}", offset.map_or_default(|at| format!(" at offset {at}")))]
    Damaged {
        file: FileName,
        /// Offset of the damaged part, in bytes. Tables are directories, and have none.
        offset: Option<u64>,
        reason: String,
    },
    /// A newer executable wrote the file.
    #[error(
        "{file} has snapshot format version {found}, but this executable reads at most version {known}: start the newer executable that wrote it"
    )]
    NewerFormat {
        file: FileName,
        /// The format version of the file.
        found: u16,
        /// The newest version that this executable reads.
        known: u16,
    },
    /// A disk operation failed. If it belonged to a flush, the flush has failed, its file is
    /// removed, and the flush can be retried.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// A snapshot stream was rejected. The store is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the snapshot stream is damaged at byte {offset}: {reason}")]
pub struct StreamError {
    /// Offset in the stream, in bytes.
    pub offset: u64,
    pub reason: String,
}

/// Whether an engine can take the next part of a snapshot that is being received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staging {
    /// The engine can take the next part, and [`StorageEngine::install_staged`](crate::StorageEngine::install_staged) can be called after the last part.
    Ready,
    /// The engine is writing earlier parts. [`StorageEngine::poll_fetched`](crate::StorageEngine::poll_fetched) returns the group afterwards.
    Busy,
    /// There is no snapshot, or the disk is full. The snapshot has to be sent again.
    Failed,
}
