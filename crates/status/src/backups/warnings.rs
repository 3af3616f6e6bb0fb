//! Judges the record of the backups, for the status, the doctor and the alerts.

use std::fmt;
use std::time::Duration;

use ringfort_types::format_duration;

use super::record::{HOUR, MINUTE};
use super::{BackupsView, LostBackup, ManualBackup, ScheduledBackup};

/// A continuous backup reports at least every 6 minutes.
const CONTINUOUS_AGE_MS: u64 = 15 * MINUTE;
/// A running backup gives a sign of life every minute.
const SILENT_MS: u64 = 3 * MINUTE;

const BY_HAND: &str = "make a backup now with `ringfort backup create backups/`";

/// Something about the backups that the operator has to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupProblem {
    /// What is wrong.
    pub summary: String,
    /// What the operator can do.
    pub remedy: String,
}

impl fmt::Display for BackupProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut remedy = self.remedy.chars();
        let first = remedy.next().unwrap_or_default().to_ascii_uppercase();
        write!(f, "{}. {first}{}", self.summary, remedy.as_str())
    }
}

impl BackupsView {
    /// Whether the schedule is on, and its last good backup is too old or unproven.
    #[must_use]
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.is_too_old(now_ms) || self.active().and(self.unproven(now_ms)).is_some()
    }

    fn is_too_old(&self, now_ms: u64) -> bool {
        let Some(schedule) = self.active() else { return false };
        let good = self.last_good.as_ref().map_or(0, |good| good.unix_ms);
        let is_following = schedule.continuous
            && good >= self.scheduled_unix_ms.max(self.gap_unix_ms.unwrap_or(0))
            && self.run.as_ref().is_some_and(|run| good >= run.began_unix_ms);
        let age_max = if is_following {
            CONTINUOUS_AGE_MS
        } else {
            (schedule.every_ms + schedule.every_ms / 2).max(CONTINUOUS_AGE_MS)
        };
        // The full backup at the beginning may take many hours, as long as it advances.
        let progress =
            self.run.as_ref().and_then(|run| run.progress_unix_ms).filter(|_| schedule.continuous);
        let age = now_ms.saturating_sub(good.max(self.scheduled_unix_ms));
        age > age_max
            || progress.is_some_and(|at| age.min(now_ms.saturating_sub(at)) > CONTINUOUS_AGE_MS)
    }

    /// Each problem with its remedy, as one text.
    #[must_use]
    pub fn warnings(&self, now_ms: u64) -> Vec<String> {
        self.problems(now_ms).iter().map(ToString::to_string).collect()
    }

    /// What the operator has to know.
    #[must_use]
    pub fn problems(&self, now_ms: u64) -> Vec<BackupProblem> {
        let mut all = Vec::from_iter(self.lost.iter().map(|lost| self.loss(lost)));
        if self.active().is_some() {
            all.extend(self.schedule_problems(now_ms).into_iter().flatten());
        }
        all.extend(self.manual.iter().filter_map(|backup| backup.problem(now_ms)));
        if self.lacks_target && self.active().is_some() {
            all.push(problem(
                "no node has the setting backup.target, so the schedule makes no backup",
                "set backup.target on the nodes, and restart them one at a time",
            ));
        } else if self.due_ms(now_ms).is_some_and(|due| due > 0 && now_ms > due + MINUTE) {
            all.push(problem(
                "no node has begun the backup that is due",
                "set backup.target on the nodes, check that the target does not hang, or run `ringfort backup schedule --off`",
            ));
        }
        if let Some(why) = &self.retention_problem {
            all.push(problem(
                format!("older backups are not deleted: {why}"),
                "correct that cause. The next backup tries to delete them again",
            ));
        }
        if self.is_too_old(now_ms) {
            let age = match self.last_good.as_ref().map(|good| good.unix_ms) {
                None => "there is no good backup".into(),
                Some(0) => {
                    "the age of the last good backup is unknown, because a clock was wrong".into()
                }
                Some(unix_ms) => {
                    let age = Duration::from_secs(now_ms.saturating_sub(unix_ms) / MINUTE * 60);
                    format!("the last good backup is {} old", format_duration(age))
                }
            };
            all.push(problem(
                age,
                format!("follow the other warnings about backups, or {BY_HAND}"),
            ));
        }
        if self.gap_unix_ms.is_some_and(|gap| now_ms.abs_diff(gap) < HOUR) {
            let reason = self.gap_reason.as_ref().map_or_default(|reason| format!(": {reason}"));
            all.push(problem(
                format!("a continuous backup has had a gap within the last hour, and has begun again{reason}"),
                // Only the backup knows the cause, so the reason has the remedy if there is one.
                "you cannot restore to a time within the gap. This warning ends an hour after the gap",
            ));
        }
        if let Some(good) = self.last_good.as_ref().filter(|good| good.lacks_encryption) {
            all.push(problem(
                format!("the backup {} is not encrypted, although other backups in its target are", good.name),
                "set backup.key_file on every node that has backup.target, and pass --key-file to `ringfort backup create`",
            ));
        }
        all
    }

    fn loss(&self, LostBackup { reason, remaining }: &LostBackup) -> BackupProblem {
        let rest = match remaining {
            None => "The nodes have found no older backup".into(),
            Some(ScheduledBackup { backup, problem: None, .. }) => {
                format!("The newest backup that remains in the target is {}", backup.name)
            }
            Some(ScheduledBackup { backup, problem: Some(why), .. }) => {
                format!("It is unknown whether the older backup {} remains: {why}", backup.name)
            }
        };
        let remedy = match self.active() {
            Some(_) => "find out what has deleted or changed the files. The schedule makes a new backup by itself".into(),
            None => format!(
                "run `ringfort backup schedule --on`, or {BY_HAND}. To dismiss this warning instead, run `ringfort backup schedule --off`"
            ),
        };
        problem(format!("the newest scheduled backup is lost: {reason}. {rest}"), remedy)
    }

    /// The last scheduled backup, if its latest check has failed, or no node has checked it for an hour.
    #[must_use]
    pub fn unproven(&self, now_ms: u64) -> Option<&ScheduledBackup> {
        let is_old = |proven_ms| now_ms.saturating_sub(proven_ms) > HOUR;
        self.last_scheduled.as_ref().filter(|last| last.proven_unix_ms.is_none_or(is_old))
    }

    /// The problems of a schedule that is on.
    fn schedule_problems(&self, now_ms: u64) -> [Option<BackupProblem>; 4] {
        let failed = self.run.as_ref().filter(|run| run.failures > 0).map(|run| {
            problem(
                format!("the scheduled backup failed, and will be retried: {}", run.reason),
                "correct that cause, or backup.target. The nodes then retry by themselves, within an hour",
            )
        });
        let stalled = self.run.as_ref().filter(|_| self.runner().is_some()).and_then(|run| {
            let why = silence(run.seen_unix_ms?, now_ms).or_else(|| run.problem.clone())?;
            Some(problem(
                format!("the scheduled backup on node {} makes no progress: {why}", run.node),
                "check the node and its target. The backup begins again by itself, on another node if possible",
            ))
        });
        // A loss has a warning of its own.
        let wanted = self.wanted.as_ref().filter(|it| it.after_restore || self.lost.is_none());
        let wanted = wanted.map(|wanted| {
            problem(
                format!("a new backup is needed, and the schedule will make it: {}", wanted.reason),
                "wait until that backup is complete",
            )
        });
        let unlisted = self.last_scheduled.as_ref().filter(|last| last.problem.is_some());
        let unproven = unlisted.or(self.unproven(now_ms)).map(|last| {
            let unchecked = || format!("node {} has not checked its files recently", last.node);
            let (name, why) = (&last.backup.name, last.problem.clone().unwrap_or_else(unchecked));
            problem(
                format!("it is unknown whether the backup {name} can be restored, so it does not count as good: {why}"),
                "check backup.target and backup.key_file on the nodes",
            )
        });
        [failed, stalled, wanted, unproven]
    }
}

