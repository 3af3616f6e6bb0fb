//! The changes that the nodes and the operator make to the record of the backups. `now_ms` is the present time on the changing node.

use super::record::{HOUR, MINUTE, text};
use super::{BackupRun, BackupsView, GoodBackup, Proof, Schedule, ScheduledBackup, WantedBackup};

/// A change that a [`Scheduler`](super::Scheduler) asks for. It checks its conditions again, because the record may have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The node takes the run that is due. A cluster without a schedule gets the default schedule.
    Claim {
        node: String,
        /// The stored run on which the decision rests.
        replaces: Option<BackupRun>,
        /// That run counts as failed, because its node runs but has not reported.
        is_silent: bool,
    },
    /// The sign of life of a node's run.
    Progress { node: String, has_advanced: bool, problem: Option<String> },
    /// The node's run has ended.
    End {
        node: String,
        /// `None`: the run was interrupted, and is due again at once.
        result: Option<Result<(), String>>,
    },
    /// A continuous run works again. Such a run does not end when it succeeds.
    ForgetFailures,
    /// The first backup of a mirror waits for the copy, and must not count as late meanwhile.
    Postpone,
    /// The node has looked for the files of this stored backup.
    Checked { node: String, backup: ScheduledBackup, proof: Proof },
}

impl BackupsView {
    pub fn apply(&mut self, change: &Change, now_ms: u64) {
        match change {
            Change::Claim { node, replaces, is_silent } => {
                if self.schedule.is_none() {
                    self.set_schedule(Schedule::default(), now_ms);
                }
                if self.run == *replaces && self.active().is_some() {
                    self.claim(node, *is_silent, now_ms);
                }
            }
            Change::Progress { node, has_advanced, problem } => {
                let Some(run) = self.run_of(node) else { return };
                (run.seen_unix_ms, run.problem) = (Some(now_ms), problem.as_deref().map(text));
                // A backup that fails at its end again and again must become overdue.
                if *has_advanced && run.failures == 0 || run.progress_unix_ms.is_none() {
                    run.progress_unix_ms = Some(now_ms);
                }
            }
            Change::End { node, result } => self.end(node, result.as_ref(), now_ms),
            Change::ForgetFailures => self.run.iter_mut().for_each(forget_failures),
            Change::Postpone => self.scheduled_unix_ms = now_ms,
            Change::Checked { node, backup, proof } => self.note_proof(node, backup, proof, now_ms),
        }
    }

    /// Sets the schedule, and forgets the backups by hand that have stopped. Setting the same schedule again changes nothing else.
    pub fn set_schedule(&mut self, schedule: Schedule, now_ms: u64) {
        self.manual
            .retain(|backup| backup.is_running(now_ms) && backup.seen_unix_ms <= now_ms + MINUTE);
        if self.schedule != Some(schedule) {
            (self.schedule, self.scheduled_unix_ms) = (Some(schedule), now_ms);
        }
    }

    /// Forgets all backups, so that the next scheduled backup is due at once.
    pub fn forget_backups(&mut self, now_ms: u64) {
        self.run = None;
        self.forget_good_backups(now_ms);
    }

    pub(super) fn forget_good_backups(&mut self, now_ms: u64) {
        (self.last_good, self.last_scheduled, self.wanted) = (None, None, None);
        if self.schedule.is_some() {
            self.scheduled_unix_ms = now_ms;
        }
    }

    /// Takes a backup as the last good one, unless a newer one is known.
    pub(super) fn offer(&mut self, backup: GoodBackup, now_ms: u64) {
        // Reports can overtake each other. A time in the future comes from a wrong clock, and is replaced.
        let is_older =
            |known: &GoodBackup| known.unix_ms <= backup.unix_ms || known.unix_ms > now_ms;
        if self.last_good.as_ref().is_none_or(is_older) {
            self.last_good = Some(backup);
        }
    }

