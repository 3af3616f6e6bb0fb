//! Who waits for the answer to a request.

use std::time::Duration;

use ringfort_request::{Context, Request, Stage, Stages};
use ringfort_retry::RetryState;
use ringfort_types::{NodeNumber, ShardId};

use crate::handle::Handle;

/// Who gets an answer.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A client of this node, by the host's handle.
    Host(Handle),
    /// Another node, with its id of the request and, for a listing, the shards that the answer covers.
    Peer { node: NodeNumber, id: u64, shards: Vec<ShardId> },
    /// The control plane on this node, with its id of the proposal to the catalog.
    Catalog(u64),
    /// The requests of a round of Redis programs, by the number of the round.
    Round(u64),
    /// A request that was first tried on other nodes and is now served here. Its earlier attempts may have been executed.
    Returned { waiter: Box<Waiter>, attempts: RetryState, search: Search },
    /// A client of this node whose write or get is deferred or waits for a lock.
    Held(Box<Held>),
    /// One operation of a batch, at its position, or one part of a listing.
    Part { gathering: u64, position: usize },
    /// Several operations of a batch: the position of each, and whether it is a write.
    Operations { gathering: u64, parts: Vec<(usize, bool)> },
}

impl Waiter {
    /// An answer for this waiter is dropped.
    pub(crate) const DISCARD: Self = Self::Operations { gathering: 0, parts: Vec::new() };
}

/// A write or a get that its replica may return unproposed. The request is kept, because the next leader may have to execute it.
#[derive(Debug)]
pub(crate) struct Held {
    pub(in crate::worker) waiter: Waiter,
    pub(in crate::worker) context: Context,
    pub(in crate::worker) shard: ShardId,
    pub(in crate::worker) request: Request,
}

/// The search for a node that serves a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Search {
    pub(in crate::worker) time: Duration,
    pub(in crate::worker) unanswered_by: Option<NodeNumber>,
}

impl Search {
    /// Adds the search to the stages that followed it.
    pub(in crate::worker) fn before(self, mut stages: Stages) -> Stages {
        stages.unanswered_by = self.unanswered_by;
        stages.with(Stage::FindLeader, self.time)
    }
}
