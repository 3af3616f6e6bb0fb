//! Sends the requests that [`Jobs`] asks for. They borrow nothing, so a task can finish them if the consumer's future is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{AbortRegistration, BoxFuture};
use futures_util::stream::FuturesUnordered;
use ringfort_types::Key;

use super::jobs::Jobs;
use super::settings::Settings;
use super::settlements::Receipts;
use crate::calls::messages::{Claimed, Delivery, MessageStream, Results, Route, Step};
use crate::calls::switchover::SwitchoverWait;
use crate::client::Client;
use crate::clock;
use crate::error::Error;

/// An extension that hangs must leave time for another one, but gets at least this long.
const EXTENSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);

pub(super) struct Requests {
    pub(super) jobs: Jobs,
    target: Arc<Target>,
    under_way: FuturesUnordered<BoxFuture<'static, Answered>>,
    /// Whether the consumer's future is gone, and a task has taken over.
    is_detached: bool,
}

struct Target {
    client: Client,
    stream: Key,
    group: String,
    lease: Duration,
    /// Keeps the client from repeating the last claim.
    is_ending: Arc<AtomicBool>,
    /// Whether an answer has shown the group. Later claims must not create the group again.
    has_seen_group: AtomicBool,
}

/// The end of a request.
enum Answered {
    Claim(Result<Claimed, Error>),
    Step(Receipts, Result<Results, Error>),
}

impl Requests {
    pub(super) fn new(stream: &MessageStream<'_>, group: &str, settings: Settings) -> Self {
        let target = Arc::new(Target {
            client: stream.client.twin(),
            stream: stream.name().clone(),
            group: group.to_owned(),
            lease: settings.lease,
            is_ending: Arc::default(),
            has_seen_group: AtomicBool::new(false),
        });
        let jobs =
            Jobs::new(settings, stream.client.options.timeout, SwitchoverWait::new(stream.client));
        Self { jobs, target, under_way: FuturesUnordered::new(), is_detached: false }
    }

    /// Begins the requests that are due, and handles the next answer or timer. Returns the deliveries whose handlers begin now, or an error
    /// that ends the consumer. Dropping this future loses nothing.
    pub(super) async fn advance(&mut self) -> Result<Vec<(Delivery, AbortRegistration)>, Error> {
        let (now, Self { jobs, target, under_way, .. }) = (clock::now(), self);
        target.is_ending.store(jobs.is_ending(), Ordering::Relaxed);
        if let Some((limit, wait)) = jobs.poll_claim(now) {
            under_way.push(Box::pin(Arc::clone(target).claim(limit, wait)));
        }
        while let Some(receipts) = jobs.poll_extension(now).or_else(|| jobs.poll_settlement(now)) {
            under_way.push(Box::pin(Arc::clone(target).step(receipts)));
        }
        tokio::select! {
            biased;
            Some(answered) = under_way.next() => match answered {
                Answered::Claim(result) => return jobs.handle_claim(clock::now(), result),
                Answered::Step(receipts, result) => jobs.handle_step(clock::now(), receipts, result)?,
            },
            () = clock::sleep_until(jobs.poll_timer(now)) => jobs.handle_timer(clock::now()),
        }
        Ok(Vec::new())
    }

    pub(super) fn log(&self, problem: &dyn std::fmt::Display) {
        let stream = self.target.stream.as_bytes().escape_ascii();
        tracing::warn!(%stream, group = %self.target.group, "{problem}");
    }

    async fn finish(mut self) {
        while !self.jobs.is_over() {
            if let Err(error) = self.advance().await {
                self.log(&error);
            }
            for warning in self.jobs.take_warnings() {
                self.log(&warning);
            }
        }
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.jobs.handle_drop();
        // Without a runtime, the jobs return when their leases end.
        if !self.is_detached
            && !self.jobs.is_over()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let rest = Self {
                jobs: std::mem::take(&mut self.jobs),
                target: Arc::clone(&self.target),
                under_way: std::mem::take(&mut self.under_way),
                is_detached: true,
            };
            runtime.spawn(rest.finish());
        }
    }
}

impl Target {
    async fn claim(self: Arc<Self>, limit: u32, wait: Duration) -> Answered {
        let mut route = Route {
            withdrawal: Some(Arc::clone(&self.is_ending)),
            ..Route::of_claim(&self.group, limit, self.lease, wait)
        };
        if self.has_seen_group.load(Ordering::Relaxed) {
            route.rest += "&create=false";
        }
        let result = self.client.stream(&self.stream).send_claim(route).await;
        if result.as_ref().is_ok_and(|claimed| claimed.group_exists) {
            self.has_seen_group.store(true, Ordering::Relaxed);
        }
        Answered::Claim(result)
    }

    async fn step(self: Arc<Self>, receipts: Receipts) -> Answered {
        let texts: Vec<_> = receipts.jobs.iter().map(|job| job.receipt.as_str()).collect();
        let timeout_max = match receipts.step {
            Step::Extend(lease) => (lease / 3).max(EXTENSION_TIMEOUT_MIN),
            Step::Ack | Step::Release { .. } | Step::ReleaseUnstarted => Duration::MAX,
        };
        let route = Route {
            timeout_max,
            withdrawal: Some(Arc::default()),
            ..receipts.step.route(&self.group, &texts)
        };
        let result = self.client.stream(&self.stream).results(route, texts.len()).await;
        Answered::Step(receipts, result)
    }
}
