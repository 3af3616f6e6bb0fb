//! Whether other nodes refuse this process as a duplicate of its node.
//!
//! ```text
//!   a node refuses it as another start ──▶ suspected: it sends no frames, holds no connection, and goes on dialling
//!   no node refuses it any more        ──▶ it is the node
//!   for a while all that answer refuse ──▶ it is a duplicate: the process ends
//! ```
//!
//! Each node decides for itself which start it accepts, so two starts may be accepted by different nodes. While a start is
//! refused by any node, it neither votes nor acknowledges anything, and the nodes that had accepted it are free to accept the other
//! one.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// The status of this process. Clones share it: there is one for all threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct DuplicateStatus(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    refusals: Mutex<Refusals>,
    is_suspected: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Refusals {
    last: u64,
    /// Links whose last dial was refused.
    refused: BTreeSet<u64>,
    /// Since when every dial that was answered was refused.
    since: Option<Instant>,
}

/// The part of one link in the status, for as long as there is that link.
#[derive(Debug)]
pub(super) struct LinkStatus {
    process: DuplicateStatus,
    link: u64,
}

impl DuplicateStatus {
    /// The part of a new link.
    pub(super) fn for_link(&self) -> LinkStatus {
        let link = self.with(|refusals| {
            refusals.last += 1;
            refusals.last
        });
        LinkStatus { process: self.clone(), link }
    }

    /// Whether a node refuses this process as a duplicate.
    pub(super) fn is_suspected(&self) -> bool {
        *self.0.is_suspected.borrow()
    }

    /// Waits until a node refuses this process as a duplicate.
    pub(super) async fn suspected(&self) {
        // The sender lives as long as `self`.
        drop(self.0.is_suspected.subscribe().wait_for(|is_suspected| *is_suspected).await);
    }

    fn with<T>(&self, change: impl FnOnce(&mut Refusals) -> T) -> T {
        // Changed by single calls: valid even after a panic.
        let mut refusals = self.0.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut refusals);
        if refusals.refused.is_empty() {
            refusals.since = None;
        }
        // Under the lock, so that it ends as the last change has it.
        let is_suspected = !refusals.refused.is_empty();
        self.0
            .is_suspected
            .send_if_modified(|before| std::mem::replace(before, is_suspected) != is_suspected);
        result
    }
}

impl LinkStatus {
    /// The node refuses this process as a duplicate. Returns for how long no node has accepted it.
    pub(super) fn refused(&self, now: Instant) -> Duration {
        self.process.with(|refusals| {
            refusals.refused.insert(self.link);
            now.saturating_duration_since(*refusals.since.get_or_insert(now))
        })
    }

    /// The node accepts this process.
    pub(super) fn accepted(&self) {
        self.process.with(|refusals| {
            refusals.refused.remove(&self.link);
            refusals.since = None;
        });
    }

    /// The node cannot be reached, or refuses for another reason.
    pub(super) fn unknown(&self) {
        self.process.with(|refusals| refusals.refused.remove(&self.link));
    }
}

impl Drop for LinkStatus {
    fn drop(&mut self) {
        self.unknown();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_suspected_while_a_link_is_refused() {
        let process = DuplicateStatus::default();
        let (one, two, away) = (process.for_link(), process.for_link(), process.for_link());
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(one.refused(at(0)), Duration::ZERO);
        assert!(process.is_suspected());
        away.unknown();
        assert_eq!(two.refused(at(1)), Duration::from_secs(1));
        assert_eq!(one.refused(at(9)), Duration::from_secs(9));
        // One node that accepts it is enough to go on dialling, and not enough to send.
        two.accepted();
        assert!(process.is_suspected());
        assert_eq!(one.refused(at(10)), Duration::ZERO);
        assert_eq!(two.refused(at(12)), Duration::from_secs(2));
        one.accepted();
        // A link that is gone refuses nothing.
        drop(two);
        assert!(!process.is_suspected());
        assert_eq!(one.refused(at(20)), Duration::ZERO);
        one.unknown();
        assert!(!process.is_suspected());
    }
}
