//! What the clients of the queue share: the time, the random choices, and the history of their calls.

use ringfort_check::{JobAction, JobHistory, JobOutcome, JobStep};
use ringfort_request::{
    Claimed, ConsumeStep, Matched, MessageState, Receipt, SettleIf, StreamAnswer,
};
use ringfort_sim_random::Random;

use super::call::{Call, Task};

#[derive(Debug)]
pub(super) struct Scene {
    pub(super) random: Random,
    pub(super) now: u64,
    /// The faults have ended.
    pub(super) is_healed: bool,
    /// The history is complete, and all clients stop.
    pub(super) is_over: bool,
    /// The id of the latest acknowledged append.
    pub(super) appended: u64,
    /// The number of messages that answered trims have removed.
    pub(super) trimmed: u64,
    /// The generation of the stream, once it has a group.
    pub(super) generation: u64,
    pub(super) history: JobHistory,
}

impl Scene {
    pub(super) fn new(random: Random, drift: u64) -> Self {
        let history = JobHistory { drift, ..JobHistory::default() };
        Self {
            random,
            now: 0,
            is_healed: false,
            is_over: false,
            appended: 0,
            trimmed: 0,
            generation: 0,
            history,
        }
    }

    /// Chooses the idempotency key of a call, and records the call's steps with an unknown outcome.
    pub(super) fn begin(&mut self, task: Task) -> Call {
        let (mut key, mut steps) = (None, 0..0);
        if let Task::Append(id, _) = task {
            key = Some(format!("task.{id}"));
        } else if let Task::Step(Some(group), step) = &task
            && !self.is_for_other_stream(step)
            && let Some((action, receipts)) = action_of(step)
        {
            let recorded = &mut self.history.groups[*group].steps;
            steps = recorded.len()..recorded.len() + receipts.len();
            recorded.extend(receipts.iter().map(|&Receipt { id, claim }| JobStep {
                id,
                claim,
                action,
                outcome: JobOutcome::Unknown,
                sent_us: self.now / 1_000,
                returned_us: u64::MAX,
            }));
            // Remembered answers may fill their memory, and the queue has to drain even then.
            key = (!self.is_healed && self.random.one_in(6))
                .then(|| format!("step.{group}.{}", steps.start));
        }
        Call { task, key, sent: self.now, attempts: 0, is_in_doubt: false, steps }
    }

    /// Records that no attempt of a call has had an effect.
    pub(super) fn record_failure(&mut self, call: &Call) {
        if let Task::Step(Some(group), _) = call.task
            && !call.steps.is_empty()
        {
            let steps = &mut self.history.groups[group].steps[call.steps.clone()];
            steps.iter_mut().for_each(|step| step.outcome = JobOutcome::NotApplied);
        }
    }

    /// # Errors
    /// The answer does not fit the call.
    pub(super) fn record_answer(
        &mut self,
        call: &Call,
        answer: &StreamAnswer,
    ) -> Result<(), String> {
        let returned_us = self.now / 1_000 + 1;
        if let Task::Step(_, step @ ConsumeStep::SettleIf(settle)) = &call.task {
            check_condition(settle, self.is_for_other_stream(step), &answer.clone().into())?;
        }
        match &call.task {
            Task::Step(
                Some(group),
                ConsumeStep::Claim(claim) | ConsumeStep::ClaimExisting(claim),
            ) => {
                for item in Claimed::from(answer.clone()).items {
                    if item.value != item.id.to_string() || item.deliveries == 0 {
                        return Err(format!("the claim has delivered {item:?}"));
                    }
                    self.history.groups[*group].steps.push(JobStep {
                        id: item.id,
                        claim: item.claim,
                        action: JobAction::Claim {
                            number: item.deliveries,
                            lease_ms: claim.lease_ms,
                        },
                        outcome: JobOutcome::Accepted,
                        sent_us: call.sent / 1_000,
                        returned_us,
                    });
                }
            }
            Task::Step(Some(group), _) if !call.steps.is_empty() => {
                let answer = Matched::from(answer.clone());
                if answer.found.len() != call.steps.len() {
                    return Err(format!("the results are {:?}", answer.found));
                }
                let steps = &mut self.history.groups[*group].steps[call.steps.clone()];
                for (step, found) in steps.iter_mut().zip(&answer.found) {
                    step.outcome = if *found { JobOutcome::Accepted } else { JobOutcome::Refused };
                    step.returned_us = returned_us;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether a step requires another generation. Such a step is not recorded, so the history explains none of its effects.
    fn is_for_other_stream(&self, step: &ConsumeStep) -> bool {
        matches!(step, ConsumeStep::SettleIf(it) if ![0, self.generation].contains(&it.generation))
    }
}

/// Fails if an answer has refused a message that meets the condition, or is wrong about the generation.
fn check_condition(settle: &SettleIf, is_replaced: bool, answer: &Matched) -> Result<(), String> {
    let is_wronged = answer.refusals().flatten().any(|state| state == settle.state());
    if is_wronged || answer.is_replaced != is_replaced {
        return Err(format!("the answer is {answer:?}"));
    }
    Ok(())
}

/// What a step does, and with which messages. `None`: the step names no messages.
fn action_of(step: &ConsumeStep) -> Option<(JobAction, Vec<Receipt>)> {
    let without_claim = |ids: &[u64]| ids.iter().map(|&id| Receipt { id, claim: 0 }).collect();
    Some(match step {
        ConsumeStep::Ack(ack) => (JobAction::Ack, ack.receipts.clone()),
        ConsumeStep::Extend(extend) => {
            (JobAction::Extend { lease_ms: extend.lease_ms }, extend.receipts.clone())
        }
        ConsumeStep::Release(release) => {
            (JobAction::Release { delay_ms: release.delay_ms }, release.receipts.clone())
        }
        ConsumeStep::Retry(listed) => (JobAction::Retry, without_claim(&listed.ids)),
        ConsumeStep::Discard(listed) => (JobAction::Discard, without_claim(&listed.ids)),
        ConsumeStep::SettleIf(settle) => {
            let action = match settle.state() {
                _ if settle.is_retry => JobAction::Retry,
                MessageState::Delayed => JobAction::Cancel,
                MessageState::Waiting | MessageState::Dead => JobAction::DiscardFailed,
                _ => JobAction::Discard,
            };
            (action, without_claim(&settle.ids))
        }
        _ => return None,
    })
}
