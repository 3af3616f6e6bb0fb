//! What a backup reads from a shard (`docs/rfd/0030-backups.md`).

use bytes::Bytes;

use crate::Change;

/// A read of a shard's changes, and then of its next items. It keeps the shard recording.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupRead {
    /// It reads the changes behind this position. `None`: behind the present one, once the shard records everything.
    #[prost(uint64, optional, tag = 1)]
    pub after: Option<u64>,
    /// It reads the items behind this one. Empty: from the first. `None`: it reads only changes.
    #[prost(bytes = "bytes", optional, tag = 2)]
    pub cursor: Option<Bytes>,
    /// The page ends with the change that reaches this size.
    #[prost(uint64, tag = 3)]
    pub bytes_max: u64,
    /// The shard records for at most this long without another read.
    #[prost(uint64, tag = 4)]
    pub keep_ms: u64,
    /// It only lists the items with this prefix, for a restore. It reads no values and no changes, and nothing is recorded for it.
    #[prost(bytes = "bytes", optional, tag = 5)]
    pub listed: Option<Bytes>,
    /// It also reads the answers to writes with idempotency keys, for a mirror.
    #[prost(bool, tag = 6)]
    pub has_answers: bool,
    /// The reader has room for this size. Of a larger page it gets only [`BackupPage::withheld_bytes`].
    #[prost(uint64, optional, tag = 7)]
    pub room_bytes: Option<u64>,
}

/// The answer to a [`BackupRead`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupPage {
    /// Changes in order, and then items as of the last position.
    #[prost(message, repeated, tag = 1)]
    pub changes: Vec<Change>,
    /// The position behind which the next read continues.
    #[prost(uint64, tag = 2)]
    pub through: u64,
    /// The newest position.
    #[prost(uint64, tag = 3)]
    pub end: u64,
    /// Changes behind the position that was asked for are missing.
    #[prost(bool, tag = 4)]
    pub is_gone: bool,
    /// As in the next read. `None`: the copy is complete.
    #[prost(bytes = "bytes", optional, tag = 5)]
    pub cursor: Option<Bytes>,
    /// The size of the items in the store, with their values.
    #[prost(uint64, tag = 6)]
    pub stored_bytes: u64,
    /// The shard's time by its leader's clock.
    #[prost(uint64, tag = 7)]
    pub clock_ms: u64,
    /// Its size, if the reader has no room for it. It then has nothing else.
    #[prost(uint64, optional, tag = 8)]
    pub withheld_bytes: Option<u64>,
}

/// A group of consumers in a backup. Leases and receipts are left out.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupState {
    #[prost(bytes = "bytes", tag = 1)]
    pub name: Bytes,
    /// The messages up to this id were claimed or have expired.
    #[prost(uint64, tag = 2)]
    pub cursor: u64,
    /// The ids of the pending messages, each as its distance from the one before, or from 0.
    #[prost(uint64, repeated, tag = 3)]
    pub pending: Vec<u64>,
    /// How often each of them was claimed.
    #[prost(uint64, repeated, tag = 4)]
    pub deliveries: Vec<u64>,
}
