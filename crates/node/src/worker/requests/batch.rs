//! Batches: divides the operations of a batch between this node and others, and executes those on its own shards in order. It owns no
//! state.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_replica::LargestPuts;
use ringfort_replica::command::CommandIdentity;
use ringfort_request::{
    Batch, Code, Context, Identity, Operation, Refusal, Request, RequestResult,
};
use ringfort_types::{GroupId, Monotonic, ShardId};

use super::command::Command;
use super::routing::{Place, Routing, routing};
use super::waiter::Waiter;
use crate::pending::Kind;
use crate::worker::{Replicas, Worker, WorkerConfig};

/// Limits the bytes of values in the answer to one batch. The sizes are those at the start of the batch, and include large values under
/// way.
struct AnswerLimit<'a> {
    left: usize,
    puts: LargestPuts<'a>,
}

impl<'a> AnswerLimit<'a> {
    fn new(left: usize) -> Self {
        Self { left, puts: LargestPuts::default() }
    }

    /// Counts the value that one operation reads.
    fn take(
        &mut self,
        config: &WorkerConfig,
        replicas: &Replicas,
        operation: &'a Operation,
    ) -> Result<(), Refusal> {
        // A key that is absent or cannot be read now counts as empty.
        let bytes = self.puts.read_bytes(operation, |key| {
            let replica = replicas.replica(GroupId::of_shard(config.shard_of(key)));
            replica
                .map_or(0, |replica| replica.estimates().value_bytes(replicas.engine.as_ref(), key))
        });
        let Some(left) = self.left.checked_sub(bytes) else {
            let detail = "the values that the batch reads exceed limits.max_request_bytes";
            return Err(Refusal::new(Code::TooLarge, detail));
        };
        self.left = left;
        Ok(())
    }
}

/// Refuses atomic operations that would read too much.
pub(in crate::worker) fn check_answer_size(
    config: &WorkerConfig,
    replicas: &Replicas,
    operations: &[Operation],
    read_elsewhere: usize,
) -> Result<(), Refusal> {
    let mut limit = AnswerLimit::new(config.answer_bytes_max.saturating_sub(read_elsewhere));
    for (position, operation) in operations.iter().enumerate() {
        limit.take(config, replicas, operation).map_err(|refusal| Refusal {
            failed_op: Some(position),
            ..Refusal::not_applied(refusal.code, refusal.detail)
        })?;
    }
    Ok(())
}

/// A batch's operations on one shard, with the place of each among the results and whether it is a write.
type Share = (Vec<(u16, Operation)>, Vec<(usize, bool)>);

impl Worker {
    /// Executes the operations of a batch that belong to this worker's shards, on this node or on others. Each comes with its position in
    /// the batch.
    pub(in crate::worker) fn execute_batch(
        &mut self,
        now: Monotonic,
        context: &Context,
        identity: &Identity,
        operations: Vec<(u16, Operation)>,
        waiter: Waiter,
    ) {
        let gathering = self.requests.gatherings.begin_batch(waiter, operations.len());
        // All operations on one shard are sent together, so that operations on one key keep their order.
        let mut elsewhere: BTreeMap<ShardId, Share> = BTreeMap::new();
        let (mut here, mut positions) = (Vec::new(), Vec::new());
        for (position, operation) in operations.into_iter().enumerate() {
            let shard = self.config.shard_of(operation.1.key());
            match routing!(self).place_of(shard) {
                Place::Elsewhere => {
                    let (operations, parts) = elsewhere.entry(shard).or_default();
                    parts.push((position, operation.1.is_write()));
                    operations.push(operation);
                }
                Place::Here => {
                    here.push(operation);
                    positions.push(position);
                }
            }
        }
        for (shard, (operations, parts)) in elsewhere {
            let request = Request::Operations { identity: identity.clone(), operations };
            self.forward(now, context, shard, request, Waiter::Operations { gathering, parts });
        }
        if !here.is_empty() {
            self.batch_here(now, context, identity, &here, gathering, positions);
        }
    }

