//! The requests to shards, and what each is for.

use ringfort_replica::Ticket;
use ringfort_request::{Context, TxnId, TxnRequest};
use ringfort_types::ShardId;

/// Identifies a request to a shard.
#[derive(Clone, Copy, Debug)]
pub(in crate::coordinator) enum Sent {
    /// For the part of a transaction at this position.
    Part(Ticket, usize),
    Errand(Errand),
}

/// The requests to send.
pub(super) type Requests = Vec<(Sent, Context, TxnRequest)>;

/// A request of the resolver.
#[derive(Clone, Copy, Debug)]
pub(in crate::coordinator) enum Errand {
    Commit(TxnId),
    /// About the lock in a shard.
    Inquiry(TxnId, ShardId),
    /// Its failure is made up for by a later survey.
    Other,
}
