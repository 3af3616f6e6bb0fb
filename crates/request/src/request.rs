//! Requests to a node, independent of any protocol.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::{Key, Monotonic, ShardId};

use crate::redis::RedisRequest;
use crate::{Consistency, Follow, Identity, Operation, Principal, ShardWrite, Trace, TxnRequest};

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

/// A read of one key.
#[derive(Clone, Debug)]
pub struct Get {
    pub key: Key,
    pub consistency: Consistency,
    /// For a stale read: the greatest age that its answer may have. The node that takes the request chooses a replica by it, and does
    /// not pass it on to other nodes.
    pub max_staleness: Option<Duration>,
}

/// A write of one key.
#[derive(Clone, Debug)]
pub struct Write {
    /// Any operation but a get.
    pub operation: Operation,
    /// Identifies the write for retries.
    pub identity: Identity,
}

/// Several operations in one request.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The operations: 1 to 1,000. Operations on one key take effect in order.
    pub operations: Vec<Operation>,
    /// All operations take effect at one point, or none does. Except in a transaction, all keys share one hash tag.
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
    /// Lists only keys that come after this one, the last of the previous page.
    pub after: Option<Key>,
    /// The maximum number of items on the page: 1 to 10,000.
    pub limit: usize,
    /// The page ends when its keys and values reach this size in bytes. It has at least one item.
    pub bytes_max: usize,
    /// The page contains no values.
    pub keys_only: bool,
    /// Whether keys are listed in descending order. A streamed listing does not support this.
    pub reverse: bool,
    /// Whether the names of streams are listed instead of keys. Requires `keys_only`.
    pub of_streams: bool,
    pub consistency: Consistency,
    /// How old the listed state may be, as in [`Get::max_staleness`].
    pub max_staleness: Option<Duration>,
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
    /// A transaction, or one of its steps.
    Txn(Box<TxnRequest>),
    /// A read that may wait.
    Follow(Box<Follow>),
    /// A step of a restore, a mirror or the delete of a range.
    ShardWrite(ShardWrite),
    /// Redis programs, for the shard of their database.
    Redis(ShardId, Arc<RedisRequest>),
    /// One page of the keys of some shards.
    List { list: List, shards: Vec<ShardId> },
}

impl Request {
    /// The request that has this write in the log or in a message to a shard.
    #[must_use]
    pub fn of_write(shard: ShardId, write: Write) -> Self {
        match write {
            Write { operation: Operation::OnShard { step, .. }, identity } => {
                Self::ShardWrite(ShardWrite { shard, step, identity })
            }
            write => Self::Write(write),
        }
    }

    /// The shard that the request names. `None`: its keys determine the shard, or it concerns several shards.
    #[must_use]
    pub fn named_shard(&self) -> Option<ShardId> {
        match self {
            Self::Txn(txn) => Some(txn.shard),
            Self::Follow(follow) => Some(follow.shard),
            Self::ShardWrite(write) => Some(write.shard),
            Self::Redis(shard, _) => Some(*shard),
            _ => None,
        }
    }

    /// The greatest age that the answer to a stale read may have.
    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        match self {
            Self::Get(get) => get.max_staleness,
            Self::List { list, .. } => list.max_staleness,
            _ => None,
        }
    }

    /// Whether the request only helps to release locks. The number of such requests is bounded, and overload must not refuse them.
    #[must_use]
    pub fn is_release(&self) -> bool {
        matches!(self, Self::Txn(txn) if txn.step.is_release())
    }
}
