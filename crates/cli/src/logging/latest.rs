//! The latest lines of the log, for the bundle of a bug report. The audit log and the level `debug` are left out.
//!
//! A line keeps its text only if it comes from a module that never sees what applications send. Any other line has only its place in the
//! source and its numbers, so a new line or module cannot put a key or a value into a bundle.

use std::collections::VecDeque;
use std::fmt::{Debug, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Layer};

const LINES_MAX: usize = 500;
const LINE_BYTES_MAX: usize = 1_000;

/// The modules whose lines keep their text, including the modules within them.
const WITHOUT_APPLICATION_TEXT: [&str; 24] = [
    "ringfort::commands::server",
    "ringfort::diagnostics",
    "ringfort::logging::queue",
    "ringfort::pauses",
    "ringfort_listener::accept",
    "ringfort_listener::certificates",
    "ringfort_listener::connections",
    "ringfort_listener::limits",
    "ringfort_router::router",
    "ringfort_server::accounts::changes",
    "ringfort_server::backups::scheduler",
    "ringfort_server::cluster",
    "ringfort_server::directory",
    "ringfort_server::peers::link",
    "ringfort_server::server",
    "ringfort_server::start",
    "ringfort_server::storage::disk_probe",
    "ringfort_server::storage::disk_space",
    "ringfort_server::storage::failed_measurement",
    "ringfort_server::storage::file_watch",
    "ringfort_server::storage::memory",
    "ringfort_server::worker::majority",
    "ringfort_server::worker::repairs",
    "ringfort_server::worker::turns",
];
/// The module that logs panics. Its field `location` is a place in the source.
const PANICS: &str = "ringfort::logging::subscriber";

static LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// The lines, the oldest first.
pub(crate) fn latest_lines() -> Vec<String> {
    lines().iter().cloned().collect()
}

/// Whether a line comes from a module whose lines keep their text.
pub(crate) fn keeps_text(line: &str) -> bool {
    let target = line.split(' ').nth(2).and_then(|word| word.strip_suffix(':'));
    // The log of a node of version 0.4.0 has the same modules without these two levels.
    let target = target.map(|it| it.replace("::shell::", "::").replace("::services::", "::"));
    WITHOUT_APPLICATION_TEXT.iter().any(|module| {
        let rest = target.as_ref().and_then(|target| target.strip_prefix(module));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    })
}

/// The layer that keeps the lines.
pub(super) struct Latest;

impl<S: Subscriber> Layer<S> for Latest {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (level, target) = (event.metadata().level(), event.metadata().target());
        if *level > Level::INFO || target == "audit" {
            return;
        }
        if let Ok(line) = line_of(event) {
            let mut lines = lines();
            if lines.len() == LINES_MAX {
                lines.pop_front();
            }
            lines.push_back(line[..line.floor_char_boundary(LINE_BYTES_MAX)].to_owned());
        }
    }
}

fn line_of(event: &Event<'_>) -> Result<String, std::fmt::Error> {
    let (mut line, source) = (String::new(), event.metadata());
    SystemTime.format_time(&mut Writer::new(&mut line))?;
    write!(line, " {} {}: ", source.level(), source.target())?;
    if keeps_text(&line) {
        DefaultFields::new().format_fields(Writer::new(&mut line), event)?;
    } else {
        write!(line, "(text left out) line={}", source.line().unwrap_or(0))?;
        event.record(&mut Numbers { line: &mut line, is_panic: source.target() == PANICS });
    }
    Ok(line)
}

/// Appends the fields that cannot hold text.
struct Numbers<'a> {
    line: &'a mut String,
    is_panic: bool,
}

impl Numbers<'_> {
    fn append(&mut self, field: &Field, value: &dyn Debug) {
        self.line.extend([" ", field.name(), "=", format!("{value:?}").as_str()]);
    }
}

impl Visit for Numbers<'_> {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.append(field, &value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.append(field, &value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if self.is_panic && field.name() == "location" {
            self.append(field, value);
        }
    }
}

fn lines() -> MutexGuard<'static, VecDeque<String>> {
    // Changed by single calls: valid even after a panic.
    LINES.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn the_modules_of_this_crate_have_its_name() {
        let logging = module_path!().strip_suffix("::latest::tests").unwrap();
        assert_eq!(PANICS, format!("{logging}::subscriber"));
        assert!(keeps_text(&format!("now WARN {logging}::queue: text")));
        assert!(keeps_text("now WARN ringfort_server::cluster::formation: text"));
    }

    #[test]
    fn only_the_listed_modules_keep_their_text() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(Latest), || {
            let key = "secret";
            tracing::warn!(target: "ringfort_server::shell::cluster::formation", "node a waits");
            tracing::warn!(target: "ringfort_server::shell::clustered", key, shard = 7, "the {key} failed");
            tracing::error!(target: PANICS, location = %"a.rs:1", "a thread panicked: {key}");
        });
        let all = latest_lines().join("\n");
        assert!(!all.contains("secret"), "{all}");
        for kept in ["formation: node a waits", " shard=7", " location=a.rs:1"] {
            assert!(all.contains(kept), "{all}");
        }
    }
}
