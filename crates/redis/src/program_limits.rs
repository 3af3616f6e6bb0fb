//! The limits of the work and the memory of a program, and the errors that report them. [`Db`](crate::Db) enforces the limits.

use std::time::Duration;

use crate::error::Error;

/// The work that a program may do without a pause, in nanoseconds. It is far below an election timeout.
pub(crate) const WORK_MAX: u64 = 200_000_000;
/// The memory of an element that a command has copied, besides its bytes.
pub(crate) const ITEM_BYTES: usize = 48;
/// Ends the error of a program that could not become long.
pub(crate) const UNAVAILABLE: &str = ". The limit is lifted when the leader's log has disk space";
/// The long programs of a worker get this much even if the node has no free memory, unless their part of the reserve is smaller.
const SHARED_BYTES_MIN: u64 = 8 << 20;

/// The limits of programs. Operators set `time` and `bytes`, and only tests change the other limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgramLimits {
    /// The work or CPU time of a long program.
    pub time: Duration,
    /// The memory of a long program: its effects, its reply, what its current command has read, and the values of its script.
    pub bytes: usize,
    /// A program with more work than this becomes long.
    pub first_attempt: Duration,
    /// A long program pauses after this much work.
    pub slice: Duration,
    /// The size of the pieces into which a long program's effects and reply are divided. At least 1.
    pub piece_bytes: usize,
    /// A shorter value is always logged whole.
    pub patched_bytes_min: usize,
    /// The memory of a worker's open trees, if the worker has enough free memory.
    pub open_bytes: usize,
    /// The size of one generation of a tree's journal.
    pub generation_bytes: usize,
    /// A tree begins a journal after so many changes of elements within one tick.
    pub journal_changes_min: u32,
    /// A long program defers removals once its writes would take this much memory. A node with little room has a lower limit.
    pub removal_bytes_max: usize,
    /// A command that frees at most so many pages always deletes them at once.
    pub freed_pages_max: usize,
}

impl Default for ProgramLimits {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(60),
            bytes: 1 << 30,
            first_attempt: Duration::from_millis(20),
            slice: Duration::from_millis(1),
            piece_bytes: 256 << 10,
            patched_bytes_min: 128,
            open_bytes: 64 << 20,
            generation_bytes: 4 << 20,
            journal_changes_min: 32,
            removal_bytes_max: usize::MAX,
            freed_pages_max: 128,
        }
    }
}

impl ProgramLimits {
    /// The most keys that a flush removes in a round, or in one step.
    #[must_use]
    pub fn flush_keys(&self) -> usize {
        (self.piece_bytes / 256).max(2)
    }
}

/// How a program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The program runs in a round and cannot become long, so it fails at a limit.
    Short,
    /// The program runs in a round, and becomes long at a limit.
    FirstAttempt,
    Long,
}

impl Mode {
    /// The work that the program may do in a round, in nanoseconds.
    pub(crate) fn work_max(self, limits: &ProgramLimits) -> u64 {
        match self {
            Self::Short => WORK_MAX,
            Self::FirstAttempt => nanos(limits.first_attempt.min(limits.time)).min(WORK_MAX),
            Self::Long => 0,
        }
    }
}

/// The memory that the long programs of a worker share, if the worker has `free_bytes` without them. `reserve_bytes` is their part of
/// the node's reserve.
#[must_use]
pub fn shared_bytes(free_bytes: u64, reserve_bytes: u64) -> usize {
    usize::try_from((free_bytes / 2).max(SHARED_BYTES_MIN.min(reserve_bytes))).unwrap_or(usize::MAX)
}

/// The error of a program that may use `bytes_max`, while the setting allows `configured`.
#[must_use]
pub fn out_of_memory(bytes_max: usize, configured: usize) -> Error {
    let remedy = match bytes_max < configured {
        true => {
            "the node has too little free memory for limits.redis_program_bytes, so give the node more memory"
        }
        false => "raise limits.redis_program_bytes",
    };
    Error::Limit(format!(
        "ERR the command, MULTI block or script exceeded the memory limit of {} MiB, and changed nothing: {remedy}, or do the work in smaller steps",
        bytes_max >> 20
    ))
}

/// A time as work, in nanoseconds.
pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
