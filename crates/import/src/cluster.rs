//! The cluster that is copied from or to: which of its failed calls are repeated, and when.
//!
//! The client gives a call a few seconds. A copy may have run for an hour, so it waits longer: for an election, or for a node to restart.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::time::Duration;

use ringfort_client::{Client, ConnectError, Error, Failure, Quota};
use ringfort_request::{Backoff, is_transient};
use ringfort_types::{Code, Outcome};
use tokio::time::Instant;

use crate::host::Host;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// Failures that last this long are shown, and then again at this interval.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// A client of the cluster, and what all calls of one import or export share.
pub struct Cluster {
    pub(crate) client: Client,
    pub(crate) host: Rc<dyn Host>,
    pub(crate) retry_for: Duration,
    has_succeeded: Cell<bool>,
    last_notice: Cell<Option<Instant>>,
}

/// The failures of one request since its last progress.
#[derive(Default)]
pub(crate) struct Streak {
    since: Option<Instant>,
    failures: u32,
}

impl Cluster {
    /// `retry_for` is how long a call is repeated while the cluster is overloaded or unavailable.
    pub fn new(client: Client, host: Rc<dyn Host>, retry_for: Duration) -> Self {
        Self {
            client,
            host,
            retry_for,
            has_succeeded: Cell::new(false),
            last_notice: Cell::new(None),
        }
    }

    /// Repeats a call while its failure may pass. Also returns whether an earlier attempt may have been applied.
    pub(crate) async fn call<T>(
        &self,
        call: impl AsyncFn(&Client) -> Result<T, Error>,
    ) -> Result<(T, bool), Error> {
        self.prepare(call).await.inspect(|_| self.has_succeeded.set(true))
    }

    /// As [`Self::call`], for a call that copies nothing, so that its success does not count as progress.
    pub(crate) async fn prepare<T>(
        &self,
        call: impl AsyncFn(&Client) -> Result<T, Error>,
    ) -> Result<(T, bool), Error> {
        let (mut streak, mut is_repeated) = (Streak::default(), false);
        loop {
            match Box::pin(self.attempt(&call)).await {
                Err(error) if self.wait(&mut streak, &error).await => {
                    is_repeated |= error.outcome() != Some(Outcome::NotApplied);
                }
                result => return Ok((result?, is_repeated)),
            }
        }
    }

    /// Makes a call, and repeats it only while its server starts.
    pub(crate) async fn attempt<T>(
        &self,
        call: impl AsyncFn(&Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let begun = Instant::now();
        loop {
            match call(&self.client).await {
                Err(error) if self.host.awaits_start(&self.client, begun, &error).await => {}
                result => return result,
            }
        }
    }

    pub(crate) fn handle_progress(&self, streak: &mut Streak) {
        self.has_succeeded.set(true);
        *streak = Streak::default();
    }

    /// Waits before the next attempt. Returns false at once if the failure is permanent, or the time for retries has run out.
    pub(crate) async fn wait(&self, streak: &mut Streak, error: &Error) -> bool {
        let failing_for = streak.since.get_or_insert_with(Instant::now).elapsed();
        if !self.may_pass(error) || failing_for >= self.retry_for {
            return false;
        }
        let is_due = self.last_notice.get().is_none_or(|last| last.elapsed() >= NOTICE_AFTER);
        if failing_for >= NOTICE_AFTER && is_due {
            self.last_notice.set(Some(Instant::now()));
            self.host.warn_of_retries(error, self.retry_for);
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

/// The caches that the user can see.
pub(crate) async fn caches(client: &Client) -> Result<Vec<Quota>, Error> {
    Ok(quotas(client).await?.into_iter().filter(is_cache).collect())
}

pub(crate) fn is_cache(quota: &Quota) -> bool {
    quota.when_full == "evict"
}

/// The quotas that the user can see. An import also has to work through a proxy that passes only some routes.
pub(crate) async fn quotas(client: &Client) -> Result<Vec<Quota>, Error> {
    match client.quotas().await {
        Ok(all) => Ok(all.quotas),
        Err(error) if lacks_route(&error) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn lacks_route(error: &Error) -> bool {
    matches!(error.failure, Failure::Malformed(_))
        || matches!(error.code(), Some(Code::RouteNotFound | Code::PermissionDenied))
}
