//! What scripts and long programs need from the process that runs them.

use std::time::Duration;

/// The clock, the log and the subscribers for scripts. A simulation has no host, so its scripts are limited by counted work alone.
#[derive(Clone, Copy, Debug)]
pub struct ScriptHost {
    /// The time that the current thread has used, to a few milliseconds. It is read before each instruction, so it has to be cheap.
    pub clock: fn() -> Duration,
    /// The exact CPU time of the current thread. Only this time counts towards the limit of a long program.
    pub cpu_time: fn() -> Duration,
    /// Drops a large value on another thread.
    pub dispose: fn(Box<dyn Send>),
    /// Takes the level and the message of `redis.log`. The levels go from 0 for debugging to 3 for warnings.
    pub log: fn(u8, &str),
    /// Counts this node's subscribers of a Ringfort channel, and adds the work of matching patterns to the second argument.
    pub receivers: fn(&[u8], &mut u64) -> usize,
}

impl ScriptHost {
    /// The stack of a thread or a coroutine that runs scripts. The compiler recurses over the deepest expression that the parser accepts. Other
    /// scripts touch only a small part, and the rest takes no memory.
    pub const STACK_BYTES: usize = 64 << 20;

    /// A host that has only a clock.
    #[must_use]
    pub fn with_clock(clock: fn() -> Duration) -> Self {
        Self { clock, cpu_time: clock, dispose: drop, log: |_, _| (), receivers: |_, _| 0 }
    }
}
