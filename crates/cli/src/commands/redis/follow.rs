//! `ringfort redis import --follow`: shows how far the import is behind. The first SIGINT or SIGTERM asks the import to finish, and the
//! second ends the process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringfort_import::redis::{Report, Supervisor};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::report;
use crate::commands::copy::console::notice;
use crate::commands::progress::keys;
use crate::exit::Failure;
use crate::output::{self, Format};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval between lines that say that nothing has changed.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Following {
    format: Format,
    is_asked: Arc<AtomicBool>,
    /// The time of the last line, and whether that line has shown no change.
    last: Option<(Instant, bool)>,
    changes: u64,
}

impl Following {
    /// Listens on a thread of its own, because calls to the source block.
    pub(super) fn listen(format: Format) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (mut interrupt, mut terminate) = {
            let _context = runtime.enter();
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
        };
        let is_asked = Arc::new(AtomicBool::new(false));
        let following = Self { format, is_asked: Arc::clone(&is_asked), last: None, changes: 0 };
        std::thread::Builder::new().name("signals".into()).spawn(move || {
            let mut next =
                async || tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} };
            runtime.block_on(next());
            is_asked.store(true, Ordering::Relaxed);
            notice(format, "finishing the copy. To abort instead, press Ctrl-C again");
            runtime.block_on(next());
            let failure = Failure::not_done("the import was aborted, and the copy is incomplete")
                .in_format(format);
            failure.report();
            std::process::exit(failure.exit as i32);
        })?;
        Ok(following)
    }
}

impl Supervisor for Following {
    fn asks_to_end(&self) -> bool {
        self.is_asked.load(Ordering::Relaxed)
    }

    fn handle_copied(&mut self, report: &Report) {
        (self.last, self.changes) = (None, 0);
        if self.format == Format::Table && !self.asks_to_end() {
            report::say(report);
            output::say(
                "To switch, stop the source's writers, press Ctrl-C, and wait for the import to end.",
            );
        }
    }

    fn handle_round(&mut self, behind: Duration, changes: u64, problems: u64) {
        self.changes += changes;
        let is_idle = self.changes == 0;
        let interval = |was_idle| if was_idle && is_idle { IDLE_INTERVAL } else { INTERVAL };
        if self.last.is_some_and(|(at, was_idle)| at.elapsed() < interval(was_idle)) {
            return;
        }
        self.last = Some((Instant::now(), is_idle));
        let (changes, behind_ms) = (std::mem::take(&mut self.changes), behind.as_millis() + 1);
        let line = format!("following: at most {behind_ms} ms behind, {} changed", keys(changes));
        output::say(&match self.format {
            Format::Json => json!({ "type": "progress", "behind_ms": behind_ms, "changed": changes, "problems": problems }).to_string(),
            Format::Table if problems == 0 => line,
            Format::Table => format!("{line}, but Ringfort differs in {}", keys(problems)),
        });
    }
}
