//! Cuts: positions in the history of all shards that equal one real moment (`docs/rfd/0029-cuts.md`).

use std::time::Duration;

use bytes::Bytes;

use crate::{ClockReadings, Seen};

/// The longest time for which a leader holds its commit index during a cut.
pub const HOLD_MAX: Duration = Duration::from_secs(1);
/// The most keys in [`Cut::undecided_keys`].
pub const UNDECIDED_KEYS_MAX: usize = 1000;

/// A step of a cut at the leader of one shard. Its answer is a [`ShardState`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CutRead {
    /// The leader commits nothing for so long. 0 ends a hold.
    #[prost(uint64, optional, tag = 1)]
    pub hold_us: Option<u64>,
    /// Without a hold: it is answered when none of these transactions has a lock.
    #[prost(string, repeated, tag = 2)]
    pub resolved: Vec<String>,
    /// Identifies the cut, so that the cut ends only its own hold.
    #[prost(fixed64, tag = 3)]
    pub holder: u64,
    /// The shards that a partial cut leaves out, in ascending order. Sent only with a step that holds the commit index.
    #[prost(uint32, repeated, tag = 4)]
    pub missing: Vec<u32>,
}

/// The state of a shard after all committed entries.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardState {
    /// The commit index of the shard.
    #[prost(uint64, tag = 1)]
    pub index: u64,
    /// The position at which the shard's history ends.
    #[prost(uint64, tag = 2)]
    pub position: u64,
    /// The transactions that have a lock in this shard. Filled only for a step that holds the commit index.
    #[prost(string, repeated, tag = 3)]
    pub locked: Vec<String>,
    /// The transactions that were committed in this shard and may still have locks in others. Filled only for a step that holds the commit
    /// index.
    #[prost(string, repeated, tag = 4)]
    pub committed: Vec<String>,
    /// The latest time stamp that is applied.
    #[prost(uint64, tag = 5)]
    pub time_ms: u64,
    /// What a backup notes.
    #[prost(message, required, tag = 6)]
    pub figures: ShardFigures,
    /// The fingerprint of the history up to `position`.
    #[prost(fixed64, tag = 7)]
    pub fingerprint: u64,
    /// How long a new cut has to wait, so that the shard is held for at most a tenth of the time. Leaders always send this field,
    /// because a node of version 0.4.0 shortens its holds if the field is absent.
    #[prost(uint64, optional, tag = 8)]
    pub wait_us: Option<u64>,
    /// The transactions in `locked` whose home is in [`CutRead::missing`].
    #[prost(string, repeated, tag = 9)]
    pub undecided: Vec<String>,
    /// The keys that these transactions would write in this shard, up to [`UNDECIDED_KEYS_MAX`].
    #[prost(bytes = "bytes", repeated, tag = 10)]
    pub undecided_keys: Vec<Bytes>,
    /// A Redis database that may have only a part of the effects of a long program. No cut may contain this state.
    #[prost(uint32, optional, tag = 11)]
    pub half_applied: Option<u32>,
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
    /// The range that a restore has closed. In a mirror: the range that was closed in the source's cut that the shard has.
    #[prost(bytes = "bytes", optional, tag = 5)]
    pub restoring: Option<Bytes>,
    /// In a mirror: the label of the source's cut that it has, or [`BETWEEN_CUTS`](crate::BETWEEN_CUTS).
    #[prost(uint64, tag = 6)]
    pub mirrored: u64,
    /// In a mirror: the Unix time of the shard's data, in milliseconds. 0 in a primary, even a fenced one.
    #[prost(uint64, tag = 7)]
    pub as_of_unix_ms: u64,
}

/// A consistent point across all shards: the state that the whole cluster had at one moment.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cut {
    /// The part of the cut in each shard, indexed by shard.
    #[prost(message, repeated, tag = 1)]
    pub shards: Vec<ShardCut>,
    /// How many attempts to hold the commit indexes were needed to take the cut.
    #[prost(uint32, tag = 2)]
    pub attempts: u32,
    /// The shards that a partial cut lacks, in ascending order. Their parts in `shards` are empty.
    #[prost(uint32, repeated, tag = 3)]
    pub missing: Vec<u32>,
    /// The transactions that have a lock in a shard of the cut, and whose home is missing. The cut omits what these locks would write.
    #[prost(string, repeated, tag = 4)]
    pub undecided: Vec<String>,
    /// The keys that the undecided transactions would write, up to [`UNDECIDED_KEYS_MAX`]. The cut has the earlier values of these keys.
    #[prost(bytes = "bytes", repeated, tag = 5)]
    pub undecided_keys: Vec<Bytes>,
    /// The time from the arrival of the request to the start of the hold that succeeded. The cut has every write that was acknowledged
    /// by then. 0 in a backup.
    #[prost(uint64, tag = 6)]
    pub delay_ms: u64,
    /// Only in the answer to a backup: the clocks of the node that answers.
    #[prost(message, optional, tag = 15)]
    pub clocks: Option<ClockReadings>,
}

impl Cut {
    /// The Unix time of the data in a cut of a mirror, in milliseconds. `None`: the cut has the present state of a primary.
    #[must_use]
    pub fn as_of_unix_ms(&self) -> Option<u64> {
        self.shards.iter().map(|shard| shard.figures.as_of_unix_ms).filter(|time| *time > 0).min()
    }
}

/// The part of a [`Cut`] in one shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardCut {
    /// The commit index of the shard.
    #[prost(uint64, tag = 1)]
    pub index: u64,
    /// The position at which the shard's history ends.
    #[prost(uint64, tag = 2)]
    pub position: u64,
    /// The transactions that were committed but still had a lock in this shard. Their changes are called the *late parts*.
    #[prost(string, repeated, tag = 3)]
    pub late: Vec<String>,
    /// Every late part is at or before this position of the history.
    #[prost(uint64, tag = 4)]
    pub late_through: u64,
    /// The shard's time at the cut. A key with this deadline or an earlier one has expired, even if its removal comes after `position`.
    #[prost(uint64, tag = 5)]
    pub time_ms: u64,
    /// What a backup notes.
    #[prost(message, required, tag = 6)]
    pub figures: ShardFigures,
    /// The fingerprint of the history up to `late_through`.
    #[prost(fixed64, tag = 7)]
    pub fingerprint: u64,
}

impl ShardCut {
    /// The end of a reader's changes that is no part of a cut.
    #[must_use]
    pub fn at(Seen { position, fingerprint }: Seen) -> Self {
        Self { position, fingerprint, ..Self::default() }
    }

    /// What a reader has seen who has all changes of the cut.
    #[must_use]
    pub fn seen(&self) -> Seen {
        Seen { position: self.position.max(self.late_through), fingerprint: self.fingerprint }
    }

    /// Whether the cut includes the change at `position`. `txn` is the transaction that made the change, or empty.
    #[must_use]
    pub fn has(&self, position: u64, txn: &str) -> bool {
        position <= self.position
            || position <= self.late_through && self.late.iter().any(|late| late == txn)
    }
}
