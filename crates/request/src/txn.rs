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
    /// The identity of the client's request. Used by [`TxnStep::Run`] and [`TxnStep::Decide`].
    pub identity: Identity,
    /// The operations on this shard's keys. For [`TxnStep::Run`], all operations of the transaction.
    pub operations: Vec<Operation>,
    /// This shard's share of the bytes that the transaction may read. If the values are larger, the step reads nothing and is refused as
    /// too large.
    pub share_bytes: Option<u32>,
}

/// Asks a shard for [`TxnStep::Read`].
#[derive(Clone, Debug)]
pub struct SnapshotRead {
    /// The operations to execute, which must be gets or checks.
    pub operations: Vec<Operation>,
    /// This shard's share of the bytes that the transaction may read. See [`TxnRequest::share_bytes`].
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
    /// One result for each operation.
    pub results: Vec<Done>,
    /// The shard's revision at that moment.
    pub revision: Version,
    /// The shard has removed no key at a higher revision.
    pub last_removal: Version,
}

/// Asks a shard for [`TxnStep::Prepare`].
#[derive(Clone, Debug)]
pub struct Prepare {
    /// The attempt of the transaction that this step belongs to.
    pub id: TxnId,
    /// Whether the step waits for keys that other transactions have locked. If false, such a lock makes the shard refuse the step.
    pub waits: bool,
    pub operations: Vec<Operation>,
    /// This shard's share of the bytes that the transaction may read. See [`TxnRequest::share_bytes`].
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
    /// One result for each operation. The results take effect only if the attempt commits.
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
        /// The attempt of the transaction that this step belongs to.
        id: TxnId,
        /// Whether the step waits for keys that other transactions have locked. If false, such a lock makes the shard refuse the step.
        waits: bool,
    },
    /// Executes the operations of the home shard, which commits the transaction. This step is never forwarded to another node.
    Decide(Decision),
    /// Ends the lock of an attempt.
    Resolve {
        /// The attempt of the transaction that this step belongs to.
        id: TxnId,
        /// The number of the lock that takes effect. Any other is dropped.
        commit: Option<u64>,
    },
    /// Succeeds if the home will never commit this attempt, or has forgotten it.
    Inquire(TxnId),
    /// Removes the records of commits whose locks have all ended. This step is never forwarded to another node.
    Forget(Vec<TxnId>),
}

impl TxnStep {
    /// Whether the step only helps to release locks. Such a step is not refused under overload, because the load may be waiting for it.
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
    /// The attempt of the transaction that this step belongs to.
    pub id: TxnId,
    /// A hash of all operations, by which a retry is recognised.
    pub fingerprint: u128,
    /// The number of the lock in each other shard. `None`: nothing is executed.
    pub locks: Option<Vec<(ShardId, u64)>>,
    /// The results or the failure of the other shards, encoded for the remembered answer. Empty if only a remembered answer is wanted.
    pub others: Bytes,
    /// The size of the values that they have read. It is not logged.
    pub read_bytes: usize,
}
