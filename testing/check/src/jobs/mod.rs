//! Checks the history of a job queue: a stream with delays, extended leases, dead messages, retention and trimming.
//!
//! The history ends at a moment at which no group has a backlog, a pending message or a waiting one. The number of a claim rises with each
//! claim of the stream, so the deliveries of a message have a known order. A claim whose answer was lost is not in the history. Such a claim
//! can only postpone the next delivery, so every bound holds without it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::{Breach, Guarantee};

#[cfg(test)]
mod tests;

/// What the clients of one stream have done, and the state of the stream at the end.
#[derive(Clone, Debug, Default)]
pub struct JobHistory {
    /// The messages, from id 1 on.
    pub jobs: Vec<Job>,
    pub groups: Vec<JobGroup>,
    /// A trim may have removed the messages below this id.
    pub trimmed_before: u64,
    /// Whether the stream may have removed finished messages at some time.
    pub had_retention: bool,
    /// Whether the stream removes finished messages at the end.
    pub has_retention: bool,
    /// The ids of the messages that are stored at the end.
    pub stored: BTreeSet<u64>,
    /// By how many millionths a lease or a delay may be too short, because clocks drift.
    pub drift: u64,
}

/// The append of a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Job {
    /// The time of the first attempt.
    pub sent_us: u64,
    pub delay_ms: u64,
    pub ttl_ms: Option<u64>,
}

/// A consumer group whose settings never change.
#[derive(Clone, Debug)]
pub struct JobGroup {
    /// The first id of the group lies in this range. The id is uncertain if the answer to the group's creation was lost.
    pub start: RangeInclusive<u64>,
    /// The messages up to this id may have been removed before the group was created.
    pub created_at_id: u64,
    /// 0 means no limit.
    pub max_deliveries: u64,
    pub backoff_ms: u64,
    pub steps: Vec<JobStep>,
    /// The messages that are dead at the end, each with the number of its deliveries.
    pub dead: BTreeMap<u64, u64>,
    /// The group's count of missed messages at the end.
    pub missed: u64,
}

/// The part of a call that concerns one message.
#[derive(Clone, Copy, Debug)]
pub struct JobStep {
    pub id: u64,
    /// The claim that has delivered the message. It is 0 for a retry and a discard, which need no receipt.
    pub claim: u64,
    pub action: JobAction,
    pub outcome: JobOutcome,
    pub sent_us: u64,
    pub returned_us: u64,
}

/// What a [`JobStep`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobAction {
    /// `number` is the count of deliveries in the answer.
    Claim {
        number: u64,
        lease_ms: u64,
    },
    Extend {
        lease_ms: u64,
    },
    /// Without a delay, the group's backoff applies.
    Release {
        delay_ms: Option<u64>,
    },
    Ack,
    Retry,
    Discard,
    /// A discard with the condition that the message is delayed, so that no consumer has claimed it.
    Cancel,
    /// A discard with the condition that the message is waiting or dead, so that it has no lease.
    DiscardFailed,
}

impl JobAction {
    fn without_condition(self) -> Self {
        if matches!(self, Self::Cancel | Self::DiscardFailed) { Self::Discard } else { self }
    }
}

/// The answer to a [`JobStep`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    Accepted,
    /// The receipt or the id has matched no message.
    Refused,
    /// The whole call has failed without an effect.
    NotApplied,
    /// The call may take effect at any later time.
    Unknown,
}

/// How the messages of a correct history have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobEnds {
    /// This count and the next two are sums over all groups.
    pub finished: u64,
    pub dead: u64,
    pub missed: u64,
    /// The messages that only retention can have removed.
    pub removed_by_retention: u64,
}

/// Checks every delivery, and that each group has finished each message, has it as a dead message, or has counted it as missed.
///
/// # Errors
/// The first breach.
pub fn check_jobs(history: &JobHistory) -> Result<JobEnds, Breach> {
    let mut ends = JobEnds::default();
    for (number, group) in history.groups.iter().enumerate() {
        let in_group = |breach: Breach| Breach {
            what: format!("group {number}, which starts in {:?}: {}", group.start, breach.what),
            ..breach
        };
        ends.finished += check_group(history, group).map_err(in_group)?;
        ends.dead += group.dead.len() as u64;
        ends.missed += group.missed;
    }
    for (id, job) in (1..).zip(&history.jobs) {
        let is_dead = history.groups.iter().any(|group| group.dead.contains_key(&id));
        if history.stored.contains(&id) {
            if history.has_retention && !is_dead && !history.groups.is_empty() {
                Guarantee::Retained.broken(format!("message {id} is finished and still stored"))?;
            }
        } else if !history.may_lose(id, job) {
            if is_dead || !history.had_retention {
                Guarantee::Retained.broken(format!("message {id} is gone, dead: {is_dead}"))?;
            }
            ends.removed_by_retention += 1;
        }
    }
    Ok(ends)
}

