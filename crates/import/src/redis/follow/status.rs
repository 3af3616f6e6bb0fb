//! The lines that show how far a following import is behind.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::commands::progress::keys;
use crate::output::{self, Format};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval between lines that say that nothing has changed.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Status {
    /// The time of the last line, and whether that line has shown no change.
    last: Option<(Instant, bool)>,
    changes: u64,
}

impl Status {
    /// `problems` is the number of keys that would prevent success.
    pub(super) fn handle_round(
        &mut self,
        format: Format,
        behind: Duration,
        changes: u64,
        problems: u64,
    ) {
        self.changes += changes;
        let is_idle = self.changes == 0;
        let interval = |was_idle| if was_idle && is_idle { IDLE_INTERVAL } else { INTERVAL };
        if self.last.is_some_and(|(at, was_idle)| at.elapsed() < interval(was_idle)) {
            return;
        }
        self.last = Some((Instant::now(), is_idle));
        let (changes, behind_ms) = (std::mem::take(&mut self.changes), behind.as_millis() + 1);
        let line = format!("following: at most {behind_ms} ms behind, {} changed", keys(changes));
        output::say(&match format {
            Format::Json => json!({ "type": "progress", "behind_ms": behind_ms, "changed": changes, "problems": problems }).to_string(),
            Format::Table if problems == 0 => line,
            Format::Table => format!("{line}, but Ringfort differs in {}", keys(problems)),
        });
    }
}
