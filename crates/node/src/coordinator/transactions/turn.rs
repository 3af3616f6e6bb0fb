//! What a transaction acts on.

use ringfort_request::TxnId;
use ringfort_types::{Monotonic, ShardId};

use super::resolver::Resolver;
use super::sent::Requests;
use crate::guard::NodeGuards;
use crate::worker::TxnAccess;

pub(super) const TOO_MANY: &str =
    "too many transactions are under way on this worker (limits.inflight_bytes)";

/// Counters of a worker's transactions since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct TxnStats {
    /// Attempts that met a lock, and were repeated shard by shard.
    pub contended: u64,
    /// Transactions that only read, and had to take locks.
    pub locking_reads: u64,
    /// Locks that were dropped after an inquiry, because their coordinator had not ended them.
    pub orphans: u64,
}

/// Where attempts begin and end.
pub(super) trait Homes {
    fn begin_attempt(&mut self, home: ShardId) -> Option<TxnId>;
    fn end_attempt(&mut self, id: TxnId);
}

impl Homes for TxnAccess<'_> {
    fn begin_attempt(&mut self, home: ShardId) -> Option<TxnId> {
        TxnAccess::begin_attempt(self, home)
    }

    fn end_attempt(&mut self, id: TxnId) {
        TxnAccess::end_attempt(self, id);
    }
}

pub(super) struct Turn<'a> {
    pub(super) now: Monotonic,
    pub(super) homes: &'a mut dyn Homes,
    pub(super) resolver: &'a mut Resolver,
    pub(super) requests: &'a mut Requests,
    pub(super) stats: &'a mut TxnStats,
    pub(super) guards: NodeGuards,
    pub(super) answer_bytes_max: usize,
    /// The bytes of further values that it may hold.
    pub(super) room: usize,
}