/// Returns the number of messages that the group has certainly finished.
fn check_group(history: &JobHistory, group: &JobGroup) -> Result<u64, Breach> {
    let mut by_id = BTreeMap::<u64, Vec<JobStep>>::new();
    for step in &group.steps {
        by_id.entry(step.id).or_default().push(*step);
    }
    let (mut finished, mut missed_min, mut missed_max) = (0, 0, 0);
    for (id, job) in (1..).zip(&history.jobs) {
        let life = Life { history, group, id, job, steps: by_id.remove(&id).unwrap_or_default() };
        let end = life.check_deliveries().and_then(|()| life.end()).map_err(|breach| Breach {
            what: format!("message {id} {}: {job:?}, {:#?}", breach.what, life.steps),
            ..breach
        })?;
        match end {
            End::Finished => finished += 1,
            End::Missed => (missed_min, missed_max) = (missed_min + 1, missed_max + 1),
            End::PerhapsMissed => missed_max += 1,
            End::NotMissed => {}
        }
    }
    if !(missed_min..=missed_max).contains(&group.missed) {
        let what = format!("it counts {} instead of {missed_min} to {missed_max}", group.missed);
        Guarantee::MissedAreCounted.broken(what)?;
    }
    Ok(finished)
}

impl JobHistory {
    /// Whether a message may expire or be trimmed.
    fn may_lose(&self, id: u64, job: &Job) -> bool {
        job.ttl_ms.is_some() || id < self.trimmed_before
    }

    /// The earliest end of a lease or a delay that was requested at `sent_us`.
    fn after(&self, sent_us: u64, ms: u64) -> u64 {
        sent_us + ms * (1_000_000 - self.drift) / 1_000
    }
}

/// What has become of a message in a group.
enum End {
    Finished,
    Missed,
    PerhapsMissed,
    /// The message is dead, precedes the group's start, or was finished by a call whose answer was lost.
    NotMissed,
}

/// All steps of one group with one message.
struct Life<'a> {
    history: &'a JobHistory,
    group: &'a JobGroup,
    id: u64,
    job: &'a Job,
    steps: Vec<JobStep>,
}

