//! Limits how many large writes enter the log at once, and owns those that wait.
//!
//! ```text
//!   write ── small ───────────────────────▶ enqueued
//!        └── large ── others under way? ──▶ enqueued
//!                          │ yes
//!                          ▼                 one has ended
//!                       waits here ───────────────────────▶ enqueued
//! ```
//!
//! A shard's log is replicated in order: a small write after thirty large ones would wait for all of them, and so would each follower's
//! disk. While a large write waits here, it delays no other write, and if its deadline passes it was certainly not executed.
//!
//! Puts also wait here while a node [evicts](crate::worker::maintenance::eviction) keys to make room for them, while the log's next segment is late, and while
//! their [quota](crate::worker::quotas) is about to have room. Commands on other keys pass these.
//!
//! Operations on one key keep their order: those on the key of a waiting write wait for it. If that write is refused, so are the waiting
//! ones on the same key. If a replica refuses an operation of a batch, so are the waiting ones of that batch. A repetition of the batch would
//! otherwise execute the refused operation after them. A full quota spares reads, and the writes of other requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringfort_log::Headroom;
use ringfort_proto::RequestId;
use ringfort_replica::Replica;
use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE, SessionWrite};
use ringfort_request::{
    Batch, Cause, Code, Context, Identity, Operation, Refusal, Request, Stage, Stages, TxnStep,
    Write,
};
use ringfort_types::{GroupId, Key, Monotonic};

use super::command::{ANSWER_TIME, Command};
use super::dispatch::Place;
use super::waiter::Waiter;
use crate::large_window::LargeWindow;
use crate::pending::Kind;
use crate::worker::Worker;
use crate::worker::admission::{Queued, growth_of, refused, unqueued};
use crate::worker::quotas::Verdict;

/// The longest wait for room in a quota.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(1);
/// The writes that wait for one quota may take this fraction of the worker's limits.
const QUOTA_SHARE: usize = 16;

/// A command that waits here.
#[derive(Debug)]
struct Waiting {
    context: Context,
    group: GroupId,
    identity: CommandIdentity,
    atomic: bool,
    operations: Vec<Operation>,
    step: Option<TxnStep>,
    kind: Kind,
    waiter: Waiter,
    bytes: usize,
    since: Monotonic,
    /// The id of the quota that had no room when the command arrived.
    quota: Option<u64>,
}

impl Waiting {
    fn touches(&self, group: GroupId, keys: &BTreeSet<Key>) -> bool {
        self.group == group && self.operations.iter().any(|each| keys.contains(each.key()))
    }
}

/// The large writes of a worker, and the commands that wait for one on the same key.
#[derive(Debug, Default)]
pub(in crate::worker) struct LargeWrites {
    queue: VecDeque<Waiting>,
    /// Number of waiting commands per key.
    keys: BTreeMap<(GroupId, Key), usize>,
    /// Bytes of waiting values.
    bytes: usize,
    /// The commands that wait for each quota.
    by_quota: BTreeMap<u64, Queued>,
    /// Groups that may still have a large write under way.
    groups: BTreeSet<GroupId>,
    window: LargeWindow,
}

impl LargeWrites {
    pub(in crate::worker) fn len(&self) -> usize {
        self.queue.len()
    }

    fn push(&mut self, waiting: Waiting) {
        self.bytes += waiting.bytes;
        if let Some(id) = waiting.quota {
            self.by_quota.entry(id).or_default().add(waiting.bytes);
        }
        for operation in &waiting.operations {
            *self.keys.entry((waiting.group, operation.key().clone())).or_default() += 1;
        }
        self.queue.push_back(waiting);
    }

    fn remove(&mut self, position: usize) -> Option<Waiting> {
        let waiting = self.queue.remove(position)?;
        self.bytes -= waiting.bytes;
        if let Some((id, mut queued)) = waiting.quota.and_then(|id| self.by_quota.remove_entry(&id))
            && queued.requests > 1
        {
            queued.remove(waiting.bytes);
            self.by_quota.insert(id, queued);
        }
        for operation in &waiting.operations {
            let key = (waiting.group, operation.key().clone());
            if let Some(count) = self.keys.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.keys.remove(&key);
                }
            }
        }
        Some(waiting)
    }

    /// Removes and returns the commands that match, in order.
    fn take(&mut self, goes: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        let mut taken = Vec::new();
        let mut position = 0;
        while position < self.queue.len() {
            if goes(&self.queue[position]) {
                taken.extend(self.remove(position));
            } else {
                position += 1;
            }
        }
        taken
    }
}

impl Worker {
    /// Whether a command has to wait before it enters its shard's log.
    pub(in crate::worker) fn has_to_wait(&mut self, now: Monotonic, command: &Command<'_>) -> bool {
        let touched = |operation: &Operation| {
            let key = (command.group, operation.key().clone());
            self.large.keys.contains_key(&key)
        };
        if !self.large.keys.is_empty() && command.operations.iter().any(touched) {
            return true;
        }
        let growth = growth_of(&self.replicas, command.group, command.operations, command.step);
        if self.lacks_room(now, command.group, growth) {
            return true;
        }
        let is_large = value_bytes(command.operations) > self.config.limits.bulk_write_bytes;
        if !is_large || command.kind == Kind::Read {
            return false;
        }
        let waits = !self.large.queue.is_empty() || !self.has_capacity(now);
        if !waits {
            self.large.groups.insert(command.group);
        }
        waits
    }

    /// Whether a put has to wait for room that is about to be made.
    fn lacks_room(&mut self, now: Monotonic, group: GroupId, growth: u64) -> bool {
        self.gate(now, group).awaits_eviction(growth) || self.disk.awaits_segment(group, growth)
    }

