//! Enqueues the [commands that have waited](super::large), or forwards them if their shard has a new leader. Requests that have waited in
//! their replica are forwarded too. This file owns no state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_proto::RequestId;
use ringfort_raft::ProposeError;
use ringfort_replica::Ticket;
use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE, SessionWrite};
use ringfort_request::{Batch, Cause, Code, Consistency, Get, Identity, Operation, Request, Write};
use ringfort_types::{GroupId, Key, Monotonic};

use super::command::Command;
use super::large::{Waiting, refuse_waiting};
use super::routing::{Place, Routing, routing};
use super::waiter::{Held, Waiter};
use crate::pending::Kind;
use crate::worker::admission::{growth_of, refused};
use crate::worker::quotas::Verdict;
use crate::worker::{Answers, Worker, answers};

/// The longest wait for room in a quota.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(1);

impl Worker {
    /// Enqueues waiting commands in order of arrival, as far as the limit allows. Puts without room stay, and so do the commands
    /// behind them on the same keys.
    pub(in crate::worker) fn poll_large(&mut self, now: Monotonic) {
        self.redirect_large(now);
        let mut held: BTreeMap<GroupId, BTreeSet<Key>> = BTreeMap::new();
        let mut position = 0;
        while let Some(next) = self.large.queue.get(position) {
            let group = next.group;
            let growth = growth_of(&self.replicas, group, &next.operations, next.step.as_ref());
            let is_behind = held.get(&group).is_some_and(|keys| next.touches(group, keys));
            let (operations, step) = (&next.operations[..], next.step.as_ref());
            let awaits_quota = now.since(next.since) < QUOTA_WAIT_MAX
                && (next.quota.is_some_and(|id| self.quotas.ledger.awaits_eviction(id))
                    || matches!(
                        self.quotas.judge(now, &self.replicas, group, operations, step),
                        Some(Verdict::Wait(_))
                    ));
            let times = (next.since, next.context.deadline);
            let mut gate = self.gate(now, group);
            if is_behind
                || awaits_quota
                || gate.awaits_room(growth)
                || gate.awaits_mirror(growth, times)
            {
                let operations = self.large.queue[position].operations.iter();
                held.entry(group).or_default().extend(operations.map(|each| each.key().clone()));
                position += 1;
            } else if !self.large.has_capacity(
                now,
                &self.config.limits,
                &self.replicas,
                &self.forwarder.distances,
            ) {
                break;
            } else if let Some(next) = self.large.remove(position) {
                // Its refusal removes only commands that share a key with it, and none of those is before `position`.
                self.enqueue_waiting(now, next);
            }
        }
    }

    /// Keeps the request of a command that waits in its replica, if the command is a whole request of this node's client.
    #[cold]
    pub(in crate::worker) fn keep_for_next_leader(
        &mut self,
        ticket: Ticket,
        command: &Command<'_>,
    ) {
        let &Command { context, group, identity, atomic, operations, step, kind } = command;
        let (Some(shard), None) = (group.shard(), step) else { return };
        let Some(waiter) = self.requests.pending.waiter_mut(ticket) else { return };
        if !matches!(waiter, Waiter::Host(_) | Waiter::Returned { .. }) {
            return;
        }
        let identity = identity_of(identity.clone());
        let request = match operations {
            [Operation::Get { key }] if kind == Kind::Read => {
                let consistency = Consistency::Linearizable;
                Request::Get(Get { key: key.clone(), consistency, max_staleness: None })
            }
            [operation] if !atomic => {
                Request::of_write(shard, Write { operation: operation.clone(), identity })
            }
            _ => Request::Atomic(Batch { operations: operations.to_vec(), atomic, identity }),
        };
        let client = std::mem::replace(waiter, Waiter::DISCARD);
        let held = Held { waiter: client, context: context.clone(), shard, request };
        *waiter = Waiter::Held(Box::new(held));
    }

    /// Forwards or refuses a request whose command was never proposed.
    pub(in crate::worker) fn handle_unproposed(
        &mut self,
        now: Monotonic,
        ticket: Ticket,
        error: ProposeError,
    ) {
        let Some((waiter, result)) = self.requests.pending.refuse(ticket, &error) else { return };
        if let (Waiter::Part { gathering, .. }, Err(refusal)) = (&waiter, &result) {
            self.large.refuse_rest_of_batch(&mut answers!(self), *gathering, refusal.code);
        }
        match waiter {
            Waiter::Held(held) if routing!(self).place_of(held.shard) == Place::Elsewhere => {
                let Held { waiter, context, shard, request } = *held;
                self.forward(now, &context, shard, request, waiter);
            }
            waiter => self.answers().answer(waiter, result),
        }
    }

