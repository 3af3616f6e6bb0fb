//! Keeps the work on the meter equal to the work of the program, which the database counts.

use super::advance;
use super::state::{CAUSE, METER, Start};
use crate::db::Db;
use crate::error::Result;

/// The least and the most memory that a script gets in a round.
const MEMORY_BYTES_MIN: usize = 4 << 20;
const MEMORY_BYTES_MAX: usize = 64 << 20;

/// Adds the work of `run` to the program. If the script was stopped, the cause replaces the result.
pub(in crate::script) fn measure<T>(
    db: &mut Db<'_>,
    run: impl FnOnce(&mut Db<'_>) -> Result<T>,
) -> Result<T> {
    let (host, work) = (db.leader.script_host, db.work());
    // The other half is for strings and replies outside the interpreter.
    let free = usize::try_from(db.leader.free_bytes / 2).unwrap_or(usize::MAX);
    let limit = if db.is_long() { db.program_bytes_max() } else { MEMORY_BYTES_MAX };
    METER.with(|meter| {
        meter.work.set(work);
        meter.work_max.set(db.mode.work_max(&db.leader.limits));
        meter.memory_bytes.set((free.max(MEMORY_BYTES_MIN).min(limit), db.leader.limits.bytes));
        meter.reserve.set(0);
        meter.untimed_steps.set(0);
        meter.start.set(host.map(|host| Start { host, time: (host.clock)(), work }));
        meter.is_stopped.set(false);
    });
    let result = run(db);
    advance(0, 0);
    let settled = with_db(db, |_| Ok(()));
    CAUSE.take().map_or(settled.and(result), Err)
}

/// Runs a command, which counts its work in the database.
pub(in crate::script) fn with_db<T>(
    db: &mut Db<'_>,
    run: impl FnOnce(&mut Db<'_>) -> Result<T>,
) -> Result<T> {
    db.spend(METER.with(|meter| meter.work.get()).saturating_sub(db.work()))?;
    let result = run(db);
    METER.with(|meter| {
        meter.work.set(db.work());
        meter.untimed_steps.set(0);
    });
    result
}
