//! The schedule of backups, and how they went: the record in the catalog, and its rules. Times are milliseconds of Unix time.
//!
//! Each node with a target applies [`BackupsView::is_due_on`] to its copy of the record. The one whose change reaches the catalog first
//! makes the backup.

use std::time::Duration;

use ringfort_request::Backoff;
use ringfort_types::FeatureLevel;
use serde::{Deserialize, Serialize};

const SECOND: u64 = 1000;
pub(super) const MINUTE: u64 = 60 * SECOND;
pub(super) const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;
/// The pause after a failure. It doubles with each further one.
const RETRY_MS: u64 = 5 * SECOND;
/// The head start of the node whose run has succeeded, or of the others if it has failed.
pub const HEAD_START_MS: u64 = 3 * SECOND;
/// The pause before a backup, if the two backups before it have both lost files.
const AFTER_LOSSES: Backoff =
    Backoff::new(Duration::from_secs(600), Duration::from_secs(24 * 3600));

/// The record of the backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BackupsView {
    /// `None`: none was set, and no node has had a target.
    pub schedule: Option<Schedule>,
    /// When the schedule was set.
    pub scheduled_unix_ms: u64,
    /// The latest run of the schedule.
    pub run: Option<BackupRun>,
    /// The reported backup with the newest data, scheduled or not.
    pub last_good: Option<GoodBackup>,
    /// When a continuous backup last lost its position.
    pub gap_unix_ms: Option<u64>,
    /// The cause of that gap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap_reason: Option<String>,
    /// Why the older backups were not deleted the last time.
    pub retention_problem: Option<String>,
    /// The schedule is on, and no node has a target. This is stored from feature level 8.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_target: bool,
    /// Only in answers: the present time, by the same clock as the other times. A time of 0 is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now_unix_ms: Option<u64>,
    /// The newest backup of the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_scheduled: Option<ScheduledBackup>,
    /// A backup is needed before the next time of the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<WantedBackup>,
    /// How many scheduled backups in a row have lost files within an hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub losses: Option<u32>,
    /// The newest backup of the schedule is lost, and no backup has been made since. This is stored from feature level 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostBackup>,
    /// The backups that were started by hand, and have not ended in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub manual: Vec<ManualBackup>,
}

/// When the nodes make backups.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Schedule {
    /// Otherwise they make none.
    pub enabled: bool,
    /// The time between two full backups.
    pub every_ms: u64,
    /// One of them begins this long after midnight, UTC.
    pub start_ms: u64,
    /// So many full backups stay.
    pub keep: u32,
    /// The changes between them are stored too.
    pub continuous: bool,
    /// The prefixes and the names of the caches that the backups leave out. This is stored from feature level 8.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
}

/// Some settings of a [`Schedule`]. `None` keeps a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduleUpdate {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuous: Option<bool>,
    /// Prefixes, or the names of caches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude: Option<Vec<String>>,
}

impl ScheduleUpdate {
    /// The schedule after this update. Without an earlier schedule, the other settings have their defaults.
    #[must_use]
    pub fn applied_to(&self, old: Option<&Schedule>) -> Schedule {
        let old = old.cloned().unwrap_or_default();
        Schedule {
            enabled: self.enabled.unwrap_or(old.enabled),
            every_ms: self.every_ms.unwrap_or(old.every_ms),
            start_ms: self.start_ms.unwrap_or(old.start_ms),
            keep: self.keep.unwrap_or(old.keep),
            continuous: self.continuous.unwrap_or(old.continuous),
            exclude: self.exclude.clone().unwrap_or(old.exclude),
        }
    }
}

impl From<Schedule> for ScheduleUpdate {
    fn from(Schedule { enabled, every_ms, start_ms, keep, continuous, exclude }: Schedule) -> Self {
        Self {
            enabled: Some(enabled),
            every_ms: Some(every_ms),
            start_ms: Some(start_ms),
            keep: Some(keep),
            continuous: Some(continuous),
            exclude: Some(exclude),
        }
    }
}