impl ManualBackup {
    /// Whether the process has neither failed nor fallen silent.
    #[must_use]
    pub fn is_running(&self, now_ms: u64) -> bool {
        !self.has_failed && silence(self.seen_unix_ms, now_ms).is_none()
    }

    fn problem(&self, now_ms: u64) -> Option<BackupProblem> {
        let silence = silence(self.seen_unix_ms, now_ms).filter(|_| !self.has_failed);
        let (state, remedy) = match self.is_running(now_ms) {
            true => ("makes no progress", "check its machine and its target"),
            false => (
                "has stopped",
                "start the backup again. To dismiss this warning instead, confirm the schedule with `ringfort backup schedule --on` or `--off`",
            ),
        };
        let (target, why) = (&self.target, silence.or_else(|| self.problem.clone())?);
        let summary = format!("the backup to {target} that was started by hand {state}: {why}");
        Some(problem(summary, remedy))
    }
}

fn problem(summary: impl Into<String>, remedy: impl Into<String>) -> BackupProblem {
    BackupProblem { summary: summary.into(), remedy: remedy.into() }
}

fn silence(seen_ms: u64, now_ms: u64) -> Option<String> {
    (now_ms.saturating_sub(seen_ms) > SILENT_MS)
        .then(|| "the backup has not reported for over 3 minutes".into())
}
