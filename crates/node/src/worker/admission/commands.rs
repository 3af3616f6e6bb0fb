//! Admits the commands of keys, batches and transactions. It owns no state.

use ringfort_replica::Replica;
use ringfort_replica::command::CommandIdentity;
use ringfort_request::{
    Cause, Code, ConsumeStep, MARKS_STREAM, MirrorShard, Operation, Refusal, ShardStep, Step,
    TxnStep,
};
use ringfort_types::{GroupId, Monotonic};

use super::disk::Full;
use super::disk_budget::growth;
use super::gate::Gate;
use super::judge::{Demand, Limit, judge};
use super::refusals::{refused, unqueued};
use super::shard::{Queued, Shard};
use super::shared_reserve::Draw;
use crate::guard::NodeGuard;
use crate::pending::Kind;
use crate::worker::Replicas;
use crate::worker::quotas::Verdict;
use crate::worker::requests::command::Command;

/// A put of at most this fraction of the limit on unapplied bytes is refused only at twice that limit. Otherwise, a burst of larger puts
/// would stop the small puts of other clients.
const SMALL_PUT_SHARE: usize = 4096;

/// When a command may enter its replica's queue.
pub(in crate::worker) enum Admitted {
    /// `is_charged`: the caller has to charge the command to its quotas.
    Now { is_charged: bool },
    /// A quota may soon have room.
    Later,
}

impl Gate<'_> {
    /// Decides about a command, and counts the room that it takes.
    ///
    /// # Errors
    /// The command was refused, and will not be executed.
    #[inline]
    pub(in crate::worker) fn admit(
        &mut self,
        command: &Command<'_>,
        may_wait: bool,
    ) -> Result<Admitted, Refusal> {
        let Self { now, group, replicas, .. } = *self;
        let &Command { context, identity, operations, step, kind, .. } = command;
        let engine = replicas.engine.as_ref();
        let shard = Shard::of(self.config, self.disk, replicas, group);
        let (mut unapplied, bytes_max) =
            (Queued { requests: 0, bytes: replicas.load().bytes }, self.config.unapplied_bytes_max);
        if unapplied.bytes > bytes_max
            && (1..=(bytes_max / SMALL_PUT_SHARE) as u64)
                .contains(&growth_of(replicas, group, operations, step))
        {
            unapplied.bytes /= 2;
        }
        let start = Demand::Start {
            time_left: Some(context.deadline.since(now)),
            unapplied: command.is_limited().then_some(unapplied),
            // A backup may wait for the end of a transaction's locks.
            needs_files: kind == Kind::Write && !step.is_some_and(TxnStep::is_release),
        };
        if let Some(limit) = judge(&shard, start) {
            return Err(self.refuse(kind, limit));
        }
        let replica = &replicas.get(group).map_err(|refusal| unqueued(kind, refusal))?.replica;
        // A repeated write gets its first answer even if a limit is reached, because it adds nothing.
        let is_repeated = || replica.estimates().remembers(engine, identity, operations);
        if let Some(refusal) = closed_to(replica, now, operations).filter(|_| !is_repeated()) {
            return Err(unqueued(kind, refusal));
        }
        let quota = self.quotas.judge(now, replicas, group, operations, step);
        let is_charged = matches!(quota, Some(Verdict::Admit));
        let quota = quota.filter(|_| !is_charged && !is_repeated()).unwrap_or(Verdict::Admit);
        let growth = growth_of(replicas, group, operations, step);
        let needs_memory = self.config.guards.has(NodeGuard::PutsNeedMemory);
        let bytes = (growth > 0).then_some(growth);
        let limit = match judge(&shard, Demand::Growth { quota, bytes }) {
            Some(Limit::BusyQuota(_)) if may_wait => return Ok(Admitted::Later),
            Some(Limit::BusyQuota(id)) => return Err(self.quotas.ledger.give_up(id)),
            Some(Limit::Quota(refusal)) => {
                self.quotas.ledger.count_refusal();
                return Err(refusal);
            }
            Some(Limit::Full(Full::Memory(_), _)) if !needs_memory => None,
            limit => limit,
        };
        let elsewhere =
            step.filter(|_| *identity != CommandIdentity::None).map_or(0, TxnStep::read_elsewhere);
        let retry_max = self.config.retry_bytes_max;
        let retry_full =
            !replica.estimates().can_remember(engine, identity, operations, elsewhere, retry_max);
        let (mut overwrite, mut answer) = (None, None);
        if (limit.is_some() || retry_full) && !is_repeated() {
            overwrite = limit.map(|limit| self.exempt(command, replica, limit)).transpose()?;
            if retry_full {
                let draw = self.disk.reserves.for_answer((replica, engine), command, retry_max);
                answer = Some(draw.ok_or_else(|| cannot_remember(kind, identity))?);
            }
        }
        if !replica.leads() {
            return Err(unqueued(kind, Refusal::of(Cause::NoLeader)));
        }
        self.disk.reserves.take(now, group, overwrite, answer);
        self.disk.admit(growth);
        Ok(Admitted::Now { is_charged })
    }

    /// The draw with which a small overwrite passes a full node.
    ///
    /// # Errors
    /// The limit holds for this command.
    #[cold]
    fn exempt(
        &mut self,
        command: &Command<'_>,
        replica: &Replica,
        limit: Limit,
    ) -> Result<Draw, Refusal> {
        let &Command { operations, kind, .. } = command;
        let (engine, workers) = (self.replicas.engine.as_ref(), self.config.workers);
        if let Limit::Full(_, growth) = limit
            && self.shard().can_overwrite(growth)
            && replica.state().is_small_overwrite(engine, operations)
        {
            let draw =
                self.disk.reserves.for_overwrite((replica, engine), command, growth, workers);
            return draw.ok_or_else(|| {
                let mut refusal = self.refuse(kind, limit);
                *refusal.detail.to_mut() += "; this write does not grow the data, but its share of the reserve for small overwrites is used up";
                refusal
            });
        }
        Err(self.refuse(kind, limit))
    }
}

