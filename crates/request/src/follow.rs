//! Reads that the leader of a shard may answer only when there is something new.

use std::time::Duration;

use ringfort_types::ShardId;

use crate::redis::RedisWait;
use crate::{BackupRead, CutRead, HistoryRead, MirrorRead, RestoreRead, StreamRead};

/// A read that may wait. It does not count among the requests of a worker.
///
/// [`ShardRequest`](crate::ShardRequest) builds it, and names the answer to each kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follow {
    pub shard: ShardId,
    /// How long the leader waits for something new. Other nodes get it in whole milliseconds.
    pub wait: Duration,
    pub what: Followed,
}

/// What a [`Follow`] reads.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Followed {
    #[prost(message, tag = 3)]
    History(HistoryRead),
    #[prost(message, tag = 4)]
    Stream(StreamRead),
    #[prost(message, tag = 5)]
    Cut(CutRead),
    #[prost(message, tag = 6)]
    Backup(BackupRead),
    #[prost(message, tag = 7)]
    Restore(RestoreRead),
    #[prost(message, tag = 8)]
    Mirror(MirrorRead),
    #[prost(message, tag = 9)]
    Redis(RedisWait),
}
