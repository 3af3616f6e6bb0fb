//! The jobs that a consumer holds, and the requests that they need. Times are those of [`clock`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration};
use ringfort_types::{Outcome, format_duration};

use super::handler::JobEnd;
use super::settings::Settings;
use super::settlements::{Job, Receipts, Settlements};
use super::warning::{ConsumerWarning, Reminder};
use crate::calls::messages::{Claimed, Delivery, Results, Step};
use crate::calls::switchover::SwitchoverWait;
use crate::clock;
use crate::error::{Error, Failure};

/// How long one claim waits for a message. The time is short, because a consumer that ends awaits the answer.
const WAIT: Duration = Duration::from_secs(1);
/// How long a consumer that was stopped waits for answers after its last handler.
const FAREWELL: Duration = Duration::from_secs(10);
/// A request without an answer for this long is reported as an outage. The request continues, because its link may merely be slow.
const SILENCE: Duration = Duration::from_secs(6);
/// The longest pause during an outage.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Jobs {
    settings: Settings,
    /// The jobs whose handlers run, by their receipts.
    running: HashMap<String, Running>,
    finished: Settlements,
    claims: Lane,
    extensions: Lane,
    /// No acknowledgement or release begins before this time.
    settle_at: Duration,
    delivered: u64,
    /// The group's total of missed messages. `None` before the first answer.
    missed: Option<u64>,
    is_ending: bool,
    /// [`FAREWELL`], but at least the client's timeout unless the caller has stopped the consumer.
    farewell: Duration,
    /// When the requests that are under way count as unanswered.
    overdue_at: HashMap<Kind, Duration>,
    /// When a consumer that ends abandons its requests.
    abandon_at: Option<Duration>,
    /// That of the latest claim that named a generation.
    generation: Option<u64>,
    /// The kind of request with which the present outage has begun.
    outage: Option<(Kind, Reminder)>,
    fullness: Reminder,
    switchover: SwitchoverWait,
    warnings: Vec<ConsumerWarning>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Claim,
    Extension,
    Settlement,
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
    /// When the handler is cancelled. `None`: that has happened, and the lease is no longer extended.
    deadline: Option<Duration>,
    /// When the job is delivered again if it fails. `None`: after the group's backoff.
    retry_delay: Option<Duration>,
    has_lost_lease: bool,
    has_timed_out: bool,
}

impl Lane {
    fn is_ready(&self, now: Duration) -> bool {
        !self.is_busy && self.not_before <= now
    }
}

impl Jobs {
    pub(super) fn new(
        settings: Settings,
        call_timeout: Duration,
        switchover: SwitchoverWait,
    ) -> Self {
        let farewell = FAREWELL.max(call_timeout);
        Self { settings, switchover, farewell, is_ending: settings.limit == 0, ..Self::default() }
    }

    /// Claims no further message.
    pub(super) fn end(&mut self) {
        (self.is_ending, self.farewell) = (true, FAREWELL);
    }

    /// Also cancels the running handlers.
    pub(super) fn interrupt(&mut self) {
        self.end();
        for job in self.running.values() {
            job.cancellation.abort();
        }
    }

