//! Measures how long the whole machine is paused.
//!
//! A host can limit the time of a virtual machine, and pause it until the next period when the limit is reached. This distorts
//! measurements, and no metric of the virtual machine shows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::anyhow;

/// How long the monitoring thread sleeps at a time.
const NAP: Duration = Duration::from_millis(1);
/// A longer delay is a pause of the machine. Other threads delay a wake-up by only one to three milliseconds.
const LATE: Duration = Duration::from_millis(5);

/// The measured pauses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Standstills {
    /// The ratio of paused time to total time.
    pub(crate) share: f64,
    /// The longest pause.
    pub(crate) longest: Duration,
}

/// A thread that sleeps repeatedly, and records late wake-ups.
pub(crate) struct Monitor {
    ends: Arc<AtomicBool>,
    thread: JoinHandle<Standstills>,
}

impl Monitor {
    /// Starts the thread.
    pub(crate) fn start() -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let seen_by_thread = ends.clone();
        Self { ends, thread: thread::spawn(move || monitor(&seen_by_thread)) }
    }

    /// Stops the thread, and returns the pauses.
    ///
    /// # Errors
    /// The thread panicked.
    pub(crate) fn stop(self) -> anyhow::Result<Standstills> {
        self.ends.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("the thread that monitors the machine panicked"))
    }
}

fn monitor(ends: &AtomicBool) -> Standstills {
    let began = Instant::now();
    let (mut still, mut longest) = (Duration::ZERO, Duration::ZERO);
    while !ends.load(Ordering::Relaxed) {
        let asleep = Instant::now();
        thread::sleep(NAP);
        let late = asleep.elapsed().saturating_sub(NAP);
        if late >= LATE {
            still += late;
            longest = longest.max(late);
        }
    }
    Standstills { share: still.as_secs_f64() / began.elapsed().as_secs_f64(), longest }
}
