//! The steps of a transaction, as nodes and shards exchange them (`docs/rfd/0026-transactions.md`).
//!
//! A client's transaction is a [`Batch`](crate::Batch) whose checks come first.

use std::fmt;

use bytes::Bytes;
use ringfort_types::{ShardId, Term, Version};

use crate::{Done, Identity, Operation};

/// The most different keys of a transaction.
pub const TXN_KEYS_MAX: usize = 100;

/// Identifies one attempt of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TxnId {
    /// The shard that decides it: the highest one of its keys.
    pub home: ShardId,
    /// The term of the home's leader that coordinates it.
    pub term: Term,
    /// Unique within that term.
    pub number: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{:x}", self.home, self.term.0, self.number)
    }
}

/// A request to the leader of one shard.
#[derive(Clone, Debug)]
pub struct TxnRequest {
    pub shard: ShardId,
    pub step: TxnStep,
    /// That of the client's request, for [`TxnStep::Run`] and [`TxnStep::Decide`].
    pub identity: Identity,
    /// Those on the shard's keys; for [`TxnStep::Run`] all.
    pub operations: Vec<Operation>,
    /// Its share of what the transaction may read. With larger values it is refused as too large, and reads none.
    pub share_bytes: Option<u32>,
}

/// Asks a shard for [`TxnStep::Read`].
#[derive(Clone, Debug)]
pub struct SnapshotRead {
    /// Only gets and checks.
    pub operations: Vec<Operation>,
    /// As in [`TxnRequest`].
    pub share_bytes: Option<u32>,
}

impl SnapshotRead {
    pub(crate) fn addressed(self, shard: ShardId) -> TxnRequest {
        let Self { operations, share_bytes } = self;
        TxnRequest { shard, step: TxnStep::Read, identity: Identity::None, operations, share_bytes }
    }
}

/// What a shard has read at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotResults {
    /// One for each operation.
    pub results: Vec<Done>,
    /// The shard's revision at that moment.
    pub revision: Version,
    /// The shard has removed no key at a higher revision.
    pub last_removal: Version,
}

/// Asks a shard for [`TxnStep::Prepare`].
#[derive(Clone, Debug)]
pub struct Prepare {
    /// The attempt.
    pub id: TxnId,
    /// The step waits for other locks. Otherwise they refuse it.
    pub waits: bool,
    pub operations: Vec<Operation>,
    /// As in [`TxnRequest`].
    pub share_bytes: Option<u32>,
}

impl Prepare {
    pub(crate) fn addressed(self, shard: ShardId) -> TxnRequest {
        let Self { id, waits, operations, share_bytes } = self;
        let step = TxnStep::Prepare { id, waits };
        TxnRequest { shard, step, identity: Identity::None, operations, share_bytes }
    }
}

/// A shard has locked the keys of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// One for each operation. They take effect if the attempt commits.
    pub results: Vec<Done>,
    /// The number of the lock, which the commit names.
    pub lock: u64,
}

/// A step. Unless it names another answer, it is answered like an atomic batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnStep {
    /// Has the home coordinate a transaction.
    Run,
    /// Executes gets and checks at one moment, without the log. The answer is [`SnapshotResults`].
    Read,
    /// Executes operations without showing their effects, and locks their keys. The answer is [`Prepared`].
    Prepare {
        /// The attempt.
        id: TxnId,
        /// It waits for other locks. Otherwise they refuse it.
        waits: bool,
    },
    /// Executes the home's operations, and so commits. It never goes to another node.
    Decide(Decision),
    /// Ends the lock of an attempt.
    Resolve {
        /// The attempt.
        id: TxnId,
        /// The number of the lock that takes effect. Any other is dropped.
        commit: Option<u64>,
    },
    /// Succeeds if the home will never commit this attempt, or has forgotten it.
    Inquire(TxnId),
    /// Removes the records of commits whose locks have all ended. It never goes to another node.
    Forget(Vec<TxnId>),
}

impl TxnStep {
    /// Whether it only helps locks to end. Such a step is not refused under overload, because the load may wait for it.
    #[must_use]
    pub fn is_release(&self) -> bool {
        matches!(self, Self::Resolve { .. } | Self::Inquire(_) | Self::Forget(_))
    }

    /// The size of the values that other shards have read for a decision.
    #[must_use]
    pub fn read_elsewhere(&self) -> usize {
        if let Self::Decide(decision) = self { decision.read_bytes } else { 0 }
    }
}

/// What the home needs from the other shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The attempt.
    pub id: TxnId,
    /// A hash of all operations, by which a retry is recognised.
    pub fingerprint: u128,
    /// The number of the lock in each other shard. `None`: nothing is executed.
    pub locks: Option<Vec<(ShardId, u64)>>,
    /// Their results or their failure, encoded for the answer that is remembered. Empty: only a remembered answer is wanted.
    pub others: Bytes,
    /// The size of the values that they have read. It is not logged.
    pub read_bytes: usize,
}
