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

use ringfort_proto::RequestId;
use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE};
use ringfort_replica::{Fetcher, fetch_key};
use ringfort_request::{
    Code, Consistency, Context, Operation, Refusal, Request, Stage, Stages, TxnStep,
};
use ringfort_types::{GroupId, Key, Monotonic, ShardId};

use super::dispatch::Place;
use super::waiter::Waiter;
use crate::pending::Kind;
use crate::worker::Worker;
use crate::worker::admission::refused;
use crate::worker::replicas::stores::{Stores, stores};

/// A request is executed after it was fetched this many times even if not all it reads is in memory, because the cache may be too small.
const FETCHES_MAX: u32 = 8;

/// With this many reads under way, puts without a condition wait too. Only the requests that wait here limit the reads.
const BLIND_READS_MAX: u64 = 1024;

struct Waiting {
    context: Context,
    request: Request,
    waiter: Waiter,
    fetches: u32,
    since: Monotonic,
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
}

impl Worker {
    /// Makes a request wait if something that it reads is not in memory. Otherwise returns the request.
    pub(in crate::worker) fn fetch_first(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: Request,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<Request> {
        if !self.replicas.engine.blocks() {
            return Some(request);
        }
        let Some(group) = self.missing(now, context, &request) else { return Some(request) };
        let (context, waiter) = (context.clone(), waiter());
        self.wait_for_fetch(group, Waiting { context, request, waiter, fetches: 0, since: now });
        None
    }

    /// Why a request must not wait for the disk, if too many do.
    pub(in crate::worker) fn refuse_fetch(&mut self, request: &Request) -> Option<Refusal> {
        let is_read = matches!(request, Request::Get(_) | Request::List { .. });
        (self.fetches.len >= self.config.requests_max
            && !request.is_release()
            && !matches!(request, Request::Follow(_)))
        .then(|| self.stats.overloaded(if is_read { Kind::Read } else { Kind::Write }))
    }

    fn wait_for_fetch(&mut self, group: GroupId, waiting: Waiting) {
        // The next turn passes the reads on to the host.
        self.fetches.due = true;
        self.fetches.len += 1;
        self.fetches.waiting.entry(group).or_default().push(waiting);
    }

    /// Fetches everything that a request reads on this worker. Returns a group for which something is missing.
    fn missing(&mut self, now: Monotonic, context: &Context, request: &Request) -> Option<GroupId> {
        let principal = context.principal.as_str();
        let group_of = |key: &Key| self.group_to_read(key, Consistency::default());
        let on_shard;
        let commands: Vec<(GroupId, CommandIdentity, &[Operation])> = match request {
            Request::Get(get) => {
                let group = self.group_to_read(&get.key, get.consistency)?;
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
                let is_here = self.place_of(txn.shard) == Place::Here;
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
                    .is_ok_and(|open| open.replica.is_blind_put(now, identity, operations))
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

    /// The group of a key, if this node reads it here.
    fn group_to_read(&self, key: &Key, consistency: Consistency) -> Option<GroupId> {
        let shard = self.config.shard_of(key);
        let is_here = consistency == Consistency::Stale && self.serves_stale(shard)
            || self.place_of(shard) == Place::Here;
        is_here.then(|| GroupId::of_shard(shard))
    }

    /// The shard of a request from another node, or its first one.
    fn first_shard_of(&self, request: &Request) -> ShardId {
        let shard = match request {
            Request::Operations { operations, .. } => {
                operations.first().map(|(_, operation)| self.config.shard_of(operation.key()))
            }
            Request::List { shards, .. } => shards.first().copied(),
            request => self.config.shard_of_request(request),
        };
        shard.unwrap_or_default()
    }

    /// Executes the requests whose data has been read since the last turn.
    pub(in crate::worker) fn poll_fetched(&mut self, now: Monotonic) {
        while let Some(group) = self.replicas.engine.poll_fetched() {
            self.replicas.notify(group, ringfort_replica::Replica::handle_fetched);
            self.surveys.handle_fetched(now, &mut stores!(self), &mut self.fetches, group);
            self.redis.handle_fetched(group);
            let waiting = self.fetches.waiting.remove(&group).unwrap_or_default();
            self.fetches.len -= waiting.len();
            for mut waiting in waiting {
                let begun = self.replicas.engine.reads_begun();
                let missing = self.missing(now, &waiting.context, &waiting.request);
                // Other reads of the group may have ended before its own.
                waiting.fetches += u32::from(self.replicas.engine.reads_begun() > begun);
                match missing.filter(|_| waiting.fetches < FETCHES_MAX) {
                    Some(group) => self.wait_for_fetch(group, waiting),
                    None => {
                        self.requests.pending.disk_read = Some(now.since(waiting.since));
                        self.execute_fetched(now, waiting);
                        self.requests.pending.disk_read = None;
                    }
                }
            }
        }
    }

    fn execute_fetched(&mut self, now: Monotonic, waiting: Waiting) {
        let Waiting { context, request, waiter, .. } = waiting;
        if let Waiter::Peer { node, id, .. } = waiter {
            let (id, shard) = (RequestId(id), self.first_shard_of(&request));
            // The shard may have got another leader.
            return match self.elsewhere(shard, &request) {
                Some(shard) => self.reply_not_leader(node, id, shard),
                None => self.serve_peer(now, (node, id), &context, shard, request),
            };
        }
        let mut waiter = Some(waiter);
        let take = || waiter.take().unwrap_or(Waiter::DISCARD);
        let result = self.execute(now, &context, request, take);
        // The waiter is left if there is a result at once.
        if let (Some(result), Some(waiter)) = (result, waiter) {
            self.answers().answer(waiter, result);
        }
    }

    /// Refuses requests whose deadline has passed while they waited for the disk.
    pub(in crate::worker) fn expire_fetches(&mut self, now: Monotonic) {
        let mut late = Vec::new();
        self.fetches.waiting.retain(|_, waiting| {
            late.extend(waiting.extract_if(.., |waiting| waiting.context.deadline <= now));
            !waiting.is_empty()
        });
        self.fetches.len -= late.len();
        self.stats.timeouts += late.len() as u64;
        for waiting in late {
            let kind = match &waiting.request {
                Request::Get(_) | Request::List { .. } => Kind::Read,
                _ => Kind::Write,
            };
            let detail = "the request's time passed while its data was read from the disk";
            let stages = Stages::default().with(Stage::ReadDisk, now.since(waiting.since));
            self.answers().answer_after(
                stages,
                waiting.waiter,
                Err(refused(kind, Code::Timeout, detail)),
            );
        }
    }
}
