//! Cuts: positions in the history of all shards that equal one real moment (`docs/rfd/0029-cuts.md`).

use std::time::Duration;

use bytes::Bytes;

/// No leader holds its commit index for longer.
pub const HOLD_MAX: Duration = Duration::from_millis(100);

/// A step of a cut at the leader of one shard. Its answer is a [`ShardState`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CutRead {
    /// The leader commits nothing for so long. 0 ends a hold.
    #[prost(uint64, optional, tag = 1)]
    pub hold_us: Option<u64>,
    /// Without a hold: it is answered when none of these transactions has a lock.
    #[prost(string, repeated, tag = 2)]
    pub resolved: Vec<String>,
}

/// The state of a shard after all that is committed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardState {
    /// The commit index.
    #[prost(uint64, tag = 1)]
    pub index: u64,
    /// The end of the history.
    #[prost(uint64, tag = 2)]
    pub position: u64,
    /// With a hold: the transactions that have a lock here.
    #[prost(string, repeated, tag = 3)]
    pub locked: Vec<String>,
    /// With a hold: the transactions that were committed here, and may still have locks elsewhere.
    #[prost(string, repeated, tag = 4)]
    pub committed: Vec<String>,
    /// The latest time stamp that is applied.
    #[prost(uint64, tag = 5)]
    pub time_ms: u64,
    /// What a backup notes.
    #[prost(message, required, tag = 6)]
    pub figures: ShardFigures,
}

/// What a backup notes of a shard at its cut.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardFigures {
    /// No key has had a higher version.
    #[prost(uint64, tag = 1)]
    pub revision: u64,
    /// The number of keys.
    #[prost(uint64, tag = 2)]
    pub keys: u64,
    /// Bytes of keys, values and messages.
    #[prost(uint64, tag = 3)]
    pub bytes: u64,
    /// The shard's time by its leader's clock. Messages expire by it.
    #[prost(uint64, tag = 4)]
    pub clock_ms: u64,
    /// The range that a restore has closed.
    #[prost(bytes = "bytes", optional, tag = 5)]
    pub restoring: Option<Bytes>,
    /// In a mirror: the label of the source's cut that it has, or [`BETWEEN_CUTS`](crate::BETWEEN_CUTS).
    #[prost(uint64, tag = 6)]
    pub mirrored: u64,
}

/// One real moment.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cut {
    /// By shard.
    #[prost(message, repeated, tag = 1)]
    pub shards: Vec<ShardCut>,
    /// How many holds it took.
    #[prost(uint32, tag = 2)]
    pub attempts: u32,
}

/// The part of a [`Cut`] in one shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardCut {
    /// The commit index.
    #[prost(uint64, tag = 1)]
    pub index: u64,
    /// The end of the history.
    #[prost(uint64, tag = 2)]
    pub position: u64,
    /// The transactions that were committed, and still had a lock here. Their changes are the *late parts*.
    #[prost(string, repeated, tag = 3)]
    pub late: Vec<String>,
    /// No late part is behind this position.
    #[prost(uint64, tag = 4)]
    pub late_through: u64,
    /// The time of the shard. A key whose deadline is not later has expired, also if its removal comes behind the position.
    #[prost(uint64, tag = 5)]
    pub time_ms: u64,
    /// What a backup notes.
    #[prost(message, required, tag = 6)]
    pub figures: ShardFigures,
}

impl ShardCut {
    /// Whether it has the change at a position, which this transaction has made, or none.
    #[must_use]
    pub fn has(&self, position: u64, txn: &str) -> bool {
        position <= self.position
            || position <= self.late_through && self.late.iter().any(|late| late == txn)
    }
}
