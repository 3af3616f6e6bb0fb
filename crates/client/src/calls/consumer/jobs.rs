//! The jobs that a consumer holds, and the requests that they need. Times are those of [`clock`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration};
use ringfort_types::Outcome;

use super::settings::Settings;
use super::warning::ConsumerWarning;
use crate::calls::messages::{Claimed, Delivery, Results, Step};
use crate::calls::switchover::SwitchoverWait;
use crate::clock;
use crate::error::{Error, Failure};

/// How long one claim waits for a message.
const WAIT: Duration = Duration::from_secs(10);
/// The longest pause during an outage.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Jobs {
    settings: Settings,
    /// The jobs whose handlers run, by their receipts.
    running: HashMap<String, Running>,
    /// The jobs that wait for their acknowledgement or release.
    finished: Vec<(Step, Job)>,
    /// The number of jobs in the acknowledgement or release that is under way.
    settling: usize,
    claims: Lane,
    extensions: Lane,
    settlements: Lane,
    delivered: u64,
    /// The group's total of missed messages. `None` before the first answer.
    missed: Option<u64>,
    is_ending: bool,
    /// Whether a failure was reported, and no request has succeeded since.
    is_failing: bool,
    switchover: SwitchoverWait,
    warnings: Vec<ConsumerWarning>,
}

/// One kind of request, of which one is under way at a time.
#[derive(Default)]
struct Lane {
    is_busy: bool,
    /// No request begins before this time.
    not_before: Duration,
}

struct Running {
    id: u64,
    cancellation: AbortHandle,
    /// When the handler is cancelled. `None`: the lease is not extended.
    deadline: Option<Duration>,
    /// How the job is given back if it fails. `None`: it returns when its lease ends.
    release: Option<Step>,
}

pub(super) struct Job {
    id: u64,
    pub(super) receipt: String,
    /// An earlier request for this step may have been applied.
    is_in_doubt: bool,
}

/// The content of an acknowledgement, an extension or a release.
pub(super) struct Receipts {
    pub(super) step: Step,
    pub(super) jobs: Vec<Job>,
}

impl Lane {
    fn is_ready(&self, now: Duration) -> bool {
        !self.is_busy && self.not_before <= now
    }
}

impl Jobs {
    pub(super) fn new(settings: Settings, switchover: SwitchoverWait) -> Self {
        Self { settings, switchover, is_ending: settings.limit == 0, ..Self::default() }
    }

    /// Claims no further message.
    pub(super) fn end(&mut self) {
        self.is_ending = true;
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_ending && !self.claims.is_busy && self.held() == 0
    }

    pub(super) fn take_warnings(&mut self) -> Vec<ConsumerWarning> {
        std::mem::take(&mut self.warnings)
    }

    /// The limit and the wait of a claim for all free places.
    pub(super) fn poll_claim(&mut self, now: Duration) -> Option<(u32, Duration)> {
        let free = self.settings.concurrency.saturating_sub(self.held()) as u64;
        let limit = free.min(self.settings.limit.saturating_sub(self.delivered));
        if self.is_ending || limit == 0 || !self.claims.is_ready(now) {
            return None;
        }
        self.claims.is_busy = true;
        // The first claim does not wait, so that missed messages are reported at the start.
        let waits = self.settings.waits && self.missed.is_some();
        Some((u32::try_from(limit).unwrap_or(u32::MAX), if waits { WAIT } else { Duration::ZERO }))
    }

    /// The extension of all leases, every third of a lease.
    pub(super) fn poll_extension(&mut self, now: Duration) -> Option<Receipts> {
        if !self.extensions.is_ready(now) {
            return None;
        }
        let extended = self.running.iter().filter(|(_, job)| job.deadline.is_some());
        let jobs: Vec<_> = extended
            .map(|(receipt, job)| Job { id: job.id, receipt: receipt.clone(), is_in_doubt: false })
            .collect();
        if jobs.is_empty() {
            return None;
        }
        let lease = self.settings.lease;
        self.extensions = Lane { is_busy: true, not_before: now.saturating_add(lease / 3) };
        Some(Receipts { step: Step::Extend(lease), jobs })
    }

    /// The step of the job that has finished first, for all jobs that need the same step.
    pub(super) fn poll_settlement(&mut self, now: Duration) -> Option<Receipts> {
        let step = self.finished.first().filter(|_| self.settlements.is_ready(now))?.0;
        let same = self.finished.extract_if(.., |(other, _)| *other == step);
        let jobs: Vec<_> = same.map(|(_, job)| job).collect();
        (self.settlements.is_busy, self.settling) = (true, jobs.len());
        Some(Receipts { step, jobs })
    }

    /// When a handler times out, or a request may become due that was not due at `polled`.
    pub(super) fn next_timer(&self, polled: Duration) -> Duration {
        let lanes = [&self.claims, &self.extensions, &self.settlements];
        let pauses = lanes.into_iter().map(|lane| lane.not_before).filter(|end| *end > polled);
        let deadlines = self.running.values().filter_map(|job| job.deadline);
        pauses.chain(deadlines).min().unwrap_or(Duration::MAX)
    }

    pub(super) fn handle_timer(&mut self, now: Duration) {
        for job in self.running.values_mut() {
            if job.deadline.take_if(|deadline| *deadline <= now).is_some() {
                job.cancellation.abort();
                self.warnings.push(ConsumerWarning::TimedOut(job.id));
            }
        }
    }

    /// Handles the end of a handler.
    pub(super) fn handle_result(&mut self, receipt: String, is_done: bool) {
        let Some(Running { id, release, .. }) = self.running.remove(&receipt) else { return };
        let step = if is_done { Some(Step::Ack) } else { release };
        self.finished.extend(step.map(|step| (step, Job { id, receipt, is_in_doubt: false })));
    }

