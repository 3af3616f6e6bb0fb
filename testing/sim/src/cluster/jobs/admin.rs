//! Creates the groups one after the other, retries and discards messages with and without conditions, changes the retention, and trims. At the end it runs the audit.

use std::collections::BTreeMap;

use ringfort_check::JobGroup;
use ringfort_request::{
    Configured, ConsumeStep, GroupListing, GroupPage, GroupSettings, MessageIds, MessageState,
    SettleIf, StreamAnswer, StreamPart, Trim, Trimmed,
};
use ringfort_sim_random::Random;

use super::audit::Audit;
use super::call::{Call, Task};
use super::scene::Scene;
use super::{GROUPS, Next, Role};
use crate::cluster::mix::{MILLI, about};

const CONDITIONS: [MessageState; 4] =
    [MessageState::Delayed, MessageState::Pending, MessageState::Waiting, MessageState::Dead];

#[derive(Debug)]
pub(super) struct Admin {
    groups_wanted: usize,
    changes_retention: bool,
    /// A trim excuses the loss of all earlier messages. So trims end at this time, and many seeds have none.
    trims_until: u64,
    has_stream: bool,
    /// The settings of the group that is being created, and the last acknowledged id before the first attempt.
    creating: Option<(GroupSettings, u64)>,
    /// A group, and the dead messages that were just listed for it.
    listed: (usize, Vec<u64>),
    audit: Audit,
}

impl Admin {
    /// `length` is the time with faults.
    pub(super) fn new(random: &mut Random, length: u64) -> Self {
        Self {
            groups_wanted: 1 + random.index(GROUPS.len()),
            changes_retention: !random.one_in(4),
            trims_until: if random.one_in(2) { random.between(length / 2, length) } else { 0 },
            has_stream: false,
            creating: None,
            listed: (0, Vec::new()),
            audit: Audit::default(),
        }
    }

    fn choose_settings(scene: &mut Scene) -> GroupSettings {
        let random = &mut scene.random;
        let starts = [0, 0, GroupSettings::END, random.between(1, scene.appended + 5)];
        let max_deliveries = [0, 1, 2, 4][random.index(4)];
        // Without a limit of deliveries, a backoff could outlast the run.
        let has_backoff = max_deliveries > 0 && !random.one_in(3);
        let backoff_ms = if has_backoff { random.between(1, 500) } else { 0 };
        GroupSettings {
            start: starts[random.index(starts.len())],
            max_deliveries,
            backoff_ms,
            has_jitter: false,
        }
    }

    fn choose_task(&mut self, scene: &mut Scene) -> Task {
        let Scene { random, history, .. } = scene;
        if !self.listed.1.is_empty() {
            let mut ids = self.listed.1.split_off(0);
            ids.drain(..ids.len().saturating_sub(1 + random.index(3)));
            let is_retry = !random.one_in(4);
            return Task::Step(
                Some(self.listed.0),
                settle(scene, is_retry, ids, MessageState::Dead),
            );
        }
        let group = random.index(history.groups.len());
        let recent = scene.appended.saturating_sub(random.below(12));
        match random.below(8) {
            0 if self.changes_retention => {
                let removes = !random.one_in(4);
                history.had_retention |= removes;
                Task::Step(None, ConsumeStep::RemoveFinished(removes))
            }
            1 | 2 if scene.now < self.trims_until => {
                history.trimmed_before = history.trimmed_before.max(recent);
                Task::Step(None, ConsumeStep::Trim(Trim { before: recent, keep: random.below(6) }))
            }
            3 | 4 => {
                let ids = Vec::from_iter(recent..recent + 3);
                let state = CONDITIONS[random.index(CONDITIONS.len())];
                Task::Step(Some(group), settle(scene, false, ids, state))
            }
            _ => {
                self.listed.0 = group;
                let after = scene.appended.saturating_sub(random.below(100));
                Task::Read(Some(StreamPart::Dead(GroupPage {
                    group: GROUPS[group].into(),
                    after,
                    after_time: 0,
                })))
            }
        }
    }
}

impl Role for Admin {
    fn next(&mut self, scene: &mut Scene) -> Next {
        let groups = scene.history.groups.len();
        if self.creating.is_none() && self.has_stream && !scene.is_healed {
            let is_due = groups == 0 || groups < self.groups_wanted && scene.random.one_in(10);
            self.creating = is_due.then(|| (Self::choose_settings(scene), scene.appended));
        }
        Next::Call(match self.creating {
            Some((settings, _)) => Task::Step(Some(groups), ConsumeStep::Configure(settings)),
            None if scene.is_healed => self.audit.next(scene),
            None if !self.has_stream => Task::Step(None, ConsumeStep::Create(())),
            None => self.choose_task(scene),
        })
    }

    fn handle(
        &mut self,
        scene: &mut Scene,
        call: &Call,
        answer: StreamAnswer,
    ) -> Result<u64, String> {
        if self.audit.has_begun() {
            return self.audit.handle(scene, answer);
        }
        if let Some((settings, appended)) = self.creating.take() {
            let answer = Configured::from(answer);
            scene.generation = answer.stream.generation;
            scene.history.groups.push(created(settings, appended, &answer));
            return Ok(MILLI);
        }
        self.has_stream = true;
        match call.task {
            Task::Step(_, ConsumeStep::Trim(_)) => scene.trimmed += Trimmed::from(answer).count,
            Task::Read(_) => {
                self.listed.1 =
                    GroupListing::from(answer).items.iter().map(|item| item.id).collect();
            }
            _ => {}
        }
        Ok(about(&mut scene.random, 400 * MILLI))
    }
}

/// A retry or a discard. Most require this state, and some a generation that the stream does not have.
fn settle(scene: &mut Scene, is_retry: bool, ids: Vec<u64>, state: MessageState) -> ConsumeStep {
    let generation = match scene.random.below(8) {
        0..3 if is_retry => return ConsumeStep::Retry(MessageIds { ids }),
        0..3 => return ConsumeStep::Discard(MessageIds { ids }),
        3 => 0,
        4 => scene.generation + 1,
        _ => scene.generation,
    };
    ConsumeStep::SettleIf(SettleIf { is_retry, ids, generation, state: Some(state.into()) })
}

/// The record of a new group. `appended` is the last acknowledged id before the first attempt to create the group.
fn created(settings: GroupSettings, appended: u64, answer: &Configured) -> JobGroup {
    let end = answer.stream.last_id + 1;
    JobGroup {
        start: match settings.start {
            GroupSettings::END if answer.is_created => end..=end,
            GroupSettings::END => appended + 1..=end,
            start => start.max(1)..=start.max(1),
        },
        created_at_id: answer.stream.last_id,
        max_deliveries: settings.max_deliveries,
        backoff_ms: settings.backoff_ms,
        steps: Vec::new(),
        dead: BTreeMap::new(),
        missed: 0,
    }
}