    /// Executes an atomic batch. This node leads its shard.
    pub(in crate::worker) fn atomic_here(
        &mut self,
        now: Monotonic,
        context: &Context,
        shard: ShardId,
        batch: &Batch,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        check_answer_size(&self.config, &self.replicas, &batch.operations, 0)?;
        let identity = CommandIdentity::of(&batch.identity, context.principal.as_str(), 0);
        let write = Command::write(context, GroupId::of_shard(shard), &identity, &batch.operations);
        self.enqueue(now, &Command { atomic: true, ..write }, waiter)
    }

    /// Executes operations of a batch. This node leads their shards. `places` are the places of their results in the gathered answer.
    pub(in crate::worker) fn batch_here(
        &mut self,
        now: Monotonic,
        context: &Context,
        identity: &Identity,
        operations: &[(u16, Operation)],
        gathering: u64,
        places: impl IntoIterator<Item = usize>,
    ) {
        let mut places = places.into_iter();
        let mut limit = AnswerLimit::new(self.config.answer_bytes_max);
        let (mut written, last_writes) = (BTreeSet::new(), last_writes(&self.config, operations));
        let mut refused = BTreeMap::new();
        for (index, (position, operation)) in operations.iter().enumerate() {
            let shard = self.config.shard_of(operation.key());
            let write_follows = || last_writes.get(&shard).is_some_and(|last| *last > index);
            let place = places.next().unwrap_or_default();
            let waiter = || Waiter::Part { gathering, position: place };
            let answer = match limit.take(&self.config, &self.replicas, operation) {
                Err(refusal) if operation.is_write() => {
                    Some(Err(Refusal::not_applied(refusal.code, refusal.detail)))
                }
                Err(refusal) => Some(Err(refusal)),
                // Otherwise this write would be remembered under its idempotency key. When the client repeats the batch, the refused write
                // would be executed after it.
                Ok(()) if operation.is_write() && refused.contains_key(operation.key()) => {
                    Some(Err(refused_after(&refused[operation.key()])))
                }
                Ok(()) if operation.is_write() => {
                    written.insert(shard);
                    let identity =
                        CommandIdentity::of(identity, context.principal.as_str(), *position);
                    self.enqueue_one(now, context, &identity, operation, Kind::Write, waiter)
                }
                // A get that follows a write to its shard goes through the log, so that it sees the write. So does one that precedes a
                // write and cannot be answered at once, so that it does not see it.
                Ok(())
                    if written.contains(&shard)
                        || (write_follows() && !self.can_read_now(now, shard)) =>
                {
                    self.enqueue_one(
                        now,
                        context,
                        &CommandIdentity::None,
                        operation,
                        Kind::Read,
                        waiter,
                    )
                }
                Ok(()) => self.get_here(now, context, shard, operation.key(), waiter),
            };
            if let Some(Err(refusal)) = &answer
                && operation.is_write()
            {
                refused.insert(operation.key(), refusal.clone());
            }
            if let Some(result) = answer {
                self.answers().answer(waiter(), result);
            }
        }
    }

    fn enqueue_one(
        &mut self,
        now: Monotonic,
        context: &Context,
        identity: &CommandIdentity,
        operation: &Operation,
        kind: Kind,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let group = GroupId::of_shard(self.config.shard_of(operation.key()));
        let operations = std::slice::from_ref(operation);
        let command =
            Command { context, group, identity, atomic: false, operations, kind, step: None };
        self.enqueue(now, &command, waiter).err().map(Err)
    }
}

/// The index of the last write to each shard.
fn last_writes(config: &WorkerConfig, operations: &[(u16, Operation)]) -> BTreeMap<ShardId, usize> {
    let writes = operations.iter().enumerate().filter(|(_, (_, operation))| operation.is_write());
    writes.map(|(index, (_, operation))| (config.shard_of(operation.key()), index)).collect()
}

/// The refusal of a write that follows a refused write of the same key. A mirror's refusal is kept unchanged, because its text names the
/// primary.
fn refused_after(earlier: &Refusal) -> Refusal {
    match earlier.code {
        Code::NotPrimary => earlier.clone(),
        code => {
            Refusal::not_applied(code, "an earlier operation of the batch on this key was refused")
        }
    }
}
