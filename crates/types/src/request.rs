//! Requests to a node and their results, independent of any protocol.

mod cluster;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{Key, Monotonic, Refusal, ShardId, Version};
pub use cluster::{
    ChangeOptions, ChangeOutcome, ClusterChange, ClusterSettingsChange, ClusterSettingsView,
    ClusterView, NodeView, ReplicaView, SettingsUpdate, ShardView, TablesView, TaskView,
};

/// The context of a request: its sender, its deadline and its trace.
#[derive(Clone, Debug)]
pub struct Context {
    /// When the request arrived.
    pub arrived: Monotonic,
    /// The deadline. A node answers every request by then.
    pub deadline: Monotonic,
    /// The authenticated principal. Anonymous if authentication is off.
    pub principal: Principal,
    /// The trace context. Empty if there is none.
    pub trace: Trace,
}

/// A W3C trace context (`traceparent`), passed on unchanged. Empty if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace(pub Bytes);

/// The length of a `traceparent` of version 00, in bytes. Later versions begin with the same fields.
const TRACE_BYTES: usize = 55;
/// The maximum length of a `traceparent` of a later version, in bytes. Each open request stores one.
const TRACE_BYTES_MAX: usize = 256;

impl Trace {
    /// Parses a `traceparent`. The result is empty if it is malformed.
    ///
    /// Versions after 00 may have additional fields after a dash. If the text is too long, it is reduced to the fields of version 00.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Self {
        let Some((known, more)) = bytes.split_at_checked(TRACE_BYTES) else {
            return Self::default();
        };
        let is_hex =
            |part: &[u8]| part.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let names = |part: &[u8]| is_hex(part) && part.iter().any(|byte| *byte != b'0');
        let version = &known[..2];
        // The specification forbids the version ff.
        let is_one = is_hex(version)
            && version != b"ff"
            && known[2] == b'-'
            && names(&known[3..35])
            && known[35] == b'-'
            && names(&known[36..52])
            && known[52] == b'-'
            && is_hex(&known[53..]);
        Self(match more {
            [] if is_one => Bytes::copy_from_slice(known),
            [b'-', ..] if is_one && version != b"00" => {
                if bytes.len() <= TRACE_BYTES_MAX {
                    Bytes::copy_from_slice(bytes)
                } else {
                    [b"00", &known[2..]].concat().into()
                }
            }
            _ => Bytes::new(),
        })
    }
}

/// The name of an authenticated client. `None` is the anonymous principal. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Principal(pub Option<Arc<str>>);

impl Principal {
    /// The name. Empty for the anonymous principal.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or("")
    }
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it began.
    #[default]
    Linearizable,
    /// Any replica answers from its applied state, with an upper bound of its age.
    Stale,
}

/// The condition of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// No condition.
    #[default]
    Always,
    /// The key exists.
    Exists,
    /// The key does not exist.
    Absent,
    /// The key exists at one of these versions. An empty list never holds.
    VersionIn(Box<[Version]>),
    /// The key is at none of these versions. Version 0 in the list excludes an absent key.
    VersionNotIn(Box<[Version]>),
}

impl Condition {
    /// The condition that the key is at this version. 0: the key is absent.
    #[must_use]
    pub fn version(version: Version) -> Self {
        if version == Version::ABSENT { Self::Absent } else { Self::VersionIn(Box::new([version])) }
    }

    /// Whether the condition holds for the current version. 0: the key is absent.
    #[must_use]
    pub fn holds(&self, current: Version) -> bool {
        match self {
            Self::Always => true,
            Self::Exists => current != Version::ABSENT,
            Self::Absent => current == Version::ABSENT,
            Self::VersionIn(versions) => current != Version::ABSENT && versions.contains(&current),
            Self::VersionNotIn(versions) => !versions.contains(&current),
        }
    }
}

/// One operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the key.
    Get {
        /// The key.
        key: Key,
    },
    /// Sets the value.
    Put {
        /// The key.
        key: Key,
        /// The value.
        value: Bytes,
        /// The time to live, in whole milliseconds, at least 1. `None` removes an earlier one.
        ttl: Option<Duration>,
        /// The condition.
        condition: Condition,
    },
    /// Removes the key.
    Delete {
        /// The key.
        key: Key,
        /// The condition.
        condition: Condition,
    },
}

impl Operation {
    /// The key.
    #[must_use]
    pub fn key(&self) -> &Key {
        match self {
            Self::Get { key } | Self::Put { key, .. } | Self::Delete { key, .. } => key,
        }
    }

    /// Whether it is a put or a delete.
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. })
    }
}

/// Identifies a write, so that its retries are applied once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// The write has no identity: a retry is a second write.
    #[default]
    None,
    /// An idempotency key: 1 to 64 visible ASCII characters. Its scope is the principal and the data key.
    IdempotencyKey(Bytes),
    /// A position in a session.
    Session {
        /// The session.
        session: crate::SessionId,
        /// The number of the write, from 1. Each number belongs to one write.
        sequence: u64,
        /// The client has received the responses to all writes with lower numbers.
        lowest_open: u64,
    },
}

