//! Counts the work of the script that runs on this thread, and remembers why that script has to stop.
//!
//! The state belongs to the thread, because Luau's hooks have no argument for it. [`measure`] resets the state, and a long program
//! saves it while the program pauses.

use std::cell::Cell;
use std::time::Duration;

use crate::db::{Db, WORK_MAX};
use crate::error::{Error, Result};
use crate::{ScriptHost, long};

/// The most time that one instruction takes for each byte of the largest string or table, in nanoseconds.
const BYTE_WORK_MAX: u64 = 4;
/// A step on strings and tables that are too small to be counted takes at most this long, in nanoseconds.
const SMALL_STEP_WORK: u64 = BYTE_WORK_MAX * (64 << 10);
/// Reading the clock takes longer than an instruction, so up to this many steps go without it.
const UNTIMED_STEPS_MAX: u64 = 15;
/// In a long program, the steps without the clock may take this long together, in nanoseconds.
const UNTIMED_WORK_MAX: u64 = 10_000_000;
/// The least and the most memory that a script gets in a round.
const MEMORY_BYTES_MIN: usize = 4 << 20;
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// One step of a long program may allocate this much, because filling more memory would take too long without a pause.
const STEP_BYTES_MAX: usize = 72 << 20;
/// That limit follows the interpreter's memory in steps of this size.
const USED_BYTES_STEP: usize = 1 << 20;

#[derive(Clone, Copy)]
struct Start {
    host: ScriptHost,
    time: Duration,
    work: u64,
}

#[derive(Default)]
struct Meter {
    /// The work of the whole program, in nanoseconds.
    work: Cell<u64>,
    /// The work at which the script leaves its round.
    work_max: Cell<u64>,
    /// The memory that the script may use, and the limit of long programs.
    memory_bytes: Cell<(usize, usize)>,
    /// The interpreter's memory when its limit was last set in a long program.
    used_bytes: Cell<usize>,
    /// The time that is set aside for the next instruction, which cannot be interrupted.
    reserve: Cell<u64>,
    /// How many further steps fit into the remaining time, even if each takes as long as a step can.
    untimed_steps: Cell<u64>,
    start: Cell<Option<Start>>,
    is_stopped: Cell<bool>,
}

thread_local! {
    static METER: Meter = const {
        Meter {
            work: Cell::new(0),
            work_max: Cell::new(WORK_MAX),
            memory_bytes: Cell::new((0, 0)),
            used_bytes: Cell::new(0),
            reserve: Cell::new(0),
            untimed_steps: Cell::new(0),
            start: Cell::new(None),
            is_stopped: Cell::new(false),
        }
    };
    static CAUSE: Cell<Option<Error>> = const { Cell::new(None) };
}

/// The meter of a script that pauses. It returns to the thread when it is dropped.
#[derive(Default)]
pub(crate) struct SavedMeter(Meter, Cell<Option<Error>>);

impl SavedMeter {
    pub(crate) fn take() -> Self {
        let saved = Self::default();
        saved.swap();
        saved
    }

    fn swap(&self) {
        METER.with(
            |Meter {
                 work,
                 work_max,
                 memory_bytes,
                 used_bytes,
                 reserve,
                 untimed_steps,
                 start,
                 is_stopped,
             }| {
                work.swap(&self.0.work);
                work_max.swap(&self.0.work_max);
                memory_bytes.swap(&self.0.memory_bytes);
                used_bytes.swap(&self.0.used_bytes);
                reserve.swap(&self.0.reserve);
                untimed_steps.swap(&self.0.untimed_steps);
                start.swap(&self.0.start);
                is_stopped.swap(&self.0.is_stopped);
            },
        );
        CAUSE.with(|cause| cause.swap(&self.1));
    }
}

impl Drop for SavedMeter {
    fn drop(&mut self) {
        self.swap();
    }
}

/// Adds the work of `run` to the program. If the script was stopped, the cause replaces the result.
pub(super) fn measure<T>(db: &mut Db<'_>, run: impl FnOnce(&mut Db<'_>) -> Result<T>) -> Result<T> {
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
pub(super) fn with_db<T>(db: &mut Db<'_>, run: impl FnOnce(&mut Db<'_>) -> Result<T>) -> Result<T> {
    db.spend(METER.with(|meter| meter.work.get()).saturating_sub(db.work()))?;
    let result = run(db);
    METER.with(|meter| {
        meter.work.set(db.work());
        meter.untimed_steps.set(0);
    });
    result
}

/// Like [`advance`], for an instruction or another step whose time is covered by the reserve.
#[inline]
pub(super) fn step(work: u64) -> bool {
    METER.with(|meter| {
        if let Some(left) =
            meter.untimed_steps.get().checked_sub(1).filter(|_| !meter.is_stopped.get())
        {
            meter.untimed_steps.set(left);
            meter.work.set(meter.work.get() + work);
            return true;
        }
        let fits = advance(work, 0);
        let left = if long::is_running() {
            UNTIMED_WORK_MAX
        } else {
            meter.work_max.get().saturating_sub(meter.work.get())
        };
        let steps = left / meter.reserve.get().max(SMALL_STEP_WORK);
        meter.untimed_steps.set(steps.saturating_sub(1).min(UNTIMED_STEPS_MAX));
        fits
    })
}

