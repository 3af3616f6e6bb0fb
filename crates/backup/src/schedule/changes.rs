//! The changes that the schedulers make to the record of the backups. `now_ms` is the present time on the changing node.

use ringfort_status::backups::{
    BackupRun, BackupsView, GoodBackup, LostBackup, Schedule, ScheduledBackup, WantedBackup,
};

use super::Proof;

pub(super) const HOUR: u64 = 3_600_000;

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
    /// The node has a target, although the record says that no node has one.
    HasTarget,
    /// The node has looked for the files of this stored backup.
    Checked { node: String, backup: ScheduledBackup, proof: Proof },
}

impl Change {
    /// Makes the change in the newest record.
    pub fn apply(&self, record: &mut BackupsView, now_ms: u64) {
        match self {
            Self::Claim { node, replaces, is_silent } => {
                if record.schedule.is_none() {
                    record.set_schedule(Schedule::default(), now_ms);
                }
                if record.run == *replaces && record.active().is_some() {
                    claim(record, node, *is_silent, now_ms);
                }
            }
            Self::Progress { node, has_advanced, problem } => {
                let Some(run) = run_of(record, node) else { return };
                (run.seen_unix_ms, run.problem) = (Some(now_ms), problem.as_deref().map(text));
                // A backup that fails at its end again and again must become overdue.
                if *has_advanced && run.failures == 0 || run.progress_unix_ms.is_none() {
                    run.progress_unix_ms = Some(now_ms);
                }
            }
            Self::End { node, result } => end(record, node, result.as_ref(), now_ms),
            Self::ForgetFailures => record.run.iter_mut().for_each(forget_failures),
            Self::Postpone => record.scheduled_unix_ms = now_ms,
            Self::HasTarget => record.lacks_target = false,
            Self::Checked { node, backup, proof } => {
                note_proof(record, node, backup, proof, now_ms);
            }
        }
    }
}

/// Takes a backup as the last good one, unless a newer one is known.
pub(super) fn offer(record: &mut BackupsView, backup: GoodBackup, now_ms: u64) {
    // Reports can overtake each other. A time in the future comes from a wrong clock, and is replaced.
    let is_older = |known: &GoodBackup| known.unix_ms <= backup.unix_ms || known.unix_ms > now_ms;
    if record.last_good.as_ref().is_none_or(is_older) {
        record.last_good = Some(backup);
    }
}

/// Notes that a backup cannot be restored any more.
pub(super) fn lose(record: &mut BackupsView, name: &str, reason: &str, now_ms: u64) {
    if record.last_scheduled.take_if(|last| last.backup.name == name).is_some() {
        record.losses = Some(record.losses.unwrap_or(0).saturating_add(1));
        let wanted =
            WantedBackup { since_unix_ms: now_ms, reason: text(reason), ..WantedBackup::default() };
        record.wanted.get_or_insert(wanted);
    }
    if record.last_good.take_if(|good| good.name == name).is_some() {
        record.last_good =
            record.last_scheduled.clone().and_then(|last| last.proven_unix_ms.map(|_| last.backup));
    }
}

fn note_proof(
    record: &mut BackupsView,
    node: &str,
    checked: &ScheduledBackup,
    proof: &Proof,
    now_ms: u64,
) {
    let (backup, is_newest) = (&checked.backup, record.last_scheduled.is_some());
    let remaining = record.lost.as_mut().and_then(|lost| lost.remaining.as_mut());
    let Some(last) = record.last_scheduled.as_mut().or(remaining).filter(|last| *last == checked)
    else {
        return;
    };
    match proof {
        Proof::Whole => {
            let was_withdrawn = last.proven_unix_ms.replace(now_ms).is_none();
            (last.node, last.problem) = (node.to_owned(), None);
            record.losses.take_if(|_| is_newest && now_ms.abs_diff(backup.unix_ms) > HOUR);
            if is_newest && was_withdrawn {
                offer(record, backup.clone(), now_ms);
            }
        }
        Proof::Lost(why, older) => {
            let reason = match last.node == node {
                true => format!("on node {node}, {why}"),
                false => format!(
                    "node {} has stopped checking the last backup, and on node {node}, {why}",
                    last.node
                ),
            };
            lose(record, &backup.name, &reason, now_ms);
            let lost =
                record.lost.get_or_insert(LostBackup { reason: text(&reason), remaining: None });
            lost.remaining = older.as_deref().map(|older| ScheduledBackup {
                node: node.to_owned(),
                proven_unix_ms: Some(now_ms),
                ..older.clone()
            });
        }
        Proof::Unknown(_) | Proof::NodeIsLost => {
            let why = match proof {
                Proof::Unknown(why) => format!("on node {node}, {why}"),
                _ => format!("the backup may be on a disk of the lost node {}", last.node),
            };
            (last.proven_unix_ms, last.problem) = (None, Some(text(&why)));
            record.last_good.take_if(|good| good.name == backup.name);
        }
    }
}

fn claim(record: &mut BackupsView, node: &str, is_silent: bool, now_ms: u64) {
    if let Some(runner) = record.runner().filter(|_| is_silent).map(str::to_owned) {
        end(record, &runner, Some(&Err("the backup has stopped reporting".into())), now_ms);
    }
    record.wanted.iter_mut().for_each(|wanted| wanted.has_begun = true);
    let last = record.run.take().unwrap_or_default();
    record.run = Some(BackupRun {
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

fn end(record: &mut BackupsView, node: &str, result: Option<&Result<(), String>>, now_ms: u64) {
    // The backup lacks a closed range, or its report was lost. As a failure, the run is repeated with growing pauses.
    let unreported = Err("no complete backup was reported: see the node's log".into());
    let is_still_wanted = record.wanted.as_ref().is_some_and(|wanted| wanted.has_begun);
    let result =
        result.map(|result| if result.is_ok() && is_still_wanted { &unreported } else { result });
    let Some(run) = run_of(record, node) else { return };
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
fn run_of<'a>(record: &'a mut BackupsView, node: &str) -> Option<&'a mut BackupRun> {
    record.run.as_mut().filter(|run| run.node == node && run.ended_unix_ms.is_none())
}

fn forget_failures(run: &mut BackupRun) {
    (run.failures, run.reason) = (0, String::new());
}

/// A text as the record keeps it: short, and safe for a terminal.
pub(super) fn text(given: &str) -> String {
    given.chars().filter(|char| !char.is_control()).take(500).collect()
}