    /// Whether another large write may enter the log.
    fn has_capacity(&mut self, now: Monotonic) -> bool {
        let (replicas, bytes_min) = (&self.replicas, self.config.limits.bulk_write_bytes);
        // A write that waits for a lock may wait for a large decision.
        let moving = |replica: &Replica| replica.load().bytes - replica.blocked_bytes();
        let load = |group: &GroupId| replicas.get(*group).map_or(0, |open| moving(&open.replica));
        self.large.groups.retain(|group| load(group) > bytes_min);
        let under_way: usize = self.large.groups.iter().map(load).sum();
        // A quorum needs the nearest other zone.
        let nearest = self.forwarder.distances.values().min().filter(|time| **time < Duration::MAX);
        let extra = self.large.window.extra(now, under_way, nearest.copied().unwrap_or_default());
        under_way < self.config.limits.large_under_way_bytes.saturating_add(extra)
    }

    /// Makes a command wait.
    ///
    /// # Errors
    /// Too many bytes wait already.
    pub(in crate::worker) fn wait_as_large(
        &mut self,
        now: Monotonic,
        command: &Command<'_>,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        let bytes = value_bytes(command.operations);
        let all =
            Queued { requests: 0, bytes: self.replicas.load().bytes + self.large.bytes + bytes };
        self.gate(now, command.group).admit_arrival(command.kind, all)?;
        let verdict =
            self.quotas.judge(now, &self.replicas, command.group, command.operations, command.step);
        let quota = if let Some(Verdict::Wait(id)) = verdict { Some(id) } else { None };
        if let Some(id) = quota
            && self
                .large
                .by_quota
                .get(&id)
                .is_some_and(|it| it.exceeds_share(QUOTA_SHARE, &self.config))
        {
            return Err(self.quotas.ledger.give_up(id));
        }
        self.stats.writes_put_off += 1;
        self.large.push(Waiting {
            context: command.context.clone(),
            group: command.group,
            identity: command.identity.clone(),
            atomic: command.atomic,
            operations: command.operations.to_vec(),
            step: command.step.cloned(),
            kind: command.kind,
            waiter: waiter(),
            bytes,
            since: now,
            quota,
        });
        Ok(())
    }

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
            if is_behind || awaits_quota || self.lacks_room(now, group, growth) {
                let operations = self.large.queue[position].operations.iter();
                held.entry(group).or_default().extend(operations.map(|each| each.key().clone()));
                position += 1;
            } else if !self.has_capacity(now) {
                break;
            } else if let Some(next) = self.large.remove(position) {
                // Its refusal removes only commands that share a key with it, and none of those is before `position`.
                self.enqueue_waiting(now, next);
            }
        }
    }

    /// Forwards waiting commands whose shards got a leader on another node.
    fn redirect_large(&mut self, now: Monotonic) {
        let groups: BTreeSet<GroupId> = self.large.queue.iter().map(|each| each.group).collect();
        let is_elsewhere = |group: &GroupId| {
            group.shard().is_some_and(|shard| self.place_of(shard) == Place::Elsewhere)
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
        let identity = match identity {
            CommandIdentity::None => Identity::None,
            CommandIdentity::Key { key, .. } => Identity::IdempotencyKey(key),
            CommandIdentity::Session(SessionWrite { session, sequence, lowest_open, .. }) => {
                Identity::Session { session, sequence, lowest_open }
            }
        };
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
        self.refuse_waiting(behind, &refusal.with_detail(detail));
    }

    /// Refuses the waiting operations of a batch, because a replica has refused another one after it was enqueued.
    pub(in crate::worker) fn refuse_rest_of_batch(&mut self, batch: u64, code: Code) {
        let rest = self.large.take(
            |waiting| matches!(waiting.waiter, Waiter::Part { gathering, .. } if gathering == batch),
        );
        self.refuse_waiting(
            rest,
            &Refusal::new(code, "another operation of the batch was refused"),
        );
    }

    fn refuse_waiting(&mut self, commands: Vec<Waiting>, refusal: &Refusal) {
        for Waiting { waiter, kind, since, .. } in commands {
            let stages = Stages::default().with(Stage::Queue, self.now.since(since));
            self.answers().answer_after(stages, waiter, Err(unqueued(kind, refusal.clone())));
        }
    }

    /// Refuses waiting commands whose deadline has passed.
    pub(in crate::worker) fn expire_large(&mut self, now: Monotonic) {
        let mut late = self.large.take(|waiting| waiting.context.deadline <= now + ANSWER_TIME);
        for waiting in Vec::from_iter(late.extract_if(.., |it| it.quota.is_some())) {
            let refusal = self.quotas.ledger.give_up(waiting.quota.unwrap_or_default());
            self.refuse_waiting(vec![waiting], &refusal);
        }
        let (code, detail) = if self.disk.eviction.has_waiting(now) {
            self.stats.refused += late.len() as u64;
            (
                Code::Overloaded,
                "a node is full, and the eviction of keys has not freed enough space in time; retry the request shortly",
            )
        } else {
            self.stats.timeouts += late.len() as u64;
            let detail = match self.disk.headroom() {
                Headroom::Pending => {
                    "the request's time passed while the disk was preparing the log's next segment"
                }
                _ => "the request's time passed while it waited for other large writes",
            };
            (Code::Timeout, detail)
        };
        self.refuse_waiting(late, &Refusal::new(code, detail));
    }
}

/// Bytes of the values that operations write to the log.
fn value_bytes(operations: &[Operation]) -> usize {
    operations.iter().map(Operation::value_bytes).sum()
}
