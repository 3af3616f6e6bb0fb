//! Client requests: decides whether each is answered at once, enqueued, forwarded to another node, or refused. It owns no state.

use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE};
use ringfort_replica::{ReadResult, Submitted};
use ringfort_request::{
    Cause, Code, Consistency, Context, Decision, GetResult, Operation, Refusal, Request,
    RequestResult, Response, TxnRequest, TxnStep, Write,
};
use ringfort_types::{GroupId, Key, Monotonic, ShardId};

use super::batch::check_answer_size;
use super::command::Command;
use super::routing::{Place, Routing, routing};
use super::table::Wanted;
use super::waiter::Waiter;
use crate::guard::NodeGuard;
use crate::handle::Handle;
use crate::pending::Kind;
use crate::worker::admission::{Admitted, Gate, Queued, gate, unqueued};
use crate::worker::{Stores, Worker, stores};

impl Worker {
    /// Handles a client's request. Returns the result if it is known at once. Otherwise calls `waiter`, and the result comes later with
    /// [`Worker::poll_response`].
    pub fn request(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: Request,
        waiter: impl FnOnce() -> Handle,
    ) -> Option<RequestResult> {
        let mut waiter = Some(waiter);
        let mut waiter = || waiter.take().map_or(Waiter::DISCARD, |waiter| Waiter::Host(waiter()));
        if let Some(refusal) = self.fetches.refuse(&request, &self.config, &mut self.stats) {
            return Some(Err(refusal));
        }
        let request = self.fetch_first(now, context, request, &mut waiter)?;
        self.execute(now, context, request, waiter)
    }

    /// Executes a request here or on another node.
    pub(in crate::worker) fn execute(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: Request,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let shard = self.config.shard_of_request(&request);
        match (request, shard) {
            (Request::Get(get), Some(shard))
                if get.consistency == Consistency::Stale
                    && routing!(self).serves_stale(shard)
                    && self.stale.is_recent(
                        now,
                        &mut self.replicas,
                        context,
                        shard,
                        get.max_staleness,
                        |replica| replica.freshness().staleness_of(now, &get.key),
                    ) =>
            {
                self.stale.get(now, &mut stores!(self), context, shard, &get, waiter)
            }
            (request, Some(shard)) if routing!(self).place_of(shard) == Place::Here => {
                self.serve(now, context, shard, request, waiter)
            }
            (Request::Txn(txn), _)
                if matches!(txn.step, TxnStep::Decide(_) | TxnStep::Forget(_)) =>
            {
                Some(Err(unqueued(Kind::Write, Refusal::of(Cause::NoLeader))))
            }
            (request, Some(shard)) => {
                self.forward(now, context, shard, request, waiter());
                None
            }
            (Request::Operations { identity, operations }, None) => {
                self.execute_batch(now, context, &identity, operations, waiter());
                None
            }
            (Request::List { list, shards }, None) => {
                self.begin_list(now, context, list, shards, waiter)
            }
            (_, None) => {
                let detail = "the batch has no operation";
                Some(Err(Refusal::not_applied(Code::InvalidArgument, detail)))
            }
        }
    }

    /// Serves a request from this node's replica. For a listing, this node has replicas of all its shards.
    pub(in crate::worker) fn serve(
        &mut self,
        now: Monotonic,
        context: &Context,
        shard: ShardId,
        request: Request,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        match request {
            Request::Get(get) if get.consistency == Consistency::Stale => {
                self.stale.get(now, &mut stores!(self), context, shard, &get, waiter)
            }
            Request::Get(get) => self.get_here(now, context, shard, &get.key, waiter),
            Request::Write(write) => {
                self.write_here(now, context, shard, &write, waiter).err().map(Err)
            }
            Request::ShardWrite(write) => {
                let write = Write {
                    operation: self.shard_keys.operation(&write),
                    identity: write.identity,
                };
                self.write_here(now, context, shard, &write, waiter).err().map(Err)
            }
            Request::Atomic(batch) => {
                self.atomic_here(now, context, shard, &batch, waiter).err().map(Err)
            }
            Request::Operations { identity, operations } => {
                let gathering = self.requests.gatherings.begin_batch(waiter(), operations.len());
                let positions = 0..operations.len();
                self.batch_here(now, context, &identity, &operations, gathering, positions);
                None
            }
            Request::Txn(txn) => self.serve_txn(now, context, *txn, waiter),
            Request::Follow(follow) => self.following().serve(now, context, *follow, waiter),
            Request::Redis(shard, request) => {
                self.serve_redis(now, context, shard, request, waiter)
            }
            Request::List { list, shards } => {
                self.list_here(now, context, list, shards, waiter).err().map(Err)
            }
        }
    }