/// One run of the schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BackupRun {
    /// The node that makes it.
    pub node: String,
    /// When it began.
    pub began_unix_ms: u64,
    /// `None`: it is under way.
    pub ended_unix_ms: Option<u64>,
    /// It has ended without a result, because its node has restarted or the schedule has changed.
    #[serde(rename = "interrupted")]
    pub is_interrupted: bool,
    /// How many runs in a row have failed.
    pub failures: u32,
    /// Why the last of them has.
    pub reason: String,
    /// The last sign of life of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_unix_ms: Option<u64>,
    /// When this run or an earlier one last advanced. The retries after a failure do not count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress_unix_ms: Option<u64>,
    /// What the run has awaited for over a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A restore point that is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct GoodBackup {
    /// The name of its full backup.
    pub name: String,
    /// The time of its data.
    pub unix_ms: u64,
    /// The absolute path or the URL of that file. `None`: unknown, or standard output. This is stored from feature level 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The backup is continuous, and may have newer restore points that are not reported yet.
    #[serde(rename = "continuous", skip_serializing_if = "std::ops::Not::not")]
    pub is_continuous: bool,
    /// The backup is not encrypted, although other backups in its target are.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_encryption: bool,
    /// The backup is encrypted. This is stored from feature level 8.
    #[serde(rename = "encrypted", skip_serializing_if = "std::ops::Not::not")]
    pub is_encrypted: bool,
    /// The backup leaves out caches or prefixes. This is stored from feature level 8.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_exclusions: bool,
    /// The backup has no keys and no messages.
    #[serde(rename = "empty", skip_serializing_if = "std::ops::Not::not")]
    pub is_empty: bool,
    /// The backup was made by hand, so the nodes cannot check its files.
    #[serde(rename = "manual", skip_serializing_if = "std::ops::Not::not")]
    pub is_manual: bool,
}

/// A backup whose files the nodes check regularly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ScheduledBackup {
    pub backup: GoodBackup,
    /// The node that has last seen the files. The target may be a local disk of that node.
    pub node: String,
    /// The number of files, and their size.
    pub files: u64,
    pub bytes: u64,
    /// When the files were last read. `None`: a check has failed or that node is lost, so the backup is not good until a check succeeds.
    pub proven_unix_ms: Option<u64>,
    /// Why the latest check has proven nothing.
    pub problem: Option<String>,
}

/// The loss of the newest scheduled backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct LostBackup {
    pub reason: String,
    /// The newest older backup in the target, which the nodes check instead. It does not count as good, because it may be from before a restore.
    pub remaining: Option<ScheduledBackup>,
}

/// Why a backup is due early.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct WantedBackup {
    pub since_unix_ms: u64,
    pub reason: String,
    /// The cause is a restore, so earlier restore points do not help.
    pub after_restore: bool,
    /// A run has begun since.
    #[serde(rename = "begun")]
    pub has_begun: bool,
}

/// A process of `ringfort backup create`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ManualBackup {
    pub target: String,
    #[serde(rename = "continuous")]
    pub is_continuous: bool,
    /// The last sign of life.
    pub seen_unix_ms: u64,
    /// What the backup has awaited for over a minute, or why the backup has failed.
    pub problem: Option<String>,
    #[serde(rename = "failed")]
    pub has_failed: bool,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            enabled: true,
            every_ms: DAY,
            start_ms: 2 * HOUR,
            keep: 7,
            continuous: false,
            exclude: Vec::new(),
        }
    }
}

impl Schedule {
    /// # Errors
    /// A value is out of range.
    pub fn check(&self) -> Result<(), &'static str> {
        if !(SECOND..=366 * DAY).contains(&self.every_ms) {
            Err("the time between two backups is 1s to 366d")
        } else if self.start_ms >= DAY {
            Err("the start is a time of the day, before 24:00")
        } else if !(1..=10_000).contains(&self.keep) {
            Err("1 to 10,000 backups are kept")
        } else {
            Ok(())
        }
    }

    /// The first time of the schedule after this one.
    fn next_after(&self, unix_ms: u64) -> u64 {
        let every = self.every_ms.max(1);
        unix_ms + every - (unix_ms + every - self.start_ms % every) % every
    }
}

impl BackupsView {
    /// The schedule, if it is on.
    #[must_use]
    pub fn active(&self) -> Option<&Schedule> {
        self.schedule.as_ref().filter(|schedule| schedule.enabled)
    }

    /// Sets the schedule, and forgets the backups by hand that have stopped. Confirming a schedule that is off also dismisses a loss.
    pub fn set_schedule(&mut self, schedule: Schedule, now_ms: u64) {
        self.manual
            .retain(|backup| backup.is_running(now_ms) && backup.seen_unix_ms <= now_ms + MINUTE);
        if self.schedule.as_ref() != Some(&schedule) {
            (self.schedule, self.scheduled_unix_ms) = (Some(schedule), now_ms);
        } else if !schedule.enabled {
            self.lost = None;
        }
    }

    /// The record without the members that a cluster at this level does not store.
    #[must_use]
    pub fn stored_at(mut self, level: FeatureLevel) -> Self {
        if level < FeatureLevel::BACKUP_LOCATIONS {
            (self.lost, self.lacks_target) = (None, false);
            let scheduled = self.last_scheduled.iter_mut().map(|last| &mut last.backup);
            scheduled.chain(&mut self.last_good).for_each(|backup| backup.location = None);
        }
        self
    }

