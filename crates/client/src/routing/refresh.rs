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

use super::map::Unusable;
use super::node::Node;
use super::schedule::FAILURE_INTERVAL;
use super::standing::MapDocument;
use super::state::{Mode, Routing, State};
use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::execution::attempt::Attempt;
use crate::options::Bounds;

/// The timeout of a refresh.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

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
        let mut cluster: MapDocument = wire::json(&answer.body)?;
        let standing = cluster.mirror.take().unwrap_or_default();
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
