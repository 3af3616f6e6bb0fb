//! Progress bars on standard error. A bar disappears when it is dropped.

use std::io;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::output::{self, Format};

const TICK: Duration = Duration::from_millis(200);

/// Whether a command shows bars.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    is_shown: bool,
}

impl Progress {
    pub(super) fn new(format: Format) -> Self {
        Self { is_shown: format == Format::Table && output::has_bars(&io::stderr()) }
    }

    /// For a command whose data is on the terminal too.
    pub(super) fn hidden(self) -> Self {
        Self { is_shown: false }
    }

    pub(super) fn bytes(self, verb: &str, total: Option<u64>) -> ProgressBar {
        match total {
            Some(_) => self.bar(verb, total, "{wide_bar} {bytes} of {total_bytes}, {eta} left"),
            None => self.bar(verb, total, "{spinner} {bytes}"),
        }
    }

    pub(super) fn keys(self, verb: &str, total: Option<u64>) -> ProgressBar {
        match total {
            Some(_) => self.bar(verb, total, "{wide_bar} {human_pos} of {human_len}, {eta} left"),
            None => self.bar(verb, total, "{spinner} {human_pos} keys in {elapsed}"),
        }
    }

    fn bar(self, verb: &str, total: Option<u64>, template: &str) -> ProgressBar {
        if !self.is_shown {
            return ProgressBar::hidden();
        }
        let style = ProgressStyle::with_template(&format!("{verb} {template}"));
        let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
        let bar = bar.with_style(style.expect("the templates are valid"));
        bar.enable_steady_tick(TICK);
        bar
    }
}

/// A number of keys in words.
pub(super) fn keys(count: u64) -> String {
    ringfort_status::text::counted(count, "key")
}
