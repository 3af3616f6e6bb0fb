//! Requests that wait until the engine has read what they need from the disk. Owns them.
//!
//! ```text
//!   request ── all in memory ──────────────▶ executed
//!        └── not in memory ─▶ waits here ─▶ fetched ─▶ executed
//! ```
//!
//! The engine reads for many of them at the same time, and the worker continues meanwhile. A request that waits here was not begun: if its
//! deadline passes, it has certainly not been executed. A put without a condition does not wait: its entry is written and
//! replicated while the engine reads what it replaces.

use std::collections::BTreeMap;
use std::slice::from_ref;

use ringfort_proto::ShardKeys;
use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE};
use ringfort_replica::{Fetcher, fetch_key};
use ringfort_request::{
    Code, Consistency, Context, Operation, Refusal, Request, Stage, Stages, TxnStep,
};
use ringfort_types::{GroupId, Key, Monotonic};

use super::answers::Answers;
use super::routing::{Place, Routing, routing};
use super::waiter::Waiter;
use crate::forward::Forwarder;
use crate::pending::Kind;
use crate::worker::admission::refused;
use crate::worker::quotas::QuotaState;
use crate::worker::{Forwarding, Leaders, Replicas, WorkerConfig, WorkerStats};

/// With this many reads under way, puts without a condition wait too. Only the requests that wait here limit the reads.
const BLIND_READS_MAX: u64 = 1024;

/// A request that waits for the disk.
pub(super) struct Waiting {
    pub(super) context: Context,
    pub(super) request: Request,
    pub(super) waiter: Waiter,
    pub(super) fetches: u32,
    pub(super) since: Monotonic,
}

/// The requests that wait for the disk, by the group that they wait for.
#[derive(Default)]
pub(in crate::worker) struct Fetches {
    waiting: BTreeMap<GroupId, Vec<Waiting>>,
    len: usize,
    /// The engine may have read what groups or requests wait for.
    pub(in crate::worker) due: bool,
}

impl Fetches {
    /// Number of waiting requests.
    pub(in crate::worker) fn len(&self) -> usize {
        self.len
    }

    /// Why a request must not wait for the disk, if too many do.
    #[inline]
    pub(in crate::worker) fn refuse(
        &self,
        request: &Request,
        config: &WorkerConfig,
        stats: &mut WorkerStats,
    ) -> Option<Refusal> {
        let is_read = matches!(request, Request::Get(_) | Request::List { .. });
        (self.len >= config.requests_max
            && !request.is_release()
            && !matches!(request, Request::Follow(_)))
        .then(|| stats.overloaded(if is_read { Kind::Read } else { Kind::Write }))
    }

    /// Makes a request wait for a group.
    pub(super) fn push(&mut self, group: GroupId, waiting: Waiting) {
        // The next turn passes the reads on to the host.
        self.due = true;
        self.len += 1;
        self.waiting.entry(group).or_default().push(waiting);
    }

    /// Refuses requests whose deadline has passed while they waited for the disk.
    pub(in crate::worker) fn expire(&mut self, now: Monotonic, answers: &mut Answers<'_>) {
        let mut late = Vec::new();
        self.waiting.retain(|_, waiting| {
            late.extend(waiting.extract_if(.., |waiting| waiting.context.deadline <= now));
            !waiting.is_empty()
        });
        self.len -= late.len();
        answers.stats.timeouts += late.len() as u64;
        for waiting in late {
            let kind = match &waiting.request {
                Request::Get(_) | Request::List { .. } => Kind::Read,
                _ => Kind::Write,
            };
            let detail = "the request's time passed while its data was read from the disk";
            let stages = Stages::default().with(Stage::ReadDisk, now.since(waiting.since));
            answers.answer_after(stages, waiting.waiter, Err(refused(kind, Code::Timeout, detail)));
        }
    }

    /// Removes and returns the requests that wait for a group.
    pub(super) fn take(&mut self, group: GroupId) -> Vec<Waiting> {
        let waiting = self.waiting.remove(&group).unwrap_or_default();
        self.len -= waiting.len();
        waiting
    }
}