    /// Serves a transaction request for a shard that this node leads.
    fn serve_txn(
        &mut self,
        now: Monotonic,
        context: &Context,
        txn: TxnRequest,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let group = GroupId::of_shard(txn.shard);
        let identity = &CommandIdentity::of(&txn.identity, context.principal.as_str(), 0);
        if txn.step == TxnStep::Run {
            let (gate, pending) = (&mut gate!(self, now, group), &mut self.requests.pending);
            return self
                .transactions
                .accept(gate, pending, context, identity, txn, waiter)
                .err()
                .map(Err);
        }
        let of_others = |share: u32| self.config.answer_bytes_max.saturating_sub(share as usize);
        let read_elsewhere = txn.share_bytes.map_or(txn.step.read_elsewhere(), of_others);
        // Without an execution, the present values do not matter.
        if !matches!(txn.step, TxnStep::Decide(Decision { locks: None, .. }))
            && let Err(refusal) =
                check_answer_size(&self.config, &self.replicas, &txn.operations, read_elsewhere)
        {
            return Some(Err(refusal));
        }
        if txn.step != TxnStep::Read {
            let write = Command::write(context, group, identity, &txn.operations);
            let command = Command { atomic: true, step: Some(&txn.step), ..write };
            return self.enqueue(now, &command, waiter).err().map(Err);
        }
        match self.can_read_now(now, txn.shard) {
            true => Some(self.stores().read_together(now, group, &txn.operations)),
            false => {
                self.get_later(now, txn.shard, context, Wanted::Together(txn.operations), waiter)
            }
        }
    }

    /// Whether a linearizable read of the request that is being handled can be served from a shard's applied state.
    pub(in crate::worker) fn can_read_now(&self, now: Monotonic, shard: ShardId) -> bool {
        let group = GroupId::of_shard(shard);
        let replica = self.replicas.replica(group);
        replica.is_some_and(|replica| self.term_checks.can_read_now(now, group, replica))
    }

    /// Reads one key of a shard that this node leads.
    pub(in crate::worker) fn get_here(
        &mut self,
        now: Monotonic,
        context: &Context,
        shard: ShardId,
        key: &Key,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let open = match self.replicas.of_shard(shard) {
            Ok(open) => open,
            Err(refusal) => return Some(Err(refusal)),
        };
        let accepts = !open.replica.leads() && !self.config.guards.has(NodeGuard::OnlyLeadersServe);
        let group = GroupId::of_shard(shard);
        if !self.term_checks.can_read_now(now, group, &open.replica) && !accepts {
            let wanted = Wanted::Key(key.clone(), context.clone());
            return self.get_later(now, shard, context, wanted, waiter);
        }
        match open.replica.get(self.replicas.engine.as_ref(), now, key) {
            Ok(ReadResult::Found(found)) => {
                Some(Ok(Response::Read(GetResult { found, staleness_ms: None })))
            }
            // The read follows the removal of the expired key, or the end of its lock, through the log.
            Ok(ReadResult::Due) => {
                let get = [Operation::Get { key: key.clone() }];
                let command = Command::write(context, group, &CommandIdentity::None, &get);
                self.enqueue(now, &Command { kind: Kind::Read, ..command }, waiter).err().map(Err)
            }
            Err(error) => Some(Err(self.stores().close(group, &error))),
        }
    }

