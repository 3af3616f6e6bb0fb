//! Which failed requests of a copy are repeated, and when.
//!
//! The client gives a call a few seconds. A copy may have run for an hour, so it waits longer: for an election, or for a node to restart.

use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use indicatif::ProgressBar;
use ringfort_client::{ConnectError, Error, Failure};
use ringfort_request::{Backoff, is_transient};
use ringfort_types::format_duration;
use tokio::time::Instant;

use crate::output::{self, Format};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// Failures that last this long are shown, and then again at this interval.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// What the requests of one command share.
pub(crate) struct Retries {
    retry_for: Duration,
    format: Format,
    bar: RefCell<ProgressBar>,
    has_succeeded: Cell<bool>,
    last_notice: Cell<Option<Instant>>,
}

/// The failures of one request since its last progress.
#[derive(Default)]
pub(crate) struct Streak {
    since: Option<Instant>,
    failures: u32,
}

impl Retries {
    pub(crate) fn new(retry_for: Duration, format: Format, bar: ProgressBar) -> Self {
        Self {
            retry_for,
            format,
            bar: RefCell::new(bar),
            has_succeeded: Cell::new(false),
            last_notice: Cell::new(None),
        }
    }

    /// Names the bar that notices have to make way for.
    pub(crate) fn set_bar(&self, bar: ProgressBar) {
        self.bar.replace(bar);
    }

    pub(crate) fn handle_progress(&self, streak: &mut Streak) {
        self.has_succeeded.set(true);
        *streak = Streak::default();
    }

    /// Waits for the next attempt. Returns false at once if there is none.
    pub(crate) async fn wait(&self, streak: &mut Streak, error: &Error) -> bool {
        let failing_for = streak.since.get_or_insert_with(Instant::now).elapsed();
        if !self.may_pass(error) || failing_for >= self.retry_for {
            return false;
        }
        let is_due = self.last_notice.get().is_none_or(|last| last.elapsed() >= NOTICE_AFTER);
        if self.format == Format::Table && failing_for >= NOTICE_AFTER && is_due {
            self.last_notice.set(Some(Instant::now()));
            let most = format_duration(self.retry_for);
            self.bar
                .borrow()
                .suspend(|| output::say(&format!("retrying for up to {most}: {error}")));
        }
        let suggested = match &error.failure {
            Failure::Refused(rejection) => rejection.retry_after.unwrap_or_default(),
            _ => Duration::ZERO,
        };
        let pause =
            Backoff::jittered(BACKOFF.pause(streak.failures), RandomState::new().hash_one(0))
                .max(suggested);
        streak.failures = streak.failures.saturating_add(1);
        tokio::time::sleep(pause.min(self.retry_for - failing_for)).await;
        true
    }

    /// Whether the failure may pass by itself. A server that has never been reached is probably a wrong address.
    fn may_pass(&self, error: &Error) -> bool {
        match &error.failure {
            Failure::Refused(rejection) => is_transient(rejection.refusal.code.status()),
            Failure::NotSent(_) | Failure::TimedOut { sent: false, .. } => {
                let is_mismatch = error.connect_error().is_some_and(ConnectError::is_tls_mismatch);
                self.has_succeeded.get() && !is_mismatch
            }
            Failure::Lost(_) | Failure::TimedOut { sent: true, .. } => true,
            Failure::Invalid(_) | Failure::Malformed(_) => false,
        }
    }
}
