//! The audit log: events with the target `audit`. Texts of clients are fields, which the log escapes.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ringfort_request::{Code, Refusal};
use ringfort_types::Outcome;

use crate::clock::unix_seconds;

/// More refusals of one kind in a second are only counted, so that they cannot push changes out of the log.
const LINES_PER_SECOND: u32 = 50;
/// Texts are cut after this many bytes.
const TEXT_BYTES_MAX: usize = 4096;

static UNAUTHENTICATED: Refusals = Refusals::new();
static DENIED: Refusals = Refusals::new();

/// The origin of an event.
#[derive(Clone, Debug, Default)]
pub struct Actor {
    /// The user. Empty: unknown, or the node itself.
    pub user: String,
    /// The address of the client.
    pub address: Option<IpAddr>,
    /// The router that has forwarded the request.
    pub router: Option<Arc<str>>,
}

/// A change under way. It is logged when it is dropped, so also if its client leaves before the answer.
#[derive(Debug)]
pub struct Attempt {
    actor: Actor,
    action: String,
    result: &'static str,
    reason: Option<String>,
}

impl Attempt {
    /// Begins a change.
    #[must_use]
    pub fn begin(actor: Actor, action: String) -> Self {
        Self { actor, action, result: "unknown", reason: None }
    }

    /// Logs its result, and returns it.
    ///
    /// # Errors
    /// The change was refused.
    pub fn end<T>(mut self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        self.reason = result.as_ref().err().map(|refusal| refusal.detail.to_string());
        self.result = match &result {
            Ok(_) => "done",
            Err(refusal) if refusal.outcome == Some(Outcome::Unknown) => "unknown",
            Err(_) => "refused",
        };
        result
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let (user, address) = (&self.actor.user, self.actor.address.map(tracing::field::display));
        let (action, result, reason) = (cut(&self.action), self.result, self.reason.as_deref());
        let router = self.actor.router.as_deref();
        tracing::info!(target: "audit", user, address, router, action, result, reason, "change");
    }
}

/// Logs a refusal, if it is one of credentials or of a permission.
pub fn refused(actor: &Actor, action: &str, refusal: &Refusal) {
    let refusals = match refusal.code {
        Code::Unauthenticated => &UNAUTHENTICATED,
        Code::PermissionDenied => &DENIED,
        _ => return,
    };
    let Some(omitted) = refusals.count(unix_seconds()) else { return };
    let (user, address) = (&actor.user, actor.address.map(tracing::field::display));
    let (result, reason) = (refusal.code.as_str(), cut(&refusal.detail));
    let omitted = (omitted > 0).then_some(omitted);
    let router = actor.router.as_deref();
    tracing::info!(target: "audit", user, address, router, action, result, reason, omitted, "refused");
}

/// The number of refusals in this process, by code.
#[must_use]
pub fn refusals() -> [(Code, u64); 2] {
    [(Code::Unauthenticated, &UNAUTHENTICATED), (Code::PermissionDenied, &DENIED)]
        .map(|(code, refusals)| (code, refusals.total.load(Ordering::Relaxed)))
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

struct Refusals {
    total: AtomicU64,
    window: Mutex<Window>,
}

struct Window {
    second: u64,
    lines: u32,
    omitted: u64,
}

impl Refusals {
    const fn new() -> Self {
        Self {
            total: AtomicU64::new(0),
            window: Mutex::new(Window { second: 0, lines: 0, omitted: 0 }),
        }
    }

    /// Counts a refusal. If it gets a line, returns how many before it got none.
    fn count(&self, second: u64) -> Option<u64> {
        self.total.fetch_add(1, Ordering::Relaxed);
        let mut window = self.window.lock().unwrap_or_else(PoisonError::into_inner);
        if window.second != second {
            (window.second, window.lines) = (second, 0);
        }
        if window.lines == LINES_PER_SECOND {
            window.omitted += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_in_the_next_line() {
        let refusals = Refusals::new();
        assert_eq!((0..80).filter_map(|_| refusals.count(1)).count(), 50);
        assert_eq!([refusals.count(2), refusals.count(2)], [Some(30), Some(0)]);
    }
}