    /// Notes that a backup cannot be restored any more.
    pub(super) fn lose(&mut self, name: &str, reason: &str, now_ms: u64) {
        if self.last_scheduled.take_if(|last| last.backup.name == name).is_some() {
            self.losses = Some(self.losses.unwrap_or(0).saturating_add(1));
            let wanted = WantedBackup {
                since_unix_ms: now_ms,
                reason: text(reason),
                ..WantedBackup::default()
            };
            self.wanted.get_or_insert(wanted);
        }
        if self.last_good.take_if(|good| good.name == name).is_some() {
            self.last_good = self
                .last_scheduled
                .clone()
                .and_then(|last| last.proven_unix_ms.map(|_| last.backup));
        }
    }

    fn note_proof(&mut self, node: &str, checked: &ScheduledBackup, proof: &Proof, now_ms: u64) {
        let Some(last) = self.last_scheduled.as_mut().filter(|last| *last == checked) else {
            return;
        };
        let backup = &checked.backup;
        match proof {
            Proof::Whole => {
                let was_withdrawn = last.proven_unix_ms.replace(now_ms).is_none();
                (last.node, last.problem) = (node.to_owned(), None);
                self.losses.take_if(|_| now_ms.abs_diff(backup.unix_ms) > HOUR);
                if was_withdrawn {
                    self.offer(backup.clone(), now_ms);
                }
            }
            Proof::Lost(why) if last.node == node => {
                self.lose(&backup.name, &format!("on node {node}, {why}"), now_ms);
            }
            Proof::Lost(why) => {
                let reason = format!(
                    "node {} has stopped checking the last backup, and on node {node}, {why}",
                    last.node
                );
                self.lose(&backup.name, &reason, now_ms);
            }
            Proof::Unknown(_) | Proof::NodeIsLost => {
                let why = match proof {
                    Proof::Unknown(why) => format!("on node {node}, {why}"),
                    _ => format!("the backup may be on a disk of the lost node {}", last.node),
                };
                (last.proven_unix_ms, last.problem) = (None, Some(text(&why)));
                self.last_good.take_if(|good| good.name == backup.name);
            }
        }
    }

    fn claim(&mut self, node: &str, is_silent: bool, now_ms: u64) {
        if let Some(runner) = self.runner().filter(|_| is_silent).map(str::to_owned) {
            self.end(&runner, Some(&Err("the backup has stopped reporting".into())), now_ms);
        }
        self.wanted.iter_mut().for_each(|wanted| wanted.has_begun = true);
        let last = self.run.take().unwrap_or_default();
        self.run = Some(BackupRun {
            node: node.to_owned(),
            began_unix_ms: now_ms,
            ended_unix_ms: None,
            is_interrupted: false,
            seen_unix_ms: Some(now_ms),
            progress_unix_ms: last.progress_unix_ms.or(Some(now_ms)),
            problem: None,
            ..last
        });
    }

    fn end(&mut self, node: &str, result: Option<&Result<(), String>>, now_ms: u64) {
        // The backup lacks a closed range, or its report was lost. As a failure, the run is repeated with growing pauses.
        let unreported = Err("no complete backup was reported: see the node's log".into());
        let is_still_wanted = self.wanted.as_ref().is_some_and(|wanted| wanted.has_begun);
        let result = result
            .map(|result| if result.is_ok() && is_still_wanted { &unreported } else { result });
        let Some(run) = self.run_of(node) else { return };
        (run.ended_unix_ms, run.problem) = (Some(now_ms), None);
        match result {
            None => run.is_interrupted = true,
            Some(Ok(())) => forget_failures(run),
            Some(Err(reason)) => {
                run.failures = run.failures.saturating_add(1);
                run.reason = text(&format!("on node {node}, {reason}"));
            }
        }
    }

    /// The run that is under way on a node.
    fn run_of(&mut self, node: &str) -> Option<&mut BackupRun> {
        self.run.as_mut().filter(|run| run.node == node && run.ended_unix_ms.is_none())
    }
}

fn forget_failures(run: &mut BackupRun) {
    (run.failures, run.reason) = (0, String::new());
}
