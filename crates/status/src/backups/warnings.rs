//! Judges the record of the backups, for the status, the doctor and the alerts.

use std::time::Duration;

use ringfort_types::format_duration;

use super::record::{HOUR, MINUTE};
use super::{BackupsView, ManualBackup, ScheduledBackup};

/// A continuous backup reports at least every 6 minutes.
const CONTINUOUS_AGE_MS: u64 = 15 * MINUTE;
/// A running backup gives a sign of life every minute.
const SILENT_MS: u64 = 3 * MINUTE;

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

    /// What the operator has to know, each with its remedy behind a colon.
    #[must_use]
    pub fn warnings(&self, now_ms: u64) -> Vec<String> {
        let ago = |unix_ms: u64| {
            format_duration(Duration::from_secs(now_ms.saturating_sub(unix_ms) / MINUTE * 60))
        };
        let mut warnings = Vec::new();
        if self.active().is_some() {
            warnings.extend(self.schedule_warnings(now_ms).into_iter().flatten());
        }
        warnings.extend(self.manual.iter().filter_map(|backup| backup.warning(now_ms)));
        if self.lacks_target {
            warnings.push("no node has the setting backup.target, so the schedule makes no backup yet: set backup.target on the nodes, and restart them".into());
        } else if self.due_ms(now_ms).is_some_and(|due| due > 0 && now_ms > due + MINUTE) {
            warnings.push("no node has begun the backup that is due: set backup.target on the nodes, check that the target does not hang, or run `ringfort backup schedule --off`".into());
        }
        if let Some(problem) = &self.retention_problem {
            warnings.push(format!("older backups are not deleted: {problem}"));
        }
        if self.is_too_old(now_ms) {
            let age =
                self.last_good.as_ref().map_or("there is no good backup".into(), |good| match good
                    .unix_ms
                {
                    0 => "the age of the last good backup is unknown, because a clock was wrong"
                        .into(),
                    unix_ms => format!("the last good backup is {} old", ago(unix_ms)),
                });
            warnings.push(format!("{age}: see `ringfort backup schedule`"));
        }
        if self.gap_unix_ms.is_some_and(|gap| now_ms.abs_diff(gap) < HOUR) {
            let reason = self.gap_reason.as_deref().unwrap_or("unless a restore or a recovery was the cause, raise history.max_bytes, or give a full node more memory or disk");
            warnings.push(format!(
                "a continuous backup has had a gap within the last hour, and has begun again: {reason}"
            ));
        }
        if let Some(good) = self.last_good.as_ref().filter(|good| good.lacks_encryption) {
            warnings.push(format!(
                "the backup {} is not encrypted, although other backups in its target are: set backup.key_file on every node that has backup.target, and pass --key-file to `ringfort backup create`",
                good.name
            ));
        }
        warnings
    }

    /// The last scheduled backup, if its latest check has failed, or no node has checked it for an hour.
    #[must_use]
    pub fn unproven(&self, now_ms: u64) -> Option<&ScheduledBackup> {
        let is_old = |proven_ms| now_ms.saturating_sub(proven_ms) > HOUR;
        self.last_scheduled.as_ref().filter(|last| last.proven_unix_ms.is_none_or(is_old))
    }

    /// The warnings about a schedule that is on.
    fn schedule_warnings(&self, now_ms: u64) -> [Option<String>; 4] {
        let failed = self.run.as_ref().filter(|run| run.failures > 0);
        let stalled = self.run.as_ref().filter(|_| self.runner().is_some()).and_then(|run| {
            let problem = silence(run.seen_unix_ms?, now_ms).or_else(|| run.problem.clone())?;
            Some(format!("the scheduled backup on node {} makes no progress: {problem}. Check the node and its target. The backup begins again by itself, on another node if possible", run.node))
        });
        let unlisted = self.last_scheduled.as_ref().filter(|last| last.problem.is_some());
        let unproven = unlisted.or(self.unproven(now_ms)).map(|ScheduledBackup { backup, node, problem, .. }| {
            let why = problem.clone().unwrap_or(format!("node {node} has not checked its files recently"));
            format!("it is unknown whether the backup {} can be restored, so it does not count as good: {why}. Check backup.target and backup.key_file on the nodes", backup.name)
        });
        [
            failed.map(|run| {
                format!("the scheduled backup failed, and will be retried: {}", run.reason)
            }),
            stalled,
            self.wanted.as_ref().map(|it| {
                format!("a new backup is needed, and the schedule will make it: {}", it.reason)
            }),
            unproven,
        ]
    }
}

impl ManualBackup {
    /// Whether the process has neither failed nor fallen silent.
    #[must_use]
    pub fn is_running(&self, now_ms: u64) -> bool {
        !self.has_failed && silence(self.seen_unix_ms, now_ms).is_none()
    }

    fn warning(&self, now_ms: u64) -> Option<String> {
        let silence = silence(self.seen_unix_ms, now_ms).filter(|_| !self.has_failed);
        let (state, remedy) = match self.is_running(now_ms) {
            true => ("makes no progress", "Check its machine and its target"),
            false => (
                "has stopped",
                "Start the backup again. To dismiss this warning instead, confirm the schedule with `ringfort backup schedule --on` or `--off`",
            ),
        };
        let (target, why) = (&self.target, silence.or_else(|| self.problem.clone())?);
        Some(format!("the backup to {target} that was started by hand {state}: {why}. {remedy}"))
    }
}

fn silence(seen_ms: u64, now_ms: u64) -> Option<String> {
    (now_ms.saturating_sub(seen_ms) > SILENT_MS)
        .then(|| "the backup has not reported for over 3 minutes".into())
}