impl Life<'_> {
    fn check_deliveries(&self) -> Result<(), Breach> {
        let mut claims = Vec::from_iter(self.steps.iter().filter_map(|step| match step.action {
            JobAction::Claim { number, .. } => Some((step, number)),
            _ => None,
        }));
        claims.sort_by_key(|(step, _)| step.claim);
        for &(claim, number) in &claims {
            self.check_delivery(claim, number)?;
        }
        let mut retries = self.possible(JobAction::Retry).count();
        for (&(one, number), &(next, next_number)) in claims.iter().zip(claims.iter().skip(1)) {
            let is_acknowledged = self.accepted(JobAction::Ack).any(|ack| ack.claim == one.claim);
            if one.claim == next.claim || is_acknowledged {
                return Guarantee::Leased.broken(format!("returns after claim {}", one.claim));
            }
            let (earliest_us, guarantee) = self.earliest_return(one, number);
            if next.returned_us < earliest_us {
                return guarantee
                    .broken(format!("is in claim {} before {earliest_us}", next.claim));
            }
            if next_number <= number {
                if retries == 0 {
                    return Guarantee::DeliveryLimit.broken("has lost its count".into());
                }
                retries -= 1;
            }
        }
        Ok(())
    }

    fn check_delivery(&self, claim: &JobStep, number: u64) -> Result<(), Breach> {
        if self.id < *self.group.start.start() {
            return Guarantee::NotEarly.broken("precedes the start of the group".into());
        }
        if claim.returned_us < self.history.after(self.job.sent_us, self.job.delay_ms) {
            return Guarantee::NotEarly.broken("is delivered during its delay".into());
        }
        if self.is_last(number - 1) {
            return Guarantee::DeliveryLimit.broken("is delivered too often".into());
        }
        if self.accepted(JobAction::Discard).any(|discard| discard.returned_us < claim.sent_us) {
            return Guarantee::Leased.broken("is delivered after it was discarded".into());
        }
        let lease_end_us = self.lease_end(claim);
        let mut discards = self.accepted(JobAction::Discard);
        if discards.any(|discard| discard.action == JobAction::Cancel) {
            return Guarantee::Leased.broken("is cancelled, although it was claimed".into());
        }
        let is_wronged = self
            .steps_of(claim)
            .any(|step| step.outcome == JobOutcome::Refused && step.returned_us < lease_end_us);
        let mut discards = self.possible(JobAction::Discard);
        if is_wronged && discards.all(|discard| discard.action != JobAction::Discard) {
            return Guarantee::Leased.broken("has a valid receipt that is refused".into());
        }
        Ok(())
    }

    /// The earliest time of the delivery that follows `claim`, and the guarantee that an earlier delivery would break.
    fn earliest_return(&self, claim: &JobStep, number: u64) -> (u64, Guarantee) {
        // A dead message returns as soon as it is retried.
        let after_pause = |from_us, delay_ms: Option<u64>| match self.is_last(number) {
            true => from_us,
            false => self.history.after(from_us, delay_ms.unwrap_or_else(|| self.backoff(number))),
        };
        let lapsed_us = after_pause(self.lease_end(claim), None);
        let released = self.steps_of(claim).find_map(|step| match (step.action, step.outcome) {
            (JobAction::Release { delay_ms }, JobOutcome::Accepted) => {
                Some(after_pause(step.sent_us, delay_ms))
            }
            (JobAction::Release { delay_ms }, JobOutcome::Unknown) => {
                Some(after_pause(step.sent_us, delay_ms).min(lapsed_us))
            }
            _ => None,
        });
        released.map_or((lapsed_us, Guarantee::Leased), |at_us| (at_us, Guarantee::NotEarly))
    }

    fn end(&self) -> Result<End, Breach> {
        let (group, id) = (self.group, self.id);
        let finishes =
            self.accepted(JobAction::Ack).count() + self.accepted(JobAction::Discard).count();
        let dead = group.dead.get(&id);
        if finishes + usize::from(dead.is_some()) > 1 {
            Guarantee::Leased
                .broken(format!("is finished {finishes} times, and dead: {dead:?}"))?;
        }
        if let Some(&deliveries) = dead {
            if deliveries != group.max_deliveries {
                Guarantee::DeliveryLimit
                    .broken(format!("is dead after {deliveries} deliveries"))?;
            }
            return Ok(End::NotMissed);
        }
        if finishes > 0 {
            return Ok(End::Finished);
        }
        if id < *group.start.start() {
            return Ok(End::NotMissed);
        }
        let is_gone = !self.history.stored.contains(&id);
        let was_claimed = self.steps.iter().any(|step| step.claim > 0);
        let may_precede_group =
            !was_claimed && (id < *group.start.end() || is_gone && id <= group.created_at_id);
        let may_be_lost = is_gone && self.history.may_lose(id, self.job);
        let may_be_finished =
            self.possible(JobAction::Ack).chain(self.possible(JobAction::Discard)).next().is_some();
        match (may_precede_group, may_be_lost, may_be_finished) {
            (true, ..) | (_, true, true) => Ok(End::PerhapsMissed),
            (_, true, false) => Ok(End::Missed),
            (_, false, true) => Ok(End::NotMissed),
            (_, false, false) => {
                let guarantee = if is_gone { Guarantee::Retained } else { Guarantee::AtLeastOnce };
                Err(Breach { guarantee, what: format!("is not finished, and gone: {is_gone}") })
            }
        }
    }

    /// The time until which a delivery is leased at least, unless its consumer ends the lease.
    fn lease_end(&self, claim: &JobStep) -> u64 {
        let ends = self.steps_of(claim).filter_map(|step| match (step.action, step.outcome) {
            (
                JobAction::Claim { lease_ms, .. } | JobAction::Extend { lease_ms },
                JobOutcome::Accepted,
            ) => Some(self.history.after(step.sent_us, lease_ms)),
            _ => None,
        });
        ends.max().unwrap_or(0)
    }

    fn backoff(&self, deliveries: u64) -> u64 {
        (self.group.backoff_ms << (deliveries - 1).min(32)).min(3_600_000)
    }

    /// Whether a message is dead after so many failed deliveries.
    fn is_last(&self, deliveries: u64) -> bool {
        (1..=deliveries).contains(&self.group.max_deliveries)
    }

    fn steps_of(&self, claim: &JobStep) -> impl Iterator<Item = &JobStep> {
        let claim = claim.claim;
        self.steps.iter().filter(move |step| step.claim == claim)
    }

    fn accepted(&self, action: JobAction) -> impl Iterator<Item = &JobStep> {
        self.possible(action).filter(|step| step.outcome == JobOutcome::Accepted)
    }

    /// The steps of a kind that may have taken effect, with or without a condition.
    fn possible(&self, action: JobAction) -> impl Iterator<Item = &JobStep> {
        let may_apply =
            |step: &&JobStep| matches!(step.outcome, JobOutcome::Accepted | JobOutcome::Unknown);
        self.steps
            .iter()
            .filter(move |step| step.action.without_condition() == action)
            .filter(may_apply)
    }
}
