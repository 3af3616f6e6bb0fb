//! Client requests: decides whether each is answered at once, enqueued, forwarded to another node, or refused. It owns no state.

use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE};
use ringfort_replica::{ReadResult, Submitted};
use ringfort_request::{
    Cause, Code, Consistency, Context, GetResult, Operation, Refusal, Request, RequestResult,
    Response, TxnStep, Write,
};
use ringfort_types::{GroupId, Key, Monotonic, ShardId};

use super::command::Command;
use super::follows;
use super::stale::is_recent;
use super::table::Wanted;
use super::waiter::Waiter;
use crate::guard::NodeGuard;
use crate::handle::Handle;
use crate::pending::Kind;
use crate::worker::admission::{Admitted, Queued, unqueued};
use crate::worker::{TxnAccess, Worker, redis};

/// Where a request for a shard is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Place {
    /// By this node's replica: it leads the shard, or no other node has a replica.
    Here,
    /// By another node's replica, or by the next leader if this node's replica is transferring leadership.
    Elsewhere,
}

impl Worker {
    /// Where a request for a shard is served.
    pub(in crate::worker) fn place_of(&self, shard: ShardId) -> Place {
        match self.replicas.of_shard(shard) {
            Ok(open) if open.replica.serves() => Place::Here,
            _ if self.forwarder.routes().has_remote_replica(shard) => Place::Elsewhere,
            _ => Place::Here,
        }
    }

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
        if let Some(refusal) = self.refuse_fetch(&request) {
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
                    && is_recent(self, now, context, shard, get.max_staleness, |replica| {
                        replica.staleness_of(now, &get.key)
                    }) =>
            {
                self.get_stale(now, context, shard, &get, waiter)
            }
            (request, Some(shard)) if self.place_of(shard) == Place::Here => {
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
                self.get_stale(now, context, shard, &get, waiter)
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
            Request::Txn(txn) => TxnAccess(self).serve(now, context, *txn, waiter),
            Request::Follow(follow) => follows::serve(self, now, context, *follow, waiter),
            Request::Redis(shard, request) => {
                redis::serve(self, now, context, (shard, request), waiter)
            }
            Request::List { list, shards } => {
                self.list_here(now, context, list, shards, waiter).err().map(Err)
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
            return self.get_later(now, shard, context, Wanted::Key(key.clone()), waiter);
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
                match open.replica.wants_term_check() {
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
        if self.has_to_wait(now, command) {
            return self.wait_as_large(now, command, waiter);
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
            return self.wait_as_large(now, command, waiter);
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
            open.replica.submit(
                engine,
                now,
                Submitted { ticket, identity, atomic, operations, step, until },
            )
        })?;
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
            && self.replicas.get(command.group).is_ok_and(|open| !open.replica.awaits_lock())
    }
}
