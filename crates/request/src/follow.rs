//! Reads that the leader of a shard may answer only when there is something new.

use ringfort_types::ShardId;

use crate::{BackupRead, CutRead, HistoryRead, MirrorRead, StreamRead};

/// A read that may wait. Its answer is a [`Done::Encoded`](crate::Done::Encoded). It does not count among the requests of a worker.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Follow {
    /// The number of the shard.
    #[prost(uint32, tag = 1)]
    pub shard: u32,
    /// How long it waits for something new.
    #[prost(uint64, tag = 2)]
    pub wait_ms: u64,
    /// `None`: it only waits for the feature level.
    #[prost(oneof = "Followed", tags = "3, 4, 5, 6, 7, 8")]
    pub what: Option<Followed>,
}

/// What a [`Follow`] reads.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Followed {
    /// The answer is a [`HistoryPage`](crate::HistoryPage).
    #[prost(message, tag = 3)]
    History(HistoryRead),
    /// The answer is [`Messages`](crate::Messages).
    #[prost(message, tag = 4)]
    Stream(StreamRead),
    /// The answer is a [`ShardState`](crate::ShardState).
    #[prost(message, tag = 5)]
    Cut(CutRead),
    /// The answer is a [`BackupPage`](crate::BackupPage).
    #[prost(message, tag = 6)]
    Backup(BackupRead),
    /// The answer is a [`RestoreState`](crate::RestoreState).
    #[prost(message, tag = 7)]
    Restore(()),
    /// The answer is a [`MirrorAnswer`](crate::MirrorAnswer).
    #[prost(message, tag = 8)]
    Mirror(MirrorRead),
}

impl Follow {
    #[must_use]
    pub fn shard_id(&self) -> ShardId {
        ShardId(self.shard)
    }
}
