//! Shows the events of a backup, a verification or a restore on standard error.

use std::cell::RefCell;

use indicatif::ProgressBar;
use ringfort_backup::{Event, Phase};

use crate::commands::progress::Progress;
use crate::output::{self, Format};

/// Shows the phases as bars, and the warnings.
pub(super) struct Display {
    progress: Progress,
    bar: RefCell<ProgressBar>,
}

impl Display {
    pub(super) fn new(format: Format) -> Self {
        Self { progress: Progress::new(format), bar: RefCell::new(ProgressBar::hidden()) }
    }

    pub(super) fn show(&self, event: Event<'_>) {
        match event {
            Event::Began(phase, total) => {
                self.clear();
                self.bar.replace(match phase {
                    Phase::Copy => self.progress.keys("copying shards", total),
                    Phase::Verify => self.progress.bytes("verifying", total),
                    Phase::Delete => self.progress.keys("deleting", total),
                    Phase::Load => self.progress.bytes("restoring", total),
                });
            }
            Event::Advanced(more) => self.bar.borrow().inc(more),
            Event::Made(_) => self.clear(),
            Event::Warning(warning) => {
                self.bar.borrow().suspend(|| output::say(&format!("warning: {warning}")));
            }
        }
    }

    pub(super) fn clear(&self) {
        self.bar.replace(ProgressBar::hidden()).finish_and_clear();
    }
}