    /// Returns the deliveries whose handlers begin now.
    pub(super) fn handle_claim(
        &mut self,
        now: Duration,
        result: Result<Claimed, Error>,
    ) -> Result<Vec<(Delivery, AbortRegistration)>, Error> {
        self.claims.is_busy = false;
        let Claimed { items, expired, missed, backoff } = match result {
            Ok(claimed) => claimed,
            Err(error) if self.may_pass(now, &error) => {
                self.claims.not_before = now + clock::jittered(PAUSE);
                self.report_failure(error);
                return Ok(Vec::new());
            }
            Err(error) => return Err(error),
        };
        self.is_failing = false;
        self.switchover.handle_primary();
        self.warnings.extend(expired.into_iter().map(ConsumerWarning::Expired));
        if self.missed.replace(missed).unwrap_or(0) < missed {
            self.warnings.push(ConsumerWarning::Missed(missed));
        }
        if self.is_ending {
            for Delivery { message, receipt, .. } in items.into_iter().filter(|_| backoff.is_some())
            {
                let job = Job { id: message.id, receipt, is_in_doubt: false };
                self.finished.push((Step::ReleaseUnstarted, job));
            }
            return Ok(Vec::new());
        }
        self.delivered += items.len() as u64;
        self.is_ending =
            self.delivered >= self.settings.limit || items.is_empty() && !self.settings.waits;
        if self.running.values().all(|job| job.deadline.is_none()) {
            self.extensions.not_before = now.saturating_add(self.settings.lease / 3);
        }
        Ok(items.into_iter().map(|delivery| self.begin(now, delivery, backoff)).collect())
    }

    /// Returns an error only if it ends the consumer.
    pub(super) fn handle_step(
        &mut self,
        now: Duration,
        Receipts { step, jobs }: Receipts,
        result: Result<Results, Error>,
    ) -> Result<(), Error> {
        if result.is_ok() {
            self.is_failing = false;
            self.switchover.handle_primary();
        }
        if matches!(step, Step::Extend(_)) {
            self.handle_extension(now, &jobs, result);
            return Ok(());
        }
        (self.settlements.is_busy, self.settling) = (false, 0);
        match result {
            Ok(Results { found, may_be_repeated }) if step == Step::Ack && !may_be_repeated => {
                let refused = jobs.iter().zip(found).filter(|(job, ok)| !ok && !job.is_in_doubt);
                self.warnings.extend(refused.map(|(job, _)| ConsumerWarning::AckRefused(job.id)));
            }
            Ok(_) => {}
            // A consumer that ends does not wait for the end of an outage.
            Err(error) if self.may_pass(now, &error) && !self.is_ending => {
                let is_open = error.outcome() == Some(Outcome::Unknown);
                let again =
                    |job: Job| (step, Job { is_in_doubt: job.is_in_doubt || is_open, ..job });
                self.finished.extend(jobs.into_iter().map(again));
                self.settlements.not_before = now + clock::jittered(PAUSE);
                self.report_failure(error);
            }
            Err(error) if step == Step::Ack && !error.is_transient() => return Err(error),
            Err(error) if lacks_route(&error) => {}
            Err(error) => {
                let error = Arc::new(error);
                let warning = |job: &Job| ConsumerWarning::Unsettled(job.id, Arc::clone(&error));
                self.warnings.extend(jobs.iter().map(warning));
            }
        }
        Ok(())
    }

    /// Whether a failure may end by itself.
    fn may_pass(&mut self, now: Duration, error: &Error) -> bool {
        error.is_transient() || self.switchover.explains(now, error)
    }

    fn handle_extension(&mut self, now: Duration, jobs: &[Job], result: Result<Results, Error>) {
        self.extensions.is_busy = false;
        let found = match result {
            Ok(results) => Some(results.found),
            Err(error) if lacks_route(&error) => None,
            Err(error) => {
                let retry_at = now + clock::jittered(PAUSE);
                self.extensions.not_before = self.extensions.not_before.min(retry_at);
                return self.report_failure(error);
            }
        };
        for (position, job) in jobs.iter().enumerate() {
            // The handler may have ended meanwhile.
            let Some(running) = self.running.get_mut(&job.receipt) else { continue };
            match found.as_ref().map(|found| found[position]) {
                Some(true) => continue,
                Some(false) => {
                    running.cancellation.abort();
                    self.warnings.push(ConsumerWarning::LeaseLost(job.id));
                }
                None => {}
            }
            (running.deadline, running.release) = (None, None);
        }
    }

    /// `backoff`: that of the group, if the cluster can extend and release.
    fn begin(
        &mut self,
        now: Duration,
        delivery: Delivery,
        backoff: Option<Duration>,
    ) -> (Delivery, AbortRegistration) {
        let (cancellation, registration) = AbortHandle::new_pair();
        let deadline = backoff.map(|_| now.saturating_add(self.settings.timeout()));
        let delay = self.settings.retry_delay(delivery.deliveries);
        let release = backoff.map(|backoff| Step::Release(backoff.is_zero().then_some(delay)));
        let running = Running { id: delivery.message.id, cancellation, deadline, release };
        self.running.insert(delivery.receipt.clone(), running);
        (delivery, registration)
    }

    fn held(&self) -> usize {
        self.running.len() + self.finished.len() + self.settling
    }

    fn report_failure(&mut self, error: Error) {
        if !std::mem::replace(&mut self.is_failing, true) {
            self.warnings.push(ConsumerWarning::Retrying(error));
        }
    }
}

/// A router of version 0.2.0 passes on claims, but neither extensions nor releases.
fn lacks_route(error: &Error) -> bool {
    matches!(&error.failure, Failure::Refused(rejection) if matches!(rejection.status, 404 | 405))
}
