//! The meter of the current thread, and its copy while a long program pauses.

use std::cell::Cell;
use std::time::Duration;

use crate::ScriptHost;
use crate::error::Error;
use crate::program_limits::WORK_MAX;

#[derive(Clone, Copy)]
pub(super) struct Start {
    pub(super) host: ScriptHost,
    pub(super) time: Duration,
    pub(super) work: u64,
}

#[derive(Default)]
pub(super) struct Meter {
    /// The work of the whole program, in nanoseconds.
    pub(super) work: Cell<u64>,
    /// The work at which the script leaves its round.
    pub(super) work_max: Cell<u64>,
    /// The memory that the script may use, and the limit of long programs.
    pub(super) memory_bytes: Cell<(usize, usize)>,
    /// The interpreter's memory when its limit was last set in a long program.
    pub(super) used_bytes: Cell<usize>,
    /// The time that is set aside for the next instruction, which cannot be interrupted.
    pub(super) reserve: Cell<u64>,
    /// How many further steps fit into the remaining time, even if each takes as long as a step can.
    pub(super) untimed_steps: Cell<u64>,
    pub(super) start: Cell<Option<Start>>,
    pub(super) is_stopped: Cell<bool>,
}

thread_local! {
    pub(super) static METER: Meter = const {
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
    pub(super) static CAUSE: Cell<Option<Error>> = const { Cell::new(None) };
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
