//! The results of commands.

use ringfort_request::{Done, ShardAnswer};
use ringfort_types::{Key, Version};

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The result of a single operation.
    Done(Done),
    /// The results of all operations of an atomic batch.
    All(Vec<Done>),
    /// The answer to a step of a restore, a mirror or a transaction. Such steps have no identity, so it is never remembered.
    Shard(Box<ShardAnswer>),
    /// Listed keys were removed.
    RangeDeleted {
        /// How many of the listed keys existed.
        keys: u64,
        /// The last listed key, if the shard may have more keys in the range.
        next_after: Option<Key>,
    },
    /// A condition did not hold, and nothing changed.
    PreconditionFailed {
        /// The current version; 0 if the key does not exist.
        current: Version,
        /// For an atomic batch: the position of the failed operation, from 0.
        operation: Option<usize>,
    },
    /// The key does not suit the operation, and nothing changed.
    Unsuitable {
        /// Why the key does not suit the operation.
        why: Unsuitable,
        /// The current version; 0 if the key does not exist.
        current: Version,
        /// For an atomic batch: the position of the failed operation, from 0.
        operation: Option<usize>,
    },
    /// The operations of this entry would read more than an entry may, and nothing changed.
    TooLarge,
    /// A transaction has locked a key, and nothing changed.
    Locked {
        /// For a step of another transaction: the position of the operation.
        operation: Option<usize>,
    },
    /// A restore has closed a key, and nothing changed.
    Restoring,
    /// The shard does not belong to a primary cluster, and nothing changed. Holds the address of the primary, or an empty string.
    NotPrimary(Box<str>),
    /// The shard has too many locks, or too many commands that wait for one.
    TooManyLocks,
    /// A decision came too late, or an inquiry found its attempt running or committed. Nothing changed.
    Undecided,
    /// The identity belongs to another request.
    Mismatch,
    /// The session, or the answer to this write, is no longer remembered.
    SessionExpired,
    /// The session has too many open writes.
    SessionFull,
    /// A command of the leader itself was applied.
    Expired,
}

impl Reply {
    /// Whether an ordinary client waits for this reply. The other replies belong to background work, or to the steps between shards.
    #[must_use]
    pub fn is_foreground(&self) -> bool {
        !matches!(self, Self::RangeDeleted { .. } | Self::Shard(_) | Self::Expired)
    }
}

impl From<ShardAnswer> for Reply {
    fn from(answer: ShardAnswer) -> Self {
        Self::Shard(Box::new(answer))
    }
}

/// Why a key does not suit an operation. The numbers are stored in remembered answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsuitable {
    /// The key does not exist.
    Absent = 1,
    /// The key's value is not a number.
    NotANumber = 2,
    /// The sum does not fit into 64 bits.
    Overflow = 3,
    /// The sum is outside the bounds.
    OutOfBounds = 4,
    /// The stream has too many groups for another one.
    TooManyGroups = 5,
}

/// The answer to one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub reply: Reply,
    /// The command was executed before; this is its remembered answer.
    pub replayed: bool,
}
