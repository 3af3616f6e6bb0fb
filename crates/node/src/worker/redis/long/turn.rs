//! The work of one shard's long programs in one turn of the worker.

use std::collections::BTreeSet;

use ringfort_engine::StorageEngine;
use ringfort_replica::command::{ProgramAction, ProgramStep, Round};
use ringfort_replica::{MachineError, ProgramPhase, ProgramRecord, Replica};
use ringfort_types::{GroupId, Monotonic};

use super::program::{Parts, Phase, STEPS_MAX};
use super::{FLUSH_STEPS_MAX, LongPrograms};
use crate::guard::NodeGuard;
use crate::worker::redis::event::Event;
use crate::worker::redis::queue::Pause;
use crate::worker::redis::turn::Turn;

/// The memory that the steps of a flush need while they are under way.
const FLUSH_BYTES: u64 = (FLUSH_STEPS_MAX as u64) << 20;

/// Lets one program work, and proposes the steps that are due. Returns whether the replica has to be polled.
pub(in crate::worker::redis) fn poll(turn: &mut Turn<'_>) -> bool {
    let (group, now) = (turn.group, turn.now);
    retire(turn);
    let may_propose = turn.rounds.long.groups.get(&group).is_some_and(|it| !it.is_refused)
        && turn
            .replicas
            .get(group)
            .is_ok_and(|it| it.replica.serves() && it.replica.raft().has_applied_to_current_term());
    if may_propose {
        work(turn);
    }
    let long = &mut turn.rounds.long;
    let inherits = turn.config.guards.has(NodeGuard::LongProgramsAreInherited);
    let flush_keys = turn.rounds.leader.limits.flush_keys();
    let needs_poll = turn.replicas.update(group, |open, engine| {
        let locks =
            long.of_group(group).any(|it| matches!(it.phase, Phase::Locking) && it.step.is_some());
        if may_propose
            && locks
            && let Err(error) = open.replica.expire_before_lock(engine, now)
        {
            turn.events.push(Event::Failed(error));
            return false;
        }
        let locking = long.of_group(group).filter(|it| matches!(it.phase, Phase::Locking));
        let has_released =
            open.replica.claim_databases(locking.map(|it| it.request.database).collect());
        if !may_propose {
            return has_released;
        }
        // Deleted keys stay in memory until the store is flushed. On a full disk, they have to be deleted all the same.
        let awaits_flush = engine.awaits_flush(group) && turn.disk.fits(engine, group);
        // They also enter the history, which is trimmed while the node lacks room for as much again.
        let awaits_trim = turn.disk.memory.holds_data()
            && open.replica.state().history_bytes() > turn.disk.memory.own().max(FLUSH_BYTES);
        let waits = (awaits_flush || awaits_trim) && !turn.disk.is_exhausted();
        if open.replica.state().programs().values().any(|it| it.unflushed.is_some()) {
            turn.disk.memory.note_need(FLUSH_BYTES);
        }
        let flush_keys = (!waits).then_some(flush_keys);
        let proposed =
            propose(long, now, (group, &mut open.replica, engine), (inherits, flush_keys));
        proposed.map_err(|error| turn.events.push(Event::Failed(error))).unwrap_or(false)
            || has_released
    });
    needs_poll.unwrap_or(false)
}

/// Removes the programs that are over, and wakes what has waited for them.
fn retire(turn: &mut Turn<'_>) {
    let (group, rounds) = (turn.group, &mut *turn.rounds);
    let replica = turn.replicas.get(group).ok().map(|open| &open.replica).filter(|it| it.leads());
    let over =
        rounds.long.of_group(group).filter(|it| replica.is_none_or(|replica| it.is_over(replica)));
    for database in Vec::from_iter(over.map(|it| it.request.database)) {
        rounds.long.interrupt(database, Phase::Ending);
        rounds.long.programs.remove(&database);
        rounds.queues.entry(group).or_default().resume(|pause| pause == Pause::Program);
    }
    let long = &mut rounds.long;
    let locked = BTreeSet::from_iter(
        replica.iter().flat_map(|it| it.state().locked_databases().keys().copied()),
    );
    let shard = long.groups.entry(group).or_default();
    shard.locked.difference(&locked).for_each(|database| rounds.waits.handle_unlocked(*database));
    shard.locked = locked;
    long.replies.retain_stored(group, |id| {
        replica.is_some_and(|it| it.state().programs().contains_key(&id))
    });
    let records = replica.iter().flat_map(|it| it.state().programs().values());
    let stored = records.filter(|it| it.reply_pieces > 0 && !it.holds_lock());
    let size =
        |it: &ProgramRecord| (it.owner.database, usize::try_from(it.bytes).unwrap_or(usize::MAX));
    long.replies.set_stored_sizes(group, stored.map(size));
    if replica.is_none_or(|it| it.state().programs().is_empty())
        && long.of_group(group).next().is_none()
    {
        long.groups.remove(&group);
    }
}

