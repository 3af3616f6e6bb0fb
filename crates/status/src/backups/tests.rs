//! The words in which a record is shown.

use ringfort_types::FeatureLevel;

use super::*;

const NOW: u64 = 1_800_000_000_000;

fn backup(name: &str, location: &str) -> GoodBackup {
    let location = Some(location.into());
    GoodBackup { name: name.into(), unix_ms: NOW - 7000, location, ..GoodBackup::default() }
}

fn lines(record: &BackupsView) -> Vec<String> {
    record.status(NOW).backup.iter().map(|it| format!("{}: {}", it.label, it.text)).collect()
}

fn after_a_loss() -> BackupsView {
    let (backup, node) = (backup("second", "/b/second.rfb"), "a".into());
    let remaining = Some(ScheduledBackup { backup, node, ..ScheduledBackup::default() });
    BackupsView {
        schedule: Some(Schedule { enabled: false, ..Schedule::default() }),
        lost: Some(LostBackup { reason: "third.rfb is missing".into(), remaining }),
        ..BackupsView::default()
    }
}

#[test]
fn the_commands_for_a_backup_quote_its_location_and_ask_for_its_key() {
    let good = GoodBackup { is_encrypted: true, is_manual: true, ..backup("b", "/Ada's $x/b.rfb") };
    let lines = lines(&BackupsView { last_good: Some(good), ..BackupsView::default() });
    assert_eq!(lines[2], "location: /Ada's $x/b.rfb on the machine that has made the backup");
    assert_eq!(
        lines[3],
        r"verify: ringfort backup verify '/Ada'\''s $x/b.rfb' --key-file KEY_FILE"
    );
    assert!(lines[6].contains("the nodes cannot check"), "{lines:?}");
}

#[test]
fn the_age_of_a_continuous_backup_is_a_bound_and_that_of_a_wrong_clock_is_unknown() {
    for (is_continuous, unix_ms, age) in
        [(false, NOW - 7000, "7s ago"), (true, NOW - 7000, "at most 7s ago"), (true, 0, "unknown")]
    {
        let last_good = Some(GoodBackup { is_continuous, unix_ms, ..GoodBackup::default() });
        assert_eq!(BackupsView { last_good, ..BackupsView::default() }.status(NOW).age, age);
    }
}

#[test]
fn a_time_has_milliseconds_as_in_version_0_4_0() {
    let run = BackupRun { node: "a".into(), began_unix_ms: NOW + 865, ..BackupRun::default() };
    let status = BackupsView { run: Some(run), ..BackupsView::default() }.status(NOW);
    assert_eq!(status.runs[0].text, "on a since 2027-01-15T08:00:00.865Z");
}

#[test]
fn a_loss_is_named_with_the_remaining_backup_until_it_is_dismissed() {
    let mut record = after_a_loss();
    assert_eq!(record.status(NOW).summary, "the newest backup is lost");
    assert_eq!(lines(&record)[2], "location: /b/second.rfb on node a");
    assert_eq!(
        record.problems(NOW)[0].summary,
        "the newest scheduled backup is lost: third.rfb is missing. The newest backup that remains in the target is second"
    );
    record.set_schedule(record.schedule.clone().unwrap(), NOW);
    assert_eq!(record.problems(NOW), []);
}

#[test]
fn the_warning_of_a_gap_has_only_the_remedy_of_its_cause() {
    for (reason, count) in [("behind: raise history.max_bytes", 1), ("rolled back", 0)] {
        let gap_reason = Some(reason.into());
        let record = BackupsView { gap_unix_ms: Some(NOW), gap_reason, ..BackupsView::default() };
        let warning = record.warnings(NOW).remove(0);
        assert_eq!(warning.matches("history.max_bytes").count(), count, "{warning}");
    }
}

#[test]
fn a_missing_target_matters_only_while_the_schedule_is_on() {
    for enabled in [true, false] {
        let schedule = Some(Schedule { enabled, ..Schedule::default() });
        let record = BackupsView { schedule, lacks_target: true, ..BackupsView::default() };
        assert_eq!(record.problems(0).len(), usize::from(enabled));
    }
}

#[test]
fn locations_losses_and_a_missing_target_are_stored_from_level_8() {
    let last_good = Some(backup("b", "/b.rfb"));
    let record = BackupsView { last_good, lacks_target: true, ..after_a_loss() };
    for level in [7, 8] {
        let stored = serde_json::to_string(&record.clone().stored_at(FeatureLevel(level))).unwrap();
        let members = ["location", "lost", "lacks_target"].map(|name| stored.contains(name));
        assert_eq!(members, [level == 8; 3]);
    }
}
