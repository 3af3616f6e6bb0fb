//! Decides when the shard map is refreshed, and from which node.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

use super::map::{Map, rotated};
use super::node::{Check, Node};

/// The interval between two refreshes after failures.
pub(super) const FAILURE_INTERVAL: Duration = Duration::from_millis(200);
/// The interval while calls do not reach a leader directly.
const DETOUR_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of consecutive refreshes from the same node.
const SAME_SOURCE_MAX: u32 = 12;

/// When and where the map is fetched.
pub(super) struct Schedule {
    pub(super) due: Instant,
    /// When the last refresh ended, or when the running one will.
    pub(super) ended: Instant,
    /// When a node last sent or confirmed the map.
    pub(super) confirmed: Option<Instant>,
    /// Why the last refresh failed.
    pub(super) error: Option<String>,
    /// The number of consecutive refreshes that failed.
    pub(super) failures: u32,
    /// The ETag of the map, if the routes still agree with it.
    pub(super) tag: Option<HeaderValue>,
    /// The node that provided the map. Other nodes may know other details, so their maps have other ETags.
    pub(super) source: Option<Arc<Node>>,
    /// The number of refreshes from this node.
    refreshes: u32,
    next_source: usize,
    /// The next refresh asks an endpoint that is no member.
    asks_stranger: bool,
}

impl Schedule {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            due: now,
            ended: now,
            confirmed: None,
            error: None,
            failures: 0,
            tag: None,
            source: None,
            refreshes: 0,
            next_source: 0,
            asks_stranger: false,
        }
    }

    /// Handles a sign that leaders have changed.
    pub(super) fn handle_change(&mut self) {
        (self.tag, self.source, self.failures) = (None, None, 0);
        self.due = self.due.min(self.ended + FAILURE_INTERVAL);
    }

    /// Handles a sign that another cluster may be the primary.
    pub(super) fn handle_stranger(&mut self) {
        self.asks_stranger = true;
        self.handle_change();
    }

    /// Handles a call that cannot go to its leader. Returns true if the refresh is now due earlier.
    pub(super) fn handle_detour(&mut self) -> bool {
        let due = self.due.min(self.ended + DETOUR_INTERVAL);
        std::mem::replace(&mut self.due, due) != due
    }

    /// The node to ask. If the refresh fails or is cancelled, another one follows.
    pub(super) fn take_source(&mut self, map: &Map) -> Option<Arc<Node>> {
        // A node that is not ready may be cut off from the cluster.
        let doubt = |node: &Node| {
            let status = node.status();
            match status.check {
                Check::Ready => 0,
                Check::Unknown => u8::from(status.breaker.is_open()),
                Check::NotReady => 1,
                Check::Down => 2,
            }
        };
        let asks_stranger = std::mem::take(&mut self.asks_stranger);
        if let Some(source) = self.source.take()
            && !asks_stranger
            && self.refreshes < SAME_SOURCE_MAX
            && doubt(&source) == 0
        {
            self.refreshes += 1;
            return Some(source);
        }
        self.refreshes = 1;
        self.next_source = self.next_source.wrapping_add(1);
        let strangers = if asks_stranger && map.has_strangers() { map.members.len() } else { 0 };
        let known: Vec<_> = map.nodes().skip(strangers).collect();
        let best = rotated(&known, self.next_source).min_by_key(|node| doubt(node));
        best.map(|node| Arc::clone(node))
    }
}
