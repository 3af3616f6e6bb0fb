//! Counts the work of the script that runs on this thread, and remembers why that script has to stop.
//!
//! The state belongs to the thread, because Luau's hooks have no argument for it. [`measure`] resets the state, and a long program
//! saves it while the program pauses.

mod program;
mod state;

use super::failure::{Failure, Result};
use crate::error::Error;
use crate::program_limits::WORK_MAX;
use crate::{long, program_limits};
pub(super) use program::{measure, with_db};
pub(crate) use state::SavedMeter;
use state::{CAUSE, METER};

/// The most time that one instruction takes for each byte of the largest string or table, in nanoseconds.
const BYTE_WORK_MAX: u64 = 4;
/// A step on strings and tables that are too small to be counted takes at most this long, in nanoseconds.
const SMALL_STEP_WORK: u64 = BYTE_WORK_MAX * (64 << 10);
/// Reading the clock takes longer than an instruction, so up to this many steps go without it.
const UNTIMED_STEPS_MAX: u64 = 15;
/// In a long program, the steps without the clock may take this long together, in nanoseconds.
const UNTIMED_WORK_MAX: u64 = 10_000_000;
/// One step of a long program may allocate this much, because filling more memory would take too long without a pause.
const STEP_BYTES_MAX: usize = 72 << 20;
/// That limit follows the interpreter's memory in steps of this size.
const USED_BYTES_STEP: usize = 1 << 20;

/// Like [`advance`], for an instruction or another step whose time is covered by the reserve.
#[inline]
pub(super) fn step(work: u64) -> bool {
    let is_untimed = METER.with(|meter| {
        let is_untimed = meter.untimed_steps.get() > 0 && !meter.is_stopped.get();
        if is_untimed {
            meter.untimed_steps.update(|steps| steps - 1);
            meter.work.update(|before| before + work);
        }
        is_untimed
    });
    is_untimed || timed_step(work)
}

/// Reads the clock, and decides how many further steps may go without it.
#[inline(never)]
fn timed_step(work: u64) -> bool {
    let fits = advance(work, 0);
    METER.with(|meter| {
        let left = if long::is_running() {
            UNTIMED_WORK_MAX
        } else {
            meter.work_max.get().saturating_sub(meter.work.get())
        };
        let steps = left / meter.reserve.get().max(SMALL_STEP_WORK);
        meter.untimed_steps.set(steps.saturating_sub(1).min(UNTIMED_STEPS_MAX));
    });
    fits
}

/// Like [`advance`], but a small amount of work is an ordinary [`step`], which need not read the clock.
#[inline]
pub(super) fn begin(work: u64, worst_case: u64) -> bool {
    // The other half of a step is for a small string, which `add_object` counts.
    if work.max(worst_case) <= SMALL_STEP_WORK / 2 { step(work) } else { advance(work, worst_case) }
}

/// Counts `work`, and returns whether the script may take a step that lasts up to `worst_case`. Both are nanoseconds.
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
        exceeded("time limit of 200 ms for one operation on a string or a table");
        return false;
    }
    long::pace(work).map_err(stop).is_ok()
}

/// Counts work in nanoseconds, and fails if the script has to stop.
#[inline]
pub(super) fn spend(work: usize) -> Result<()> {
    if begin(work as u64, 0) { Ok(()) } else { Err(Failure::Stopped) }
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
        if worst_case > SMALL_STEP_WORK {
            meter.untimed_steps.set(0);
        }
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

/// Notes the memory of a long program's interpreter, and moves its limit along.
pub(super) fn follow_memory(lua: &mlua::Lua) -> Result<()> {
    if long::is_running() {
        let used = lua.used_memory();
        long::note_script_bytes(used);
        if METER.with(|meter| meter.used_bytes.get().abs_diff(used) >= USED_BYTES_STEP) {
            lua.set_memory_limit(memory_limit(used)).map_err(|error| stop(error.into()))?;
        }
    }
    Ok(())
}

/// Whether the interpreter's present limit is that of one step, and not that of the program.
fn limits_step() -> bool {
    long::is_running()
        && METER.with(|meter| meter.used_bytes.get()) + STEP_BYTES_MAX < memory_bytes()
}

/// Checks the size of a string or a reply that is being built outside the interpreter.
pub(super) fn check_buffer(bytes: usize) -> Result<()> {
    long::note_output_bytes(bytes);
    if bytes > memory_bytes() / 2 { Err(out_of_memory()) } else { Ok(()) }
}

/// Stops the script, and names the limit.
pub(super) fn exceeded(limit: &str) -> Failure {
    stop(Error::Limit(format!("ERR the script exceeded the {limit}, and changed nothing")))
}

pub(super) fn out_of_memory() -> Failure {
    if long::is_running() {
        let (bytes_max, configured) = METER.with(|meter| meter.memory_bytes.get());
        return stop(program_limits::out_of_memory(bytes_max, configured));
    }
    exceeded(&format!("memory limit of {} MiB", memory_bytes() >> 20))
}

/// Stops a script whose interpreter has been refused memory.
pub(super) fn allocation_failed() -> Failure {
    if limits_step() {
        exceeded("memory limit of about 64 MiB for one string or table")
    } else {
        out_of_memory()
    }
}

/// Stops the script. The first cause counts.
pub(super) fn stop(cause: Error) -> Failure {
    if !METER.with(|meter| meter.is_stopped.replace(true)) {
        CAUSE.set(Some(cause));
    }
    Failure::Stopped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ScriptHost;
    use crate::script::meter::state::Start;
    use std::cell::Cell;
    use std::time::Duration;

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

    #[test]
    fn small_conversions_go_without_the_clock_but_never_pass_the_limit() {
        let host = ScriptHost::with_clock(|| {
            READINGS.set(READINGS.get() + 1);
            Duration::ZERO
        });
        METER.with(|meter| meter.start.set(Some(Start { host, time: Duration::ZERO, work: 0 })));
        assert!((0..160).all(|_| spend(150).is_ok()) && READINGS.get() == 10);
        assert!((0..5).all(|_| spend(1_000_000).is_ok()) && READINGS.get() == 15);
        // These are the largest amounts that one step without the clock can add.
        while begin(SMALL_STEP_WORK / 2, 0) {
            assert!(METER.with(|meter| meter.work.get()) <= WORK_MAX);
            add_object(64 << 10);
        }
    }
}