/// Lets the first program work that can, unless a program has already worked in this turn of the worker.
fn work(turn: &mut Turn<'_>) {
    let Ok((open, engine)) = turn.replicas.with_engine(turn.group) else { return };
    let long = &mut turn.rounds.long;
    let (free_bytes, reply_bytes_max) = (long.free_for_programs(), long.reply_bytes_max());
    let mut parts = Parts {
        now: turn.now,
        unix_ms: turn.unix_ms,
        config: turn.config,
        replica: &open.replica,
        engine,
        leader: &mut turn.rounds.leader,
        disk: turn.disk,
        ledger: turn.ledger,
        exemptions: &mut turn.rounds.exemptions,
        replies: &mut long.replies,
        stats: turn.stats,
        events: &mut turn.events,
        free_bytes,
        reply_bytes_max,
    };
    let shard = long.groups.entry(turn.group).or_default();
    let mut own = Vec::from_iter(
        long.programs.values_mut().filter(|it| it.group == turn.group && it.step.is_none()),
    );
    own.sort_by_key(|program| program.request.database <= shard.last_served);
    for program in own {
        if !long.has_worked && program.poll(&mut parts) {
            (long.has_worked, long.is_due) = (true, true);
            (long.last_served, shard.last_served) = (Some(turn.group), program.request.database);
        }
    }
}

/// Proposes the steps of this leader's programs, and the steps that need no program in memory. Returns whether there were any.
/// Without `flush_keys`, flushes wait.
fn propose(
    long: &mut LongPrograms,
    now: Monotonic,
    (group, replica, engine): (GroupId, &mut Replica, &mut dyn StorageEngine),
    (inherits, flush_keys): (bool, Option<usize>),
) -> Result<bool, MachineError> {
    let (mut has_proposed, mut is_refused) = (false, false);
    let mut propose = |replica: &mut Replica, step: &ProgramStep| {
        has_proposed = true;
        is_refused = is_refused || !replica.upkeep().propose_step(now, step);
        !is_refused
    };
    for program in long.programs.values_mut().filter(|it| it.group == group) {
        program.step.take_if(|step| propose(replica, step));
    }
    for (id, record) in replica.state().programs().clone() {
        let own = long.programs.get(&record.owner.database);
        let is_own = own.is_some_and(|it| it.id == id && !matches!(it.phase, Phase::Waiting(_)));
        let is_needless = match record.phase() {
            ProgramPhase::Running | ProgramPhase::Committed if !is_own && !inherits => continue,
            ProgramPhase::Running => !is_own,
            ProgramPhase::Replying => long.replies.is_over(now, group, id),
            ProgramPhase::Committed | ProgramPhase::Dropped => false,
        };
        let action = match replica.steps_under_way(id) {
            0 if is_needless => ProgramAction::Drop(Round::default().to_bytes()),
            steps if steps < FLUSH_STEPS_MAX && record.unflushed.is_some() => {
                let Some(keys) = flush_keys else { continue };
                let Some(step) = replica.upkeep().next_flush_step(engine, id, keys)? else {
                    continue;
                };
                step
            }
            steps if steps < STEPS_MAX.min(record.steps_left() as usize) => {
                ProgramAction::Advance(())
            }
            _ => continue,
        };
        long.is_due |= propose(replica, &ProgramStep { id, action: Some(action) });
    }
    long.groups.entry(group).or_default().is_refused = is_refused;
    Ok(has_proposed)
}
