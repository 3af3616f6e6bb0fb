//! What scripts and long programs need from the process: clocks, the log, subscribers, and a thread that frees memory.

use std::cell::{Cell, RefCell};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use ringfort_redis::ScriptHost;
use rustix::time::{ClockId, clock_gettime};

use super::state::RedisState;

thread_local! {
    static NODE: RefCell<Weak<RedisState>> = const { RefCell::new(Weak::new()) };
}

/// The host for the scripts that run on the current thread.
pub(crate) fn host(node: &Arc<RedisState>) -> ScriptHost {
    NODE.set(Arc::downgrade(node));
    ScriptHost { clock, cpu_time, dispose, log, receivers }
}

/// A longer stall of the process counts only this much, so a single stall makes no short script fail.
const STALL_MAX: Duration = Duration::from_millis(100);

/// Advances by the thread's CPU time, but at least by half of the real time. A node that gets little CPU time thus also interrupts a script
/// before an election.
fn clock() -> Duration {
    thread_local! {
        static TICK: Cell<i64> = const { Cell::new(-1) };
        static TIMES: Cell<[Duration; 3]> = const { Cell::new([Duration::ZERO; 3]) };
    }
    // Reading the CPU time takes a system call, so it waits until the much cheaper coarse clock has advanced by about a millisecond.
    let now = clock_gettime(ClockId::MonotonicCoarse);
    let tick = now.tv_sec << 10 | now.tv_nsec >> 20;
    let [mut total, last_real, last_cpu] = TIMES.get();
    if TICK.replace(tick) != tick {
        let [real, cpu] = [now, clock_gettime(ClockId::ThreadCPUTime)]
            .map(|time| Duration::try_from(time).unwrap_or_default());
        total += counted(cpu.saturating_sub(last_cpu), real.saturating_sub(last_real));
        TIMES.set([total, real, cpu]);
    }
    total
}

/// How far the clock advances between two readings.
fn counted(cpu: Duration, real: Duration) -> Duration {
    cpu.max(real.min(STALL_MAX) / 2)
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

fn dispose(value: Box<dyn Send>) {
    const WAITING_MAX: usize = 64;
    static THREAD: LazyLock<SyncSender<Box<dyn Send>>> = LazyLock::new(|| {
        let (sender, values) = sync_channel(WAITING_MAX);
        let work = move || crate::fatal::guard(|| values.into_iter().for_each(drop));
        if let Err(error) = std::thread::Builder::new().name("dispose".into()).spawn(work) {
            tracing::warn!(%error, "workers have to free the memory of long Redis programs themselves, which delays other requests");
        }
        sender
    });
    // A value that the thread does not take returns in the error, and is freed here.
    drop(THREAD.try_send(value));
}

fn log(level: u8, text: &str) {
    match level {
        0 | 1 => tracing::debug!(text, "a Redis script has logged a message"),
        _ => tracing::info!(text, "a Redis script has logged a message"),
    }
}

fn receivers(key: &[u8], work: &mut u64) -> usize {
    let node = NODE.with_borrow(Weak::upgrade);
    node.map_or(0, |node| node.broker.subscribers().receivers(key, work))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starved_script_is_charged_half_of_the_real_time_but_not_a_long_stall() {
        let ms = Duration::from_millis;
        assert_eq!(counted(ms(4), ms(4)), ms(4));
        assert_eq!(counted(ms(4), ms(80)), ms(40));
        assert_eq!(counted(ms(4), ms(5_000)), ms(50));
    }
}
