//! Refreshes the shard map (docs/rfd/0005).
//!
//! The request has the ETag of the current map, so that the response is 304 while nothing has changed. After a failure the known routes may
//! differ from the map, so the whole map is fetched from the next node. Another node is asked regularly in any case: a node that is cut
//! off from the cluster, but not from clients, would return its outdated map forever.

use std::sync::Arc;
use std::time::Duration;

use http::header::{ETAG, IF_NONE_MATCH, VIA};
use http::{HeaderValue, Method, StatusCode};
use ringfort_retry::RetrySafety;
use tokio::time::Instant;

use super::map::{Map, Unusable, rotated};
use super::node::{Check, Node};
use super::primary::Standing;
use super::state::{Mode, Routing, State};
use crate::cluster::Cluster;
use crate::encoding::call::{Answer, Bounds, Call};
use crate::encoding::wire;
use crate::execution::attempt::Attempt;

/// The interval between two refreshes after failures.
const FAILURE_INTERVAL: Duration = Duration::from_millis(200);
/// The interval while calls do not reach a leader directly.
const DETOUR_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of consecutive refreshes from the same node.
const SAME_SOURCE_MAX: u32 = 12;
/// The timeout of a refresh.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// When and where the map is fetched.
pub(super) struct Schedule {
    pub(super) due: Instant,
    /// When the last refresh ended, or when the running one will.
    ended: Instant,
    /// When a node last sent or confirmed the map.
    pub(super) confirmed: Option<Instant>,
    /// Why the last refresh failed.
    pub(super) error: Option<String>,
    /// The number of consecutive refreshes that failed.
    failures: u32,
    /// The ETag of the map, if the routes still agree with it.
    tag: Option<HeaderValue>,
    /// The node that provided the map. Other nodes may know other details, so their maps have other ETags.
    source: Option<Arc<Node>>,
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
    fn take_source(&mut self, map: &Map) -> Option<Arc<Node>> {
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

impl Routing {
    /// Refreshes the map if this is due and not under way. After a failure the current map stays in use.
    pub(super) async fn refresh(&self, timeout: Duration) {
        let Some((source, call)) = self.begin_fetch() else { return };
        let attempt = Attempt::new(&source.pool, &call, Bounds::new(self.options, timeout));
        let result = match Box::pin(attempt.run(|_| false)).await {
            Ok(answer) => self.take_answer(&source, &answer),
            Err(failure) => Err(failure.to_string()),
        };
        let (now, mut state) = (Instant::now(), self.lock());
        let schedule = &mut state.schedule;
        schedule.ended = now;
        schedule.error = result.err().map(|why| format!("{}: {why}", source.pool.endpoint()));
        if schedule.error.is_some() {
            schedule.failures = schedule.failures.saturating_add(1);
            schedule.due = now + (FAILURE_INTERVAL * schedule.failures).min(self.settings.interval);
        } else {
            (schedule.confirmed, schedule.source, schedule.failures) = (Some(now), Some(source), 0);
            schedule.due = now + self.settings.interval;
        }
    }

    fn begin_fetch(&self) -> Option<(Arc<Node>, Call)> {
        let (now, mut state) = (Instant::now(), self.lock());
        let State { map, schedule } = &mut *state;
        if now < schedule.due {
            return None;
        }
        schedule.ended = now + FETCH_TIMEOUT;
        schedule.due = schedule.ended;
        let mut call = Call::new(Method::GET, "/v1/cluster/map".into(), RetrySafety::Read);
        call.headers.extend(schedule.tag.clone().map(|tag| (IF_NONE_MATCH, tag)));
        Some((schedule.take_source(map)?, call))
    }

    fn take_answer(&self, source: &Node, answer: &Answer) -> Result<(), String> {
        if answer.status == StatusCode::NOT_MODIFIED {
            self.lock().schedule.tag.as_ref().ok_or("the routes changed during the refresh")?;
            source.status().is_foreign = false;
            return Ok(());
        }
        if !answer.status.is_success() {
            return Err(wire::refused(answer, RetrySafety::Read, 0).to_string());
        }
        let cluster: Cluster = wire::json(&answer.body)?;
        let standing = Standing::of_map(&answer.body)?;
        let names_router =
            |via: &HeaderValue| via.to_str().is_ok_and(|via| via.contains("ringfort-router"));
        let is_router = answer.headers.get_all(VIA).iter().any(names_router);
        let mut state = self.lock();
        if self.settings.mode == Mode::Monitored {
            state.map.follow(&cluster.cluster_id, standing);
        }
        let taken = state.map.take(&cluster, !is_router);
        source.status().is_foreign =
            self.is_monitored() && matches!(taken, Err(Unusable::Foreign(_)));
        source.status().is_familiar = taken.is_ok();
        taken.map_err(|why| why.to_string())?;
        state.schedule.tag = answer.headers.get(ETAG).cloned();
        Ok(())
    }
}