/// Bytes that a command's writes add to a store.
pub(in crate::worker) fn growth_of(
    replicas: &Replicas,
    group: GroupId,
    operations: &[Operation],
    step: Option<&TxnStep>,
) -> u64 {
    let (engine, replica) = (replicas.engine.as_ref(), replicas.replica(group));
    // A prepared value is stored twice: in its lock, and when that ends.
    let copies = 1 + u64::from(matches!(step, Some(TxnStep::Prepare { .. })));
    let of = |operation: &Operation| {
        let is_recorded = replica.is_some_and(|replica| replica.state().is_recorded(operation));
        let value = match operation {
            // A watch can begin on a full node.
            Operation::Append { key, .. } if key.as_bytes() == MARKS_STREAM => return 0,
            Operation::Put { value, .. }
            | Operation::PutKeepingTtl { value, .. }
            | Operation::Publish { value, .. }
            | Operation::Append { value, .. } => value.len(),
            Operation::Increment { .. } => Step::TEXT_BYTES_MAX,
            Operation::OnShard { step: ShardStep::Restore(step), .. } => {
                let stored: u64 = step.stored_bytes().map(|bytes| growth(bytes as u64)).sum();
                return (1 + u64::from(is_recorded)) * stored;
            }
            Operation::OnShard { step: ShardStep::Mirror(step), .. } => {
                let stored: u64 = step.stored_bytes().map(|bytes| growth(bytes as u64)).sum();
                return (1 + u64::from(is_recorded)) * stored;
            }
            // An engine on disk stores the value again, with its new deadline. So do the history and a lock.
            Operation::Expire { key, .. } if engine.blocks() || is_recorded || copies > 1 => {
                replica.map_or(0, |replica| replica.estimates().value_bytes(engine, key))
            }
            Operation::Expire { .. } => 0,
            Operation::Consume { consume, .. } if consume.error_bytes() > 0 => {
                consume.error_bytes()
            }
            Operation::Consume { consume, .. } if consume.step == Some(ConsumeStep::Create(())) => {
                0
            }
            Operation::Get { .. }
            | Operation::Check { .. }
            | Operation::Delete { .. }
            | Operation::Consume { .. }
            | Operation::OnShard { step: ShardStep::DeleteListed(_), .. } => {
                return 0;
            }
        };
        (copies + u64::from(is_recorded))
            * growth((operation.key().as_bytes().len() + value) as u64)
    };
    operations.iter().map(of).sum()
}

/// Why the state of a shard refuses operations, if that is known before they enter its log.
#[inline]
fn closed_to(replica: &Replica, now: Monotonic, operations: &[Operation]) -> Option<Refusal> {
    if matches!(operations, [] | [Operation::OnShard { step: ShardStep::Mirror(_), .. }]) {
        return None;
    }
    // A client takes this refusal as proof that no earlier attempt was executed. A former leader cannot know that.
    let not_primary = replica.state().not_primary().filter(|_| replica.raft().can_read_now(now));
    not_primary
        .map(MirrorShard::refusal)
        .or_else(|| replica.state().is_restoring(operations).then(|| Refusal::of(Cause::Restoring)))
}

/// The refusal of a command for whose answer its shard has no memory.
fn cannot_remember(kind: Kind, identity: &CommandIdentity) -> Refusal {
    let detail = match identity {
        CommandIdentity::Session(_) => "the memory for sessions is full (limits.idempotency_bytes)",
        _ => "the memory for idempotency keys is full (limits.idempotency_bytes)",
    };
    refused(kind, Code::Overloaded, detail)
}
