//! Notes the reports of backups and restores in the record of the backups.

use ringfort_request::{BackupReport, ManualReport, ReportedFiles};
use ringfort_status::backups::{
    BackupsView, GoodBackup, ManualBackup, Schedule, ScheduledBackup, WantedBackup,
};
use ringfort_types::FeatureLevel;

use super::changes::{lose, offer, text};

/// The most backups by hand that the record keeps.
const MANUAL_MAX: usize = 8;
/// A report is repeated for less than this time, so a larger difference between two clocks is no delay.
const DELAY_MAX_MS: u64 = 15_000;

/// Who reports, and to which cluster.
#[derive(Clone, Copy, Debug)]
pub struct Reporter<'a> {
    /// The node whose schedule makes the backup. `None`: the backup was started by hand.
    pub node: Option<&'a str>,
    pub level: FeatureLevel,
    /// The cluster's part in a mirror, if it has one.
    pub mirror: Option<&'a ringfort_mirror::Status>,
}

impl Reporter<'_> {
    /// Notes a report. `now_ms` is the present time on the node that takes the report.
    pub fn note(self, record: &mut BackupsView, report: &BackupReport, now_ms: u64) {
        match (&report.manual, &report.restored) {
            (None, None) if report.is_gap => {
                let reason = report.gap_reason.as_deref();
                record.gap_unix_ms = Some(now_ms);
                record.gap_reason = reason.map(text);
                lose(record, &report.name, reason.unwrap_or_default(), now_ms);
            }
            (None, None) => note_point(record, report, self, now_ms),
            (Some(manual), _) => note_manual(record, manual, report.is_continuous, now_ms),
            (_, Some(prefix)) => note_restore(record, prefix.is_empty(), now_ms),
        }
        if let Some(problem) = &report.retention_problem {
            record.retention_problem = Some(text(problem)).filter(|problem| !problem.is_empty());
        }
    }
}

fn note_point(record: &mut BackupsView, report: &BackupReport, from: Reporter<'_>, now_ms: u64) {
    let unix_ms = time_of_data(report, from.mirror, now_ms);
    let lacks_restore = |wanted: &WantedBackup| {
        let is_of_later_run = wanted.has_begun && from.node.is_some();
        wanted.after_restore
            && !is_of_later_run
            && (unix_ms + 1..=now_ms).contains(&wanted.since_unix_ms)
    };
    // The report of a full backup waits for its verification, so the reports of later points can overtake it.
    let is_overtaken = |(last, files): (&ScheduledBackup, &ReportedFiles)| {
        last.backup.name == report.name && last.files > files.count
    };
    // A backup by hand does not stand in for a schedule that saves more.
    let saves_more = |schedule: &Schedule| {
        from.node.is_none() && !report.excluded.iter().all(|word| schedule.exclude.contains(word))
    };
    if record.wanted.as_ref().is_some_and(lacks_restore)
        || record.active().is_some_and(saves_more)
        || record.last_scheduled.as_ref().zip(report.files.as_ref()).is_some_and(is_overtaken)
    {
        return;
    }
    let files = report.files.as_ref();
    let backup = GoodBackup {
        name: text(&report.name),
        unix_ms,
        // A location that was shortened would name another file.
        location: report.location.clone().filter(|location| text(location) == *location),
        is_continuous: report.is_continuous,
        lacks_encryption: report.lacks_encryption,
        is_encrypted: report.is_encrypted && from.level >= FeatureLevel::BACKUP_ENCRYPTION,
        has_exclusions: !report.excluded.is_empty()
            && from.level >= FeatureLevel::BACKUP_EXCLUSIONS,
        is_empty: files.is_some_and(|files| files.is_empty),
        is_manual: from.node.is_none(),
    };
    if let Some((node, files)) = from.node.zip(files) {
        note_scheduled(record, node, backup.clone(), files, now_ms);
    }
    if files.is_some_and(|files| files.unlisted.is_some()) {
        record.last_good.take_if(|good| good.name == backup.name);
    } else {
        record.lost = None;
        offer(record, backup, now_ms);
    }
}

fn note_scheduled(
    record: &mut BackupsView,
    node: &str,
    backup: GoodBackup,
    files: &ReportedFiles,
    now_ms: u64,
) {
    let earlier = record.last_scheduled.take();
    // The earlier backup is no longer checked, so it must not stay good even if a clock has given it a later time.
    record.last_good.take_if(|good| !good.is_manual);
    record.losses.take_if(|_| earlier.is_some());
    (record.wanted, record.lost) = (None, None);
    record.last_scheduled = Some(ScheduledBackup {
        backup,
        node: node.to_owned(),
        files: files.count,
        bytes: files.bytes,
        proven_unix_ms: files.unlisted.is_none().then_some(now_ms),
        problem: files.unlisted.as_deref().map(text),
    });
}

fn note_restore(record: &mut BackupsView, has_all_keys: bool, now_ms: u64) {
    if has_all_keys || record.last_good.as_ref().is_some_and(|good| good.is_empty) {
        record.forget_good_backups(now_ms);
    }
    record.wanted = record.schedule.as_ref().map(|_| WantedBackup {
        since_unix_ms: now_ms,
        reason: "the earlier backups of this cluster lack the keys that were restored".into(),
        after_restore: true,
        has_begun: false,
    });
}

fn note_manual(record: &mut BackupsView, report: &ManualReport, is_continuous: bool, now_ms: u64) {
    let (target, problem) = (text(&report.target), report.problem.as_deref().map(text));
    record.manual.retain(|known| (&known.target, known.is_continuous) != (&target, is_continuous));
    if !report.has_ended || problem.is_some() {
        let has_failed = report.has_ended;
        record.manual.insert(
            0,
            ManualBackup { target, is_continuous, seen_unix_ms: now_ms, problem, has_failed },
        );
        record.manual.truncate(MANUAL_MAX);
    }
}

/// The time of a reported point by this node's clock, or 0 if that time is unknown.
fn time_of_data(
    report: &BackupReport,
    mirror: Option<&ringfort_mirror::Status>,
    now_ms: u64,
) -> u64 {
    let newest_ms = now_ms.saturating_sub(mirror.and_then(|it| it.lag_ms).unwrap_or(0));
    let Some(label) = report.unix_ms else { return 0 };
    let unix_ms = match report.sent_unix_ms {
        Some(sent) if sent.abs_diff(now_ms) > DELAY_MAX_MS => {
            now_ms.saturating_sub(sent.saturating_sub(label))
        }
        _ => label.min(now_ms),
    };

    // The label of a mirror's point hides the age of the data if the clock was set back since.
    match mirror.and_then(|it| Some((it.as_of_unix_ms?, it.lag_is_lower_bound))) {
        Some((as_of_ms, true)) if as_of_ms > now_ms + DELAY_MAX_MS => 0,
        Some(_) if unix_ms > newest_ms + DELAY_MAX_MS => newest_ms,
        _ => unix_ms,
    }
}