    /// The backup whose files the nodes check.
    #[must_use]
    pub fn checked(&self) -> Option<&ScheduledBackup> {
        self.last_scheduled.as_ref().or(self.remaining())
    }

    pub(super) fn remaining(&self) -> Option<&ScheduledBackup> {
        self.lost.as_ref()?.remaining.as_ref()
    }

    /// Forgets all backups, so that the next scheduled backup is due at once.
    pub fn forget_backups(&mut self, now_ms: u64) {
        self.run = None;
        self.forget_good_backups(now_ms);
    }

    /// Forgets the good backups, and keeps the latest run.
    pub fn forget_good_backups(&mut self, now_ms: u64) {
        (self.last_good, self.last_scheduled, self.wanted, self.lost) = (None, None, None, None);
        if self.schedule.is_some() {
            self.scheduled_unix_ms = now_ms;
        }
    }

    /// Whether the schedule is on, and has encrypted its newest backup.
    #[must_use]
    pub fn is_encrypting(&self) -> bool {
        self.active().is_some()
            && self.last_scheduled.as_ref().is_some_and(|last| last.backup.is_encrypted)
    }

    /// The node whose run is under way.
    #[must_use]
    pub fn runner(&self) -> Option<&str> {
        self.run.as_ref().filter(|run| run.ended_unix_ms.is_none()).map(|run| &*run.node)
    }

    /// When the next run is due. `None`: the schedule is off, or a run is under way.
    #[must_use]
    pub fn due_ms(&self, now_ms: u64) -> Option<u64> {
        let schedule = self.active()?;
        let Some(run) = &self.run else { return Some(self.scheduled_unix_ms.min(now_ms)) };
        let ended = run.ended_unix_ms?;
        let due = match run.failures.checked_sub(1) {
            // A new schedule may be the remedy.
            Some(_) if self.scheduled_unix_ms > ended => self.scheduled_unix_ms,
            Some(doublings) => {
                let [min, max] = [RETRY_MS, schedule.every_ms.min(HOUR)].map(Duration::from_millis);
                let pause = Backoff::new(min, max).pause(doublings);
                ended + u64::try_from(pause.as_millis()).unwrap_or(HOUR)
            }
            None if schedule.continuous || run.is_interrupted => ended.max(self.scheduled_unix_ms),
            None => {
                schedule.next_after(run.began_unix_ms).min(self.wanted_ms().unwrap_or(u64::MAX))
            }
        };
        // The clock of the last run was far ahead.
        Some(if due > now_ms + schedule.every_ms + DAY { 0 } else { due })
    }

    fn wanted_ms(&self) -> Option<u64> {
        let wanted = self.wanted.as_ref().filter(|wanted| !wanted.has_begun)?;
        let doublings =
            self.losses.filter(|_| !wanted.after_restore).and_then(|losses| losses.checked_sub(2));
        Some(
            wanted.since_unix_ms
                + doublings.map_or(0, |it| AFTER_LOSSES.pause(it).as_secs() * SECOND),
        )
    }

    /// Whether a node with a target should begin a run. `is_down` says whether another node is known not to run.
    #[must_use]
    pub fn is_due_on(&self, node: &str, now_ms: u64, is_down: impl Fn(&str) -> bool) -> bool {
        if let Some(runner) = self.runner() {
            return self.active().is_some() && is_down(runner);
        }
        // Backups to a local directory thus stay on one node.
        let waits = self.run.as_ref().is_some_and(|run| (run.node == node) == (run.failures > 0));
        self.due_ms(now_ms).is_some_and(|due| now_ms >= due + if waits { HEAD_START_MS } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 20_000 * DAY + 12 * HOUR;

    fn after(ended_unix_ms: Option<u64>, failures: u32) -> BackupsView {
        let run = BackupRun {
            node: "a".into(),
            began_unix_ms: NOON,
            ended_unix_ms,
            failures,
            reason: "full".into(),
            ..BackupRun::default()
        };
        let last_good = Some(GoodBackup { unix_ms: NOON, ..GoodBackup::default() });
        BackupsView {
            schedule: Some(Schedule::default()),
            scheduled_unix_ms: NOON,
            run: Some(run),
            last_good,
            ..BackupsView::default()
        }
    }

    fn due_on(view: &BackupsView, now_ms: u64) -> [bool; 2] {
        ["a", "b"].map(|node| view.is_due_on(node, now_ms, |_| false))
    }

    #[test]
    fn the_stored_form_is_read() {
        let stored = r#"{"schedule":{"enabled":true,"every_ms":86400000,"start_ms":7200000,"keep":7,"continuous":false},"scheduled_unix_ms":1728043200000,
            "run":{"node":"a","began_unix_ms":1728043200000,"ended_unix_ms":5,"interrupted":false,"failures":1,"reason":"full"},
            "last_good":{"name":"","unix_ms":1728043200000},"gap_unix_ms":null,"retention_problem":null}"#;
        assert_eq!(
            serde_json::json!(after(Some(5), 1)),
            stored.parse::<serde_json::Value>().unwrap()
        );
        assert_eq!(serde_json::from_str::<BackupsView>(stored).unwrap(), after(Some(5), 1));
    }

    #[test]
    fn the_stored_form_of_level_6_is_read() {
        let stored = r#"{"last_good":{"name":"b","unix_ms":5,"continuous":true,"lacks_encryption":true},"gap_unix_ms":7,"gap_reason":"rolled back"}"#;
        let view: BackupsView = serde_json::from_str(stored).unwrap();
        let warnings = view.warnings(7);
        assert!(view.last_good.unwrap().is_continuous);
        assert!(warnings[0].contains("has begun again: rolled back"), "{warnings:?}");
        assert!(warnings[1].starts_with("the backup b is not encrypted"), "{warnings:?}");
    }

    #[test]
    fn the_stored_form_of_level_7_is_read() {
        let stored = include_str!("../../fixtures/backups-level7.json");
        let record: BackupsView = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::json!(record), stored.parse::<serde_json::Value>().unwrap());
    }