/// A read of one key.
#[derive(Clone, Debug)]
pub struct Get {
    /// The key.
    pub key: Key,
    /// The consistency.
    pub consistency: Consistency,
}

/// A write of one key. The operation is a put or a delete.
#[derive(Clone, Debug)]
pub struct Write {
    /// The put or delete.
    pub operation: Operation,
    /// Identifies the write for retries.
    pub identity: Identity,
}

/// Several operations in one request.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The operations: 1 to 1,000. Operations on one key take effect in order.
    pub operations: Vec<Operation>,
    /// All operations take effect at one point, or none does. The protocol module has checked that all keys share one hash tag.
    pub atomic: bool,
    /// Identifies each operation by its position, or an atomic batch as a whole.
    pub identity: Identity,
}

/// An ordered listing over all shards.
#[derive(Clone, Debug)]
pub struct List {
    /// Lists only keys with this prefix. Empty: all keys.
    pub prefix: Bytes,
    /// The first key, inclusive. Empty: from the beginning.
    pub start: Bytes,
    /// The end, exclusive. `None`: to the last key.
    pub end: Option<Bytes>,
    /// Lists only keys after this one, the last of the previous page.
    pub after: Option<Key>,
    /// The maximum number of items on the page: 1 to 10,000.
    pub limit: usize,
    /// The page ends when its keys and values reach this size in bytes. It has at least one item.
    pub bytes_max: usize,
    /// The page contains no values.
    pub keys_only: bool,
    /// The consistency.
    pub consistency: Consistency,
}

/// A request to the replicas of one shard. A listing can concern several shards, which are served together.
#[derive(Clone, Debug)]
pub enum Request {
    /// A read of one key.
    Get(Get),
    /// A write of one key.
    Write(Write),
    /// An atomic batch. The value of its field `atomic` is ignored.
    Atomic(Batch),
    /// Operations of a batch that is not atomic. Operations on one key take effect in order.
    Operations {
        /// The identity of the batch.
        identity: Identity,
        /// The operations in order, each with its position in the batch.
        operations: Vec<(u16, Operation)>,
    },
    /// One page of the keys of some shards.
    List {
        /// The listing.
        list: List,
        /// The shards.
        shards: Vec<ShardId>,
    },
}

/// A key that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The key's version.
    pub version: Version,
    /// The key's value.
    pub value: Bytes,
    /// The remaining time to live in milliseconds. `None` if the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// The result of a read of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Got {
    /// The key. `None` if it is absent.
    pub found: Option<Found>,
    /// For a stale read: an upper bound of the result's age in milliseconds.
    pub staleness_ms: Option<u64>,
}

/// The effect of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// A get. `None` if the key is absent.
    Got(Option<Found>),
    /// A put, with the new version.
    Put(Version),
    /// A delete, with the shard's revision. `None` if the key was absent.
    Deleted(Option<Version>),
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationResult {
    /// The effect.
    pub done: Done,
    /// An earlier request with the same identity caused the effect, and this is its remembered result.
    pub replayed: bool,
}

/// The results of a batch, in the order of its operations.
pub type BatchResults = Vec<Result<OperationResult, Refusal>>;

/// The earlier name of [`OperationResult`].
pub type Answered = OperationResult;
/// The earlier name of [`BatchResults`].
pub type BatchAnswer = BatchResults;

/// One item of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The key.
    pub key: Key,
    /// The key's version.
    pub version: Version,
    /// The value. Empty if only keys were requested.
    pub value: Bytes,
    /// The remaining time to live in milliseconds. `None` if the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// One page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The items, in byte order of their keys.
    pub items: Vec<Item>,
    /// More items may follow.
    pub more: bool,
    /// For a stale listing: an upper bound of the age of every item, in milliseconds.
    pub staleness_ms: Option<u64>,
}

/// One check of a node's readiness.
#[derive(Clone, Debug)]
pub struct ReadyCheck {
    /// The name: `replayed`, `joined`, `routes`, …
    pub name: &'static str,
    /// Whether the check passed.
    pub ok: bool,
    /// The explanation for people.
    pub detail: String,
}

impl ReadyCheck {
    /// The check of the disk. A node with a full disk refuses puts and serves everything else.
    pub const DISK: &'static str = "disk";
    /// The check of the memory. The same holds for full memory.
    pub const MEMORY: &'static str = "memory";

    /// Whether a failure of this check makes the node unready. A full disk or full memory does not: other nodes would forward the same puts
    /// to it, and its reads and deletes would fail as well.
    #[must_use]
    pub fn decides(&self) -> bool {
        ![Self::DISK, Self::MEMORY].contains(&self.name)
    }
}

/// Limits that protocol modules enforce before they buffer a request.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum size of a value, in bytes.
    pub value_bytes_max: usize,
    /// The maximum size of a request body, in bytes.
    pub request_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            value_bytes_max: crate::limits::VALUE_BYTES_MAX_DEFAULT,
            request_bytes_max: crate::limits::REQUEST_BYTES_MAX_DEFAULT,
        }
    }
}
