//! The requests to shards, and what each is for.

use ringfort_replica::Ticket;
use ringfort_request::{Context, TxnId, TxnRequest};
use ringfort_types::ShardId;

/// Identifies a request to a shard.
#[derive(Clone, Copy, Debug)]
pub(in crate::coordinator) enum Sent {
    /// A request for the part with this index of the transaction with this ticket.
    Part(Ticket, usize),
    Errand(Errand),
}

/// The requests to send.
pub(super) type Requests = Vec<(Sent, Context, TxnRequest)>;

/// A request of the resolver.
#[derive(Clone, Copy, Debug)]
pub(in crate::coordinator) enum Errand {
    Commit(TxnId),
    /// Asks about the attempt's lock in this shard.
    Inquiry(TxnId, ShardId),
    /// A request whose result is not needed: if the request fails, a later survey repeats the work.
    Other,
}