    /// Reads when the replica has confirmed that it leads.
    pub(in crate::worker) fn get_later(
        &mut self,
        now: Monotonic,
        shard: ShardId,
        context: &Context,
        wanted: Wanted,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        if self.requests.pending.len() >= self.config.requests_max {
            return Some(Err(self.stats.overloaded(Kind::Read)));
        }
        let group = GroupId::of_shard(shard);
        match self.replicas.get_mut(group) {
            Ok(open) if open.replica.leads() => {
                let ticket =
                    self.requests.pending.insert(now, context.deadline, Kind::Read, waiter());
                open.replica.enqueue_read(now, ticket);
                self.requests.reads.insert(ticket, (group, wanted));
                match open.replica.raft().wants_term_check() {
                    true => self.term_checks.want(group),
                    false => self.replicas.mark_dirty(group),
                }
                None
            }
            Ok(_) => Some(Err(Refusal::of(Cause::NoLeader))),
            Err(refusal) => Some(Err(refusal)),
        }
    }

    /// Writes one key of a shard that this node leads.
    fn write_here(
        &mut self,
        now: Monotonic,
        context: &Context,
        shard: ShardId,
        write: &Write,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        let identity =
            &CommandIdentity::of(&write.identity, context.principal.as_str(), POSITION_SINGLE);
        let operations = std::slice::from_ref(&write.operation);
        let command = Command::write(context, GroupId::of_shard(shard), identity, operations);
        self.enqueue(now, &command, waiter)
    }

    /// Adds a command to its replica's queue, or makes it wait for room or for large writes before it.
    ///
    /// # Errors
    /// The command was refused, and will not be executed.
    pub(in crate::worker) fn enqueue(
        &mut self,
        now: Monotonic,
        command: &Command<'_>,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        if command.is_limited() {
            let requests = self.requests.pending.len() + self.large.len() + self.fetches.len();
            let queued = Queued { requests, bytes: 0 };
            self.gate(now, command.group).admit_arrival(command.kind, queued)?;
        }
        if self.large.has_to_wait(
            &mut gate!(self, now, command.group),
            &self.forwarder.distances,
            command,
        ) {
            return self.large.wait(&mut gate!(self, now, command.group), command, waiter);
        }
        self.enqueue_now(now, now, command, waiter)
    }

    /// Adds a command to its replica's queue without waiting for large writes. `accepted` is when the request arrived.
    ///
    /// # Errors
    /// The command was refused, and will not be executed.
    pub(in crate::worker) fn enqueue_now(
        &mut self,
        now: Monotonic,
        accepted: Monotonic,
        command: &Command<'_>,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        let &Command { context, group, identity, atomic, operations, step, kind } = command;
        let admitted = self.gate(now, group).admit(command, accepted == now)?;
        let Admitted::Now { is_charged } = admitted else {
            return self.large.wait(&mut gate!(self, now, command.group), command, waiter);
        };
        let ticket = self.requests.pending.insert(accepted, context.deadline, kind, waiter());
        if is_charged {
            self.quotas.ledger.charge_command(ticket);
        }
        let enqueued = self.replicas.update(group, |open, engine| {
            if !self.config.guards.has(NodeGuard::PendingPutsExpire) {
                open.replica.forget_pending_deadlines();
            }
            let until = command.until(now);
            let submitted = Submitted { ticket, identity, atomic, operations, step, until };
            let result = open.replica.submit(engine, now, submitted);
            result.map(|()| open.replica.proposals().is_latest(ticket))
        })?;
        if matches!(enqueued, Ok(false)) {
            self.keep_for_next_leader(ticket, command);
        }
        if let Err(error) = enqueued {
            // The waiter is answered like all others that the closed shard gives up.
            self.stores().close(group, &error);
            let lost = self.requests.pending.lose(vec![ticket]);
            self.answers().answer_unfinished(lost);
            return Ok(());
        }
        match self.can_wait_for_next_entry(command) {
            true => self.replicas.wake(group),
            false => self.replicas.mark_dirty(group),
        }
        Ok(())
    }

    /// Whether a queued command is proposed only with its shard's next entry, or at the next tick. A transaction is answered
    /// before its locks and records end, so a busy worker saves their entries. A command that meets such a lock causes the entry at once.
    fn can_wait_for_next_entry(&self, command: &Command<'_>) -> bool {
        matches!(command.step, Some(TxnStep::Resolve { commit: Some(_), .. } | TxnStep::Forget(_)))
            && self.requests.pending.len() > self.config.batching_min
            && self
                .replicas
                .get(command.group)
                .is_ok_and(|open| !open.replica.proposals().awaits_lock())
    }
}