    /// Forwards waiting commands whose shards got a leader on another node.
    fn redirect_large(&mut self, now: Monotonic) {
        let groups: BTreeSet<GroupId> = self.large.queue.iter().map(|each| each.group).collect();
        let is_elsewhere = |group: &GroupId| {
            group.shard().is_some_and(|shard| routing!(self).place_of(shard) == Place::Elsewhere)
        };
        let moved: BTreeSet<GroupId> = groups.into_iter().filter(is_elsewhere).collect();
        if moved.is_empty() {
            return;
        }
        // Forwarding does not keep the order of two writes on one key.
        let shared = self
            .large
            .keys
            .iter()
            .filter(|((group, _), count)| **count > 1 && moved.contains(group));
        let shared: BTreeSet<(GroupId, Key)> = shared.map(|(key, _)| key.clone()).collect();
        for waiting in self.large.take(|waiting| moved.contains(&waiting.group)) {
            let key = |operation: &Operation| (waiting.group, operation.key().clone());
            let is_alone = !waiting.operations.iter().map(key).any(|key| shared.contains(&key));
            self.redirect(now, waiting, is_alone);
        }
    }

    fn redirect(&mut self, now: Monotonic, waiting: Waiting, is_alone: bool) {
        let Waiting { context, group, identity, atomic, operations, step, kind, waiter, .. } =
            waiting;
        let shard = group.shard().unwrap_or_default();
        // An operation of a batch is remembered under its position in the batch, which it would lose when forwarded by itself.
        let is_whole = match &identity {
            CommandIdentity::Key { position, .. }
            | CommandIdentity::Session(SessionWrite { position, .. }) => {
                atomic || *position == POSITION_SINGLE
            }
            CommandIdentity::None => true,
        };
        let may_go = is_alone && is_whole && step.is_none();
        let identity = identity_of(identity);
        // Only requests of this node's clients are forwarded: a forwarded request is not forwarded again.
        let is_own = match &waiter {
            Waiter::Host(_) => true,
            Waiter::Part { gathering, .. } => self.requests.gatherings.is_of_host(*gathering),
            _ => false,
        };
        let may_go = may_go && is_own;
        match (waiter, <[Operation; 1]>::try_from(operations)) {
            // The node that sent the request retries it elsewhere.
            (Waiter::Peer { node, id, .. }, _) => self.reply_not_leader(node, RequestId(id), shard),
            (waiter, Ok([operation])) if may_go && !atomic && kind == Kind::Write => {
                let request = Request::of_write(shard, Write { operation, identity });
                self.forward(now, &context, shard, request, waiter);
            }
            (waiter, Err(operations)) if may_go && atomic => {
                let request = Request::Atomic(Batch { operations, atomic, identity });
                self.forward(now, &context, shard, request, waiter);
            }
            (waiter, _) => {
                let detail = "the shard got another leader before the write was begun";
                self.answers().answer(waiter, Err(refused(kind, Code::Unavailable, detail)));
            }
        }
    }

    fn enqueue_waiting(&mut self, now: Monotonic, waiting: Waiting) {
        let Waiting {
            context, group, identity, atomic, operations, step, kind, waiter, since, ..
        } = waiting;
        let command = Command {
            context: &context,
            group,
            identity: &identity,
            atomic,
            operations: &operations,
            step: step.as_ref(),
            kind,
        };
        self.large.groups.insert(group);
        let mut waiter = Some(waiter);
        // The waiter is left only if the command is refused.
        let take = || waiter.take().unwrap_or(Waiter::DISCARD);
        let Err(refusal) = self.enqueue_now(now, since, &command, take) else { return };
        let keys: BTreeSet<Key> = operations.iter().map(|each| each.key().clone()).collect();
        let batch_of = |waiter: &Waiter| {
            if let Waiter::Part { gathering, .. } = waiter { Some(*gathering) } else { None }
        };
        // A full quota has to take reads, and the deletes of other requests.
        let is_spared = |other: &Waiting| {
            refusal.has_cause(&Cause::QuotaExceeded)
                && (other.kind == Kind::Read
                    || batch_of(&other.waiter)
                        .is_none_or(|it| Some(it) != waiter.as_ref().and_then(batch_of)))
        };
        let behind = self.large.take(|other| other.touches(group, &keys) && !is_spared(other));
        self.answers().answer_all(waiter.map(|waiter| (waiter, Err(refusal.clone()))));
        let detail = format!("an earlier write of the same key was refused: {}", refusal.detail);
        refuse_waiting(&mut self.answers(), behind, &refusal.with_detail(detail));
    }
}

/// The identity as the client has sent it.
fn identity_of(identity: CommandIdentity) -> Identity {
    match identity {
        CommandIdentity::None => Identity::None,
        CommandIdentity::Key { key, .. } => Identity::IdempotencyKey(key),
        CommandIdentity::Session(SessionWrite { session, sequence, lowest_open, .. }) => {
            Identity::Session { session, sequence, lowest_open }
        }
    }
}