/// The parts of a worker that tell what a request reads, and start the reads.
pub(in crate::worker) struct Prefetch<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) forwarder: &'a Forwarder<Option<Forwarding>>,
    pub(in crate::worker) leaders: &'a Leaders,
    pub(in crate::worker) quotas: &'a QuotaState,
    pub(in crate::worker) shard_keys: &'a ShardKeys,
    pub(in crate::worker) replicas: &'a mut Replicas,
    pub(in crate::worker) fetches: &'a mut Fetches,
}

impl Prefetch<'_> {
    /// Fetches everything that a request reads on this worker. Returns a group for which something is missing.
    pub(super) fn missing(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: &Request,
    ) -> Option<GroupId> {
        let principal = context.principal.as_str();
        let group_of = |key: &Key| routing!(self).group_to_read(key, Consistency::default());
        let on_shard;
        let commands: Vec<(GroupId, CommandIdentity, &[Operation])> = match request {
            Request::Get(get) => {
                let group = routing!(self).group_to_read(&get.key, get.consistency)?;
                let is_ready = fetch_key(self.replicas.engine.as_mut(), group, &get.key);
                return (!is_ready).then_some(group);
            }
            Request::Write(write) => {
                let identity = CommandIdentity::of(&write.identity, principal, POSITION_SINGLE);
                vec![(group_of(write.operation.key())?, identity, from_ref(&write.operation))]
            }
            Request::ShardWrite(write) => {
                let identity = CommandIdentity::of(&write.identity, principal, POSITION_SINGLE);
                on_shard = self.shard_keys.operation(write);
                vec![(group_of(on_shard.key())?, identity, from_ref(&on_shard))]
            }
            Request::Atomic(batch) => {
                let identity = CommandIdentity::of(&batch.identity, principal, 0);
                vec![(group_of(batch.operations.first()?.key())?, identity, &batch.operations[..])]
            }
            Request::Operations { identity, operations } => operations
                .iter()
                .filter_map(|(position, operation)| {
                    let identity = CommandIdentity::of(identity, principal, *position);
                    Some((group_of(operation.key())?, identity, from_ref(operation)))
                })
                .collect(),
            Request::Txn(txn) => {
                let is_here = routing!(self).place_of(txn.shard) == Place::Here;
                let identity = CommandIdentity::of(&txn.identity, principal, 0);
                let own = txn
                    .operations
                    .iter()
                    .position(|it| self.config.shard_of(it.key()) == txn.shard);
                let own = &txn.operations[own.filter(|_| is_here)?..];
                // The home looks only for a remembered answer before it begins.
                let own = if txn.step == TxnStep::Run { &own[..1] } else { own };
                vec![(GroupId::of_shard(txn.shard), identity, own)]
            }
            // These read ahead while they proceed.
            Request::List { .. } | Request::Follow(_) | Request::Redis(..) => return None,
        };
        let is_blind = |(group, identity, operations): &(_, _, &[Operation])| {
            matches!(request, Request::Write(_) | Request::Operations { .. })
                && self
                    .replicas
                    .get(*group)
                    .is_ok_and(|open| open.replica.state().is_blind_put(now, identity, operations))
                && !self.quotas.ledger.needs_stored_size(&operations[0])
        };
        let has_room = self.replicas.engine.reads_under_way() < BLIND_READS_MAX;
        let are_blind = has_room && commands.iter().all(is_blind);
        // The next turn passes the reads on to the host.
        self.fetches.due |= are_blind;
        let mut fetcher = Fetcher::new(self.replicas.engine.as_mut());
        for (group, identity, operations) in commands {
            match operations {
                [put] if are_blind => fetcher.blind_put(group, &identity, put),
                _ => fetcher.command(group, &identity, operations),
            }
        }
        if let Request::Txn(txn) = request
            && let Some(share) = txn.share_bytes
        {
            fetcher.skip_values_above(share as usize);
        }
        // Gets beyond this limit are refused.
        fetcher.finish(self.config.answer_bytes_max)
    }
}
