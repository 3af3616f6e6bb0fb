//! Owns the requests that wait for an answer on one worker, and the answers that the host has not taken yet.

use std::collections::{BTreeMap, VecDeque};

use ringfort_replica::Ticket;
use ringfort_request::{Context, Operation, RequestResult, Stages};
use ringfort_types::{GroupId, Key};

use super::gatherings::Gatherings;
use super::waiter::Waiter;
use crate::handle::Handle;
use crate::pending::Pending;

/// What a linearizable read asks for.
pub(in crate::worker) enum Wanted {
    /// One key. The context is needed if the read has to go to the next leader.
    Key(Key, Context),
    /// The gets and checks of a transaction.
    Together(Vec<Operation>),
}

/// Requests under way. Bounded by the worker's admission.
pub(in crate::worker) struct RequestTable {
    /// Requests that a replica of this worker or a listing answers.
    pub(in crate::worker) pending: Pending<Waiter>,
    /// Answers that are put together from several parts.
    pub(in crate::worker) gatherings: Gatherings,
    /// Reads that wait until a replica has confirmed that it still leads.
    pub(in crate::worker) reads: BTreeMap<Ticket, (GroupId, Wanted)>,

    /// Answers to proposals to the catalog.
    pub(in crate::worker) to_catalog: VecDeque<(u64, RequestResult)>,
    /// Answers for the host, each with the number of bytes that it adds to `to_host_bytes`.
    to_host: VecDeque<(Handle, RequestResult, Stages, usize)>,
    /// Bytes of values in `to_host`, without those of atomic batches.
    to_host_bytes: usize,
}

impl RequestTable {
    pub(in crate::worker) fn new() -> Self {
        Self {
            pending: Pending::new(),
            gatherings: Gatherings::default(),
            reads: BTreeMap::new(),

            to_catalog: VecDeque::new(),
            to_host: VecDeque::new(),
            to_host_bytes: 0,
        }
    }

    /// Bytes of values in answers that wait for other parts, or for the host.
    pub(in crate::worker) fn read_bytes(&self) -> usize {
        self.to_host_bytes + self.gatherings.bytes()
    }

    /// How many bytes of values the next answer for the host may have. One turn may complete any number of waiting reads, each with a copy
    /// of its value, so their sum is limited. A single answer always fits.
    pub(in crate::worker) fn bytes_left(&self, bytes_max: usize) -> usize {
        match self.to_host_bytes {
            0 => usize::MAX,
            waiting => bytes_max.saturating_sub(waiting),
        }
    }

    /// Queues an answer for the host. `bytes` of it count towards the limit.
    pub(in crate::worker) fn push(
        &mut self,
        host: Handle,
        result: RequestResult,
        stages: Stages,
        bytes: usize,
    ) {
        self.to_host_bytes += bytes;
        self.to_host.push_back((host, result, stages, bytes));
    }

    pub(in crate::worker) fn poll(&mut self) -> Option<(Handle, RequestResult, Stages)> {
        let (host, result, stages, bytes) = self.to_host.pop_front()?;
        self.to_host_bytes -= bytes;
        Some((host, result, stages))
    }

    pub(in crate::worker) fn has_answers(&self) -> bool {
        !self.to_host.is_empty()
    }
}