    #[test]
    fn the_stored_form_of_level_8_is_read() {
        let stored = r#"{"schedule":{"exclude":["cache/"]},
            "lacks_target":true,"lost":{"reason":"gone","remaining":{"node":"a",
            "backup":{"name":"b","location":"/b.rfb","encrypted":true,"has_exclusions":true}}}}"#;
        let record: BackupsView = serde_json::from_str(stored).unwrap();
        let backup = &record.checked().unwrap().backup;
        assert!(record.lacks_target && backup.is_encrypted && backup.has_exclusions);
        assert_eq!(backup.location.as_deref(), Some("/b.rfb"));
        assert_eq!(record.schedule.as_ref().unwrap().exclude, ["cache/"]);
        assert_eq!(record.lost.unwrap().reason, "gone");
    }

    #[test]
    fn the_node_that_has_succeeded_goes_first_at_the_next_time_of_the_schedule() {
        let (view, due) = (after(Some(NOON + MINUTE), 0), NOON + 14 * HOUR);
        assert_eq!(
            [due - 1, due, due + HEAD_START_MS].map(|now| due_on(&view, now)),
            [[false; 2], [true, false], [true; 2]]
        );
        assert!(view.warnings(due).is_empty());
        assert!(view.warnings(due + 2 * MINUTE)[0].starts_with("no node has begun"));
        assert!(view.warnings(NOON + 37 * HOUR)[1].starts_with("the last good backup is"));
        // A slow clock does not make it due.
        assert_eq!(due_on(&after(Some(NOON), 0), NOON - 11 * HOUR), [false; 2]);
        // A clock that was a year ahead does not stop the backups for a year.
        assert_eq!(due_on(&view, NOON - 365 * DAY), [true; 2]);
    }

    #[test]
    fn after_failures_another_node_goes_first_with_growing_pauses() {
        for (failures, pause) in [(1, RETRY_MS), (3, 4 * RETRY_MS), (u32::MAX, HOUR)] {
            let view = after(Some(NOON), failures);
            assert_eq!(
                [pause - 1, pause].map(|time| due_on(&view, NOON + time)),
                [[false; 2], [false, true]]
            );
            assert_eq!(
                view.warnings(NOON),
                [
                    "the scheduled backup failed, and will be retried: full. Correct that cause, or backup.target. The nodes then retry by themselves, within an hour"
                ]
            );
        }
    }

    #[test]
    fn a_run_is_taken_over_only_from_a_node_that_is_down() {
        let mut view = after(None, 0);
        assert_eq!(due_on(&view, NOON + 9 * DAY), [false; 2]);
        assert!(view.is_overdue(NOON + 9 * DAY) && view.is_due_on("b", NOON, |node| node == "a"));
        view.schedule = Some(Schedule { enabled: false, ..Schedule::default() });
        assert!(!view.is_due_on("b", NOON, |_| true) && view.warnings(NOON + 9 * DAY).is_empty());
    }

    #[test]
    fn a_continuous_backup_is_soon_overdue_unless_it_copies() {
        let mut view = BackupsView {
            schedule: Some(Schedule { continuous: true, ..Schedule::default() }),
            ..after(None, 0)
        };
        assert_eq!([10, 20].map(|minutes| view.is_overdue(NOON + minutes * MINUTE)), [false, true]);
        view.gap_unix_ms = Some(NOON + 1);
        assert_eq!([20 * MINUTE, 2 * HOUR].map(|time| view.warnings(NOON + time).len()), [1, 0]);
    }
}