/// Counts `work`, and returns whether the script may take a step that lasts up to `worst_case`. Both are nanoseconds.
#[inline]
pub(super) fn advance(work: u64, worst_case: u64) -> bool {
    METER.with(|meter| {
        if meter.is_stopped.get() {
            return false;
        }
        meter.untimed_steps.set(0);
        let mut work = meter.work.get() + work;
        let worst_case = worst_case.max(meter.reserve.get());
        if long::is_running() {
            meter.work.set(work);
            return advance_long(work, worst_case);
        }
        if let Some(start) = meter.start.get() {
            let elapsed = (start.host.clock)().saturating_sub(start.time);
            let elapsed = u64::try_from(elapsed.as_nanos()).unwrap_or(WORK_MAX);
            // The additional eighth leaves time to free the script's memory.
            work = work.max(start.work + elapsed + elapsed / 8);
        }
        let fits = work <= meter.work_max.get() && work + worst_case <= WORK_MAX;
        meter.work.set(if fits { work } else { work.max(meter.work_max.get() + 1) });
        meter.is_stopped.set(!fits);
        fits
    })
}

/// A long program pauses instead of running out of time, but cannot pause within a step.
fn advance_long(work: u64, worst_case: u64) -> bool {
    if worst_case > WORK_MAX {
        super::failure::exceeded("time limit of 200 ms for one operation on a string or a table");
        return false;
    }
    long::pace(work).map_err(stop).is_ok()
}

/// Counts work in nanoseconds, and fails if the script has to stop.
pub(super) fn spend(work: usize) -> mlua::Result<()> {
    if advance(work as u64, 0) { Ok(()) } else { Err(stopped()) }
}

/// Counts the creation of a string or a table.
pub(super) fn add_object(bytes: usize) {
    METER.with(|meter| meter.work.set(meter.work.get() + bytes as u64 / 2));
    // A long program may have a table with millions of elements, which the bound for the slowest machines would refuse.
    reserve(BYTE_WORK_MAX * bytes as u64 / if long::is_running() { 2 } else { 1 });
}

/// Sets time aside, for the rest of the script, for a step that cannot be interrupted and lasts up to `worst_case` nanoseconds.
pub(super) fn reserve(worst_case: u64) {
    METER.with(|meter| {
        meter.reserve.set(meter.reserve.get().max(worst_case));
        meter.untimed_steps.set(0);
    });
}

/// The memory that the script may use.
pub(super) fn memory_bytes() -> usize {
    METER.with(|meter| meter.memory_bytes.get().0)
}

/// The next limit of an interpreter that has this much memory.
pub(super) fn memory_limit(used: usize) -> usize {
    METER.with(|meter| meter.used_bytes.set(used));
    // In a round, the cache and the garbage of other scripts do not count.
    if long::is_running() {
        memory_bytes().min(used + STEP_BYTES_MAX)
    } else {
        used + memory_bytes()
    }
}

/// Notes the memory of a long program's interpreter, and moves its limit along. No hook does that while Rust creates many values.
pub(super) fn follow_memory(lua: &mlua::Lua) -> mlua::Result<()> {
    if long::is_running() {
        let used = lua.used_memory();
        long::note_script_bytes(used);
        if METER.with(|meter| meter.used_bytes.get().abs_diff(used) >= USED_BYTES_STEP) {
            lua.set_memory_limit(memory_limit(used))?;
        }
    }
    Ok(())
}

/// Whether the interpreter's present limit is that of one step, and not that of the program.
pub(super) fn limits_step() -> bool {
    long::is_running()
        && METER.with(|meter| meter.used_bytes.get()) + STEP_BYTES_MAX < memory_bytes()
}

/// The error of a script in a long program that needs more memory.
pub(super) fn out_of_memory() -> Error {
    let (bytes_max, configured) = METER.with(|meter| meter.memory_bytes.get());
    long::out_of_memory(bytes_max, configured)
}

/// Stops the script. The first cause counts.
pub(super) fn stop(cause: Error) -> mlua::Error {
    if !METER.with(|meter| meter.is_stopped.replace(true)) {
        CAUSE.set(Some(cause));
    }
    stopped()
}

fn stopped() -> mlua::Error {
    mlua::Error::runtime("the script was stopped")
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static READINGS: Cell<u64> = const { Cell::new(0) };
        static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    #[test]
    fn few_steps_read_the_clock_but_slow_steps_still_end_in_time() {
        let clock = || {
            READINGS.set(READINGS.get() + 1);
            NOW.get()
        };
        let host = ScriptHost::with_clock(clock);
        METER.with(|meter| meter.start.set(Some(Start { host, time: Duration::ZERO, work: 0 })));
        assert!((0..1600).all(|_| step(20)) && READINGS.get() == 100);
        reserve(30_000_000);
        while step(20) {
            NOW.set(NOW.get() + Duration::from_millis(30));
        }
        assert!((150..=200).contains(&NOW.get().as_millis()), "{:?}", NOW.get());
    }
}