    /// Ends the consumer after all its handlers were dropped.
    pub(super) fn handle_drop(&mut self) {
        self.end();
        for receipt in Vec::from_iter(self.running.keys().cloned()) {
            self.handle_result(receipt, &JobEnd::<()>::Interrupted);
        }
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

    pub(super) fn poll_settlement(&mut self, now: Duration) -> Option<Receipts> {
        if now < self.settle_at { None } else { self.finished.poll_request() }
    }

    /// When a deadline passes, or a request may become due that is not due now.
    pub(super) fn poll_timer(&mut self, now: Duration) -> Duration {
        if self.is_ending && self.running.is_empty() {
            self.abandon_at =
                Some(self.abandon_at.unwrap_or(Duration::MAX).min(now + self.farewell));
        }
        let kinds = [
            (Kind::Claim, self.claims.is_busy),
            (Kind::Extension, self.extensions.is_busy),
            (Kind::Settlement, self.finished.is_busy()),
        ];
        for (kind, _) in kinds.into_iter().filter(|(_, is_busy)| *is_busy) {
            self.overdue_at.entry(kind).or_insert(now + SILENCE);
        }
        let pauses = [self.claims.not_before, self.extensions.not_before, self.settle_at];
        let deadlines = self.running.values().filter_map(|job| job.deadline).chain(self.abandon_at);
        let deadlines = deadlines.chain(self.overdue_at.values().copied());
        pauses.into_iter().filter(|end| *end > now).chain(deadlines).min().unwrap_or(Duration::MAX)
    }

    pub(super) fn handle_timer(&mut self, now: Duration) {
        for job in self.running.values_mut() {
            if job.deadline.take_if(|deadline| *deadline <= now).is_some() {
                job.cancellation.abort();
                job.has_timed_out = true;
                self.warnings.push(ConsumerWarning::TimedOut(job.id));
            }
        }
        for (kind, _) in Vec::from_iter(self.overdue_at.extract_if(|_, time| *time <= now)) {
            self.report_failure(now, kind, unanswered(SILENCE));
        }
        if self.abandon_at.is_some_and(|end| end <= now) {
            self.claims.is_busy = false;
            let jobs = std::mem::take(&mut self.finished).into_jobs();
            self.report_unsettled(jobs, unanswered(self.farewell));
        }
    }

    /// Handles the end of a handler.
    pub(super) fn handle_result<E>(&mut self, receipt: String, end: &JobEnd<E>) {
        let Some(job) = self.running.remove(&receipt) else { return };
        let failed = |error: &str| Step::release(job.retry_delay, Some(error));
        let step = match end {
            JobEnd::Done => Step::Ack,
            _ if job.has_lost_lease => return,
            _ if job.has_timed_out && !matches!(end, JobEnd::Unstarted) => {
                let timeout = format_duration(self.settings.timeout());
                let note = if let JobEnd::Cancelled(note) = end { note.as_str() } else { "" };
                let error = format!("the job was cancelled at its timeout of {timeout}\n{note}");
                failed(error.trim_end())
            }
            JobEnd::Failed(error) | JobEnd::Fatal(error, _) => failed(error),
            JobEnd::Interrupted
            | JobEnd::Cancelled(_)
            | JobEnd::NotStarted(_)
            | JobEnd::Unstarted => Step::ReleaseUnstarted,
        };
        self.finished.push(step, Job { id: job.id, receipt, is_in_doubt: false });
    }

    /// Returns the deliveries whose handlers begin now.
    pub(super) fn handle_claim(
        &mut self,
        now: Duration,
        result: Result<Claimed, Error>,
    ) -> Result<Vec<(Delivery, AbortRegistration)>, Error> {
        self.claims.is_busy = false;
        self.overdue_at.remove(&Kind::Claim);
        let claimed = match result {
            Ok(claimed) => claimed,
            Err(error) if self.may_pass(now, &error) => {
                self.claims.not_before = now + clock::jittered(PAUSE);
                if !self.is_ending {
                    self.report_failure(now, Kind::Claim, error);
                }
                return Ok(Vec::new());
            }
            Err(error) => return Err(error),
        };
        self.handle_success(Kind::Claim);
        self.report_group(now, &claimed);
        let Claimed { items, backoff, .. } = claimed;
        if self.is_ending {
            for Delivery { message, receipt, .. } in items {
                let job = Job { id: message.id, receipt, is_in_doubt: false };
                self.finished.push(Step::ReleaseUnstarted, job);
            }
            return Ok(Vec::new());
        }
        self.delivered += items.len() as u64;
        self.is_ending =
            self.delivered >= self.settings.limit || items.is_empty() && !self.settings.waits;
        if self.running.values().all(|job| job.deadline.is_none()) {
            self.extensions.not_before = now.saturating_add(self.settings.lease / 3);
        }
        Ok(items
            .into_iter()
            .map(|delivery| self.begin(now, delivery, backoff.unwrap_or_default()))
            .collect())
    }

    /// Returns an error only if it ends the consumer.
    pub(super) fn handle_step(
        &mut self,
        now: Duration,
        Receipts { step, jobs }: Receipts,
        result: Result<Results, Error>,
    ) -> Result<(), Error> {
        if matches!(step, Step::Extend(_)) {
            self.handle_extension(now, &jobs, result);
            return Ok(());
        }
        self.finished.handle_end(&step);
        self.overdue_at.remove(&Kind::Settlement);
        if result.is_ok() {
            self.handle_success(Kind::Settlement);
        }
        match result {
            Ok(Results { found, may_be_repeated }) if step == Step::Ack && !may_be_repeated => {
                let refused = jobs.iter().zip(found).filter(|(job, ok)| !ok && !job.is_in_doubt);
                self.warnings.extend(refused.map(|(job, _)| ConsumerWarning::AckRefused(job.id)));
            }
            Ok(_) => {}
            Err(error) if self.may_pass(now, &error) => {
                for mut job in jobs {
                    job.is_in_doubt |= error.outcome() == Some(Outcome::Unknown);
                    self.finished.push(step.clone(), job);
                }
                self.settle_at = now + clock::jittered(PAUSE);
                self.report_failure(now, Kind::Settlement, error);
            }
            Err(error) if step == Step::Ack => return Err(error),
            Err(error) => self.report_unsettled(jobs.into_iter(), error),
        }
        Ok(())
    }

    /// Whether a failure may end by itself.
    fn may_pass(&mut self, now: Duration, error: &Error) -> bool {
        error.is_transient() || self.switchover.explains(now, error)
    }

    fn handle_extension(&mut self, now: Duration, jobs: &[Job], result: Result<Results, Error>) {
        self.extensions.is_busy = false;
        self.overdue_at.remove(&Kind::Extension);
        let found = match result {
            Ok(results) => {
                self.handle_success(Kind::Extension);
                results.found
            }
            Err(error) => {
                let retry_at = now + clock::jittered(PAUSE);
                self.extensions.not_before = self.extensions.not_before.min(retry_at);
                return self.report_failure(now, Kind::Extension, error);
            }
        };
        for (job, _) in jobs.iter().zip(found).filter(|(_, is_found)| !is_found) {
            // The handler may have ended meanwhile.
            let Some(running) = self.running.get_mut(&job.receipt) else { continue };
            running.cancellation.abort();
            (running.deadline, running.has_lost_lease) = (None, true);
            self.warnings.push(ConsumerWarning::LeaseLost(job.id));
        }
    }

    /// `backoff` is that of the group.
    fn begin(
        &mut self,
        now: Duration,
        delivery: Delivery,
        backoff: Duration,
    ) -> (Delivery, AbortRegistration) {
        let (cancellation, registration) = AbortHandle::new_pair();
        let running = Running {
            id: delivery.message.id,
            cancellation,
            deadline: Some(now.saturating_add(self.settings.timeout())),
            retry_delay: backoff.is_zero().then(|| self.settings.retry_delay(delivery.deliveries)),
            has_lost_lease: false,
            has_timed_out: false,
        };
        self.running.insert(delivery.receipt.clone(), running);
        (delivery, registration)
    }

    fn held(&self) -> usize {
        self.running.len() + self.finished.len()
    }

    /// An outage lasts while the requests that have failed first are still being repeated, even if other requests succeed.
    fn handle_success(&mut self, kind: Kind) {
        self.switchover.handle_primary();
        self.outage.take_if(|(failed, _)| match *failed {
            failed if failed == kind => true,
            Kind::Claim => self.is_ending,
            Kind::Extension => self.running.is_empty(),
            Kind::Settlement => self.finished.len() == 0,
        });
    }

    fn report_failure(&mut self, now: Duration, kind: Kind, error: Error) {
        let (_, reminder) = self.outage.get_or_insert((kind, Reminder::default()));
        if reminder.poll(now) {
            self.warnings.push(ConsumerWarning::Retrying(error));
        }
    }

    fn report_unsettled(&mut self, jobs: impl Iterator<Item = Job>, error: Error) {
        let error = Arc::new(error);
        self.warnings
            .extend(jobs.map(|job| ConsumerWarning::Unsettled(job.id, Arc::clone(&error))));
    }

    fn report_group(&mut self, now: Duration, claimed: &Claimed) {
        let Claimed { generation, missed, full, .. } = *claimed;
        if generation != 0
            && self.generation.replace(generation).is_some_and(|old| old != generation)
        {
            self.missed = None;
            self.warnings.push(ConsumerWarning::StreamReplaced);
        }
        self.warnings.extend(claimed.expired.iter().copied().map(ConsumerWarning::Expired));
        if self.missed.replace(missed).unwrap_or(0) < missed {
            self.warnings.push(ConsumerWarning::Missed(missed));
        }
        if full && self.fullness.poll(now) {
            self.warnings.push(ConsumerWarning::GroupFull);
        }
    }
}

fn unanswered(after: Duration) -> Error {
    let failure = Failure::TimedOut { after, sent: true };
    Error { endpoint: None, failure, outcome: Some(Outcome::Unknown), attempts: 1 }
}
