//! Decides which writes are admitted although a limit is reached, and owns the [reserves](super::shared_reserve) from which they draw.
//!
//! | what is full | may draw from half of the reserve | from three quarters | from all of it |
//! | --- | --- | --- | --- |
//! | the memory or the disk of a node | small writes that do not grow the data | those that only renew a time to live | conditional renewals of a short value, as for locks |
//! | a shard's memory for idempotency keys | all writes | | transactions, atomic batches and deletes |
//!
//! An overwrite adds no data, but its entry, its remembered answer and its record in the history take space for a while.

use std::collections::BTreeMap;

use ringfort_engine::StorageEngine;
use ringfort_replica::Replica;
use ringfort_replica::command::CommandIdentity;
use ringfort_request::{Condition, Operation, ShardStep, TxnStep};
use ringfort_types::{GroupId, Monotonic};

use super::shared_reserve::{Draw, Reserve};
use crate::worker::requests::command::Command;

/// The reserve for overwrites of all workers of a node. It is half of the smallest reserve of memory, and writes are charged more than
/// twice the memory that they keep.
const OVERWRITES_BYTES: u64 = 16 << 20;
/// The longest value that counts as a lock's: the id of a holder, and the address of a candidate in an election.
const LOCK_VALUE_BYTES_MAX: usize = 256;
/// A shard's reserve for idempotency keys, as a fraction of the limit.
const ANSWERS_SHARE: u64 = 4;

/// The reserves of one worker.
#[derive(Debug, Default)]
pub(in crate::worker) struct Reserves {
    overwrites: Reserve,
    /// Only the shards that use their reserve have an entry.
    answers: BTreeMap<GroupId, Reserve>,
}

impl Reserves {
    /// The draw with which a full node can accept a small overwrite that is charged `growth` bytes, if there is one.
    pub(in crate::worker) fn for_overwrite(
        &self,
        (replica, engine): (&Replica, &dyn StorageEngine),
        command: &Command<'_>,
        growth: u64,
        workers: u16,
    ) -> Option<Draw> {
        let &Command { identity, operations, .. } = command;
        let remembered = match identity {
            CommandIdentity::Key { .. } => {
                replica.estimates().command_memory(engine, identity, operations).remembered
            }
            // The next write of a session frees the answer.
            CommandIdentity::Session(_) | CommandIdentity::None => 0,
        };
        let renewed = match operations {
            [operation] => replica.state().renewed_bytes(engine, operation),
            _ => None,
        };
        let mut draw = Draw::new(operations, growth + remembered + read_elsewhere(command));
        draw.is_short_renewal = renewed.is_some_and(|bytes| bytes <= LOCK_VALUE_BYTES_MAX);
        let quarters = match renewed {
            Some(_) if draw.is_short_renewal && is_by_holder(operations) => 4,
            Some(_) => 3,
            None => 2,
        };
        let size = OVERWRITES_BYTES / u64::from(workers) * quarters / 4;
        self.overwrites.fits(&draw, size, 0).then_some(draw)
    }

    /// The draw with which a shard can remember the answer to a command beyond its limit of `bytes_max`, if there is one.
    pub(in crate::worker) fn for_answer(
        &self,
        (replica, engine): (&Replica, &dyn StorageEngine),
        command: &Command<'_>,
        bytes_max: u64,
    ) -> Option<Draw> {
        let &Command { group, identity, operations, atomic, .. } = command;
        if !matches!(identity, CommandIdentity::Key { .. }) {
            return None;
        }
        let remembered =
            replica.estimates().command_memory(engine, identity, operations).remembered;
        let draw = Draw::new(operations, remembered + read_elsewhere(command));
        let whole = bytes_max / ANSWERS_SHARE;
        let size = if atomic || is_delete(operations) { whole } else { whole / 2 };
        // Earlier leaders may have drawn from the reserve too.
        let used_min = replica.estimates().idempotency_bytes().saturating_sub(bytes_max);
        let unused = Reserve::default();
        self.answers.get(&group).unwrap_or(&unused).fits(&draw, size, used_min).then_some(draw)
    }

    /// Records the draws of an admitted command.
    pub(in crate::worker) fn take(
        &mut self,
        now: Monotonic,
        group: GroupId,
        overwrite: Option<Draw>,
        answer: Option<Draw>,
    ) {
        if let Some(draw) = overwrite {
            self.overwrites.take(now, draw);
        }
        if let Some(draw) = answer {
            self.answers.entry(group).or_default().take(now, draw);
        }
    }

    /// Advances the time. While the log gets no new segments, the reserve for overwrites is not refilled: deletes need the rest of the log.
    ///
    /// Another node announces such a log only as a full disk. A full disk usually has a working log, and must not end any lock. So while
    /// another node's disk is full, only the draws of short renewals return.
    pub(super) fn handle_tick(&mut self, now: Monotonic, is_log_short: bool, is_peer_full: bool) {
        if !is_log_short {
            self.overwrites.handle_tick(now, is_peer_full);
        }
        self.answers.retain(|_, reserve| {
            reserve.handle_tick(now, false);
            !reserve.is_unused()
        });
    }
}

/// The bytes that other shards have read for the remembered answer of a transaction.
fn read_elsewhere(command: &Command<'_>) -> u64 {
    let step = command.step.filter(|_| *command.identity != CommandIdentity::None);
    step.map_or(0, TxnStep::read_elsewhere) as u64
}

/// Whether a write has the condition that its writer still holds the key.
fn is_by_holder(operations: &[Operation]) -> bool {
    matches!(
        operations,
        [Operation::Put { condition, .. } | Operation::Expire { condition, .. }]
            if matches!(condition, Condition::VersionIn(_) | Condition::ValueIs(_))
    )
}

fn is_delete(operations: &[Operation]) -> bool {
    matches!(
        operations,
        [Operation::Delete { .. } | Operation::OnShard { step: ShardStep::DeleteListed(_), .. }]
    )
}
