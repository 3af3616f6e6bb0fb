//! The length of a phase, and a bar that shows the progress of the phase on standard error, if that is a terminal.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

/// The update interval.
const TICK: Duration = Duration::from_millis(250);

/// The length of a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// A duration after the warm-up.
    Elapsed(Duration),
    /// A number of operations after the warm-up.
    Operations(u64),
}

/// A progress bar.
#[derive(Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    until: Until,
}

impl Progress {
    pub(crate) fn new(name: &'static str, until: Until) -> Self {
        let length = match until {
            Until::Elapsed(duration) => millis(duration),
            Until::Operations(operations) => operations,
        };
        // It is hidden automatically if standard error is not a terminal.
        let bar = ProgressBar::new(length);
        let template = "{prefix:>7} [{bar:40}] {percent:>3}% {msg}";
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_prefix(name);
        Self { bar, until }
    }

    /// Updates the bar until this is dropped.
    pub(crate) async fn follow(
        &self,
        started: Instant,
        operations: impl Fn() -> u64,
    ) -> Infallible {
        let mut ticks = tokio::time::interval(TICK);
        let mut last = operations();
        loop {
            ticks.tick().await;
            let now = operations();
            let per_second = (now - last) as f64 / TICK.as_secs_f64();
            last = now;
            self.bar.set_position(match self.until {
                Until::Elapsed(_) => millis(started.elapsed()),
                Until::Operations(_) => now,
            });
            self.bar.set_message(format!("{per_second:.0} operations/s"));
        }
    }

    /// Removes the bar before the result is printed.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
