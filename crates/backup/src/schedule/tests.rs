//! The schedulers of two nodes that share a record. A test says how their runs and their checks go.

use std::time::Duration;

use ringfort_request::{BackupReport, ManualReport, ReportedFiles};
use ringfort_status::backups::{BackupClock, BackupsView, GoodBackup, Schedule, ScheduledBackup};
use ringfort_status::{ConditionView, NodeState};
use ringfort_types::{FeatureLevel, Monotonic};

use super::changes::HOUR;
use super::*;

const MINUTE: u64 = HOUR / 60;
const DAY: u64 = 24 * HOUR;
const NOON: u64 = 20_000 * DAY + 12 * HOUR;
const NAMES: [&str; 2] = ["a", "b"];

#[derive(Default)]
struct Node {
    scheduler: Scheduler,
    clock: BackupClock,
    ahead_ms: i64,
    run: Option<LocalRun>,
    /// `None`: its checks hang.
    proof: Option<Proof>,
    is_down: bool,
    is_frozen: bool,
    is_impaired: bool,
    hung_runs: usize,
    hung_checks: usize,
}

struct Pair {
    record: BackupsView,
    nodes: [Node; 2],
    second: u64,
}

impl Pair {
    fn new(continuous: bool) -> Self {
        let node = |name: &str| Node {
            scheduler: Scheduler::new(name.into()),
            proof: Some(Proof::Whole),
            ..Node::default()
        };
        let mut record = BackupsView::default();
        record.set_schedule(Schedule { continuous, ..Schedule::default() }, NOON);
        Self { record, nodes: NAMES.map(node), second: 0 }
    }

    /// Node a has made the nightly backup `first`.
    fn after_a_backup() -> Self {
        let mut pair = Self::new(false);
        pair.pass(1);
        pair.finish(0, "first");
        pair
    }

    fn times(&self, node: usize) -> (Monotonic, u64) {
        let wall_ms = (NOON + 1000 * self.second).saturating_add_signed(self.nodes[node].ahead_ms);
        (Monotonic(0) + Duration::from_secs(self.second), wall_ms)
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            (0..2).for_each(|node| self.look(node));
        }
    }

    fn look(&mut self, number: usize) {
        let state = |node: usize| {
            if self.nodes[node].is_down { NodeState::Down } else { NodeState::Active }
        };
        let nodes = &[0, 1].map(|node| ConditionView::new(NAMES[node], state(node), String::new()));
        let ((now, unix_ms), node) = (self.times(number), &mut self.nodes[number]);
        if node.is_down || node.is_frozen {
            return;
        }
        node.clock.handle_reading(now, unix_ms, 0);
        node.clock.handle_record(now, self.record.clone());
        match &mut node.run {
            Some(LocalRun { wait: Some((time, _)), .. }) => *time += Duration::from_secs(1),
            Some(run) => run.steps += 1,
            None => {}
        }
        let situation = Situation {
            now,
            unix_ms,
            clock: &node.clock,
            record: &self.record,
            nodes,
            run: node.run.clone(),
            has_target: true,
            is_impaired: node.is_impaired,
            hung_runs: node.hung_runs,
            hung_checks: node.hung_checks,
            lacks_copy: false,
        };
        match node.scheduler.look(&situation) {
            None => {}
            Some(Step::Stop) => node.run = None,
            Some(Step::Check(_)) => {
                node.hung_checks += usize::from(node.proof.is_none());
                node.proof.iter().for_each(|it| node.scheduler.handle_checked(it.clone()));
            }
            Some(Step::Change(change)) => {
                change.apply(&mut self.record, unix_ms);
                if let Some(schedule) = node.scheduler.handle_changed(&change, &self.record) {
                    node.run = Some(LocalRun {
                        schedule,
                        first_backup: None,
                        steps: 0,
                        wait: None,
                        result: None,
                    });
                }
            }
        }
    }

    fn report(&mut self, node: Option<usize>, report: &BackupReport) {
        let from = Reporter {
            node: node.map(|node| NAMES[node]),
            level: FeatureLevel::NEWEST,
            mirror: None,
        };
        let now_ms = self.times(node.unwrap_or(0)).1;
        from.note(&mut self.record, report, now_ms);
    }

    fn finish(&mut self, node: usize, name: &str) {
        self.report(Some(node), &point(name, self.times(node).1));
        self.run(node).result = Some(Ok(()));
        self.pass(2);
    }

    fn run(&mut self, node: usize) -> &mut LocalRun {
        self.nodes[node].run.as_mut().unwrap()
    }

    /// The seconds until a node has the run.
    fn until_run_on(&mut self, node: usize) -> u64 {
        let has_run = |_: &u64| {
            self.pass(1);
            self.record.runner() == Some(NAMES[node])
        };
        (1..2000).find(has_run).unwrap()
    }

    /// The record and the time as node b shows them.
    fn view(&self) -> (BackupsView, u64) {
        let (now, wall_ms) = self.times(1);
        (self.nodes[1].clock.view(now, wall_ms, self.record.clone()), wall_ms)
    }

    fn warnings(&self) -> String {
        self.view().0.warnings(self.view().1).join("\n")
    }

    fn is_overdue(&self) -> bool {
        self.view().0.is_overdue(self.view().1)
    }

    fn good(&self) -> Option<&str> {
        self.record.last_good.as_ref().map(|good| &*good.name)
    }
}

fn point(name: &str, unix_ms: u64) -> BackupReport {
    let files = Some(ReportedFiles { count: 1, bytes: 9, ..ReportedFiles::default() });
    BackupReport { name: name.into(), unix_ms: Some(unix_ms), files, ..BackupReport::default() }
}

#[test]
fn an_impaired_node_takes_a_run_last_unless_it_is_alone() {
    for (is_alone, seconds) in [(false, 7), (true, 1)] {
        let mut pair = Pair::new(false);
        (pair.nodes[0].is_impaired, pair.nodes[1].is_frozen, pair.nodes[1].is_down) =
            (true, true, is_alone);
        assert_eq!(pair.until_run_on(0), seconds);
    }
}

#[test]
fn the_later_of_two_claims_begins_no_run() {
    let (mut pair, claim) =
        (Pair::new(false), Change::Claim { node: "b".into(), replaces: None, is_silent: false });
    pair.pass(1);
    claim.apply(&mut pair.record, NOON);
    assert_eq!(pair.nodes[1].scheduler.handle_changed(&claim, &pair.record), None);
}

#[test]
fn a_run_leaves_a_node_that_is_down_or_silent() {
    for (is_down, seconds, failures) in [(true, 11, 0), (false, 315, 1)] {
        let mut pair = Pair::new(true);
        pair.pass(1);
        (pair.nodes[0].is_down, pair.nodes[0].is_frozen) = (is_down, true);
        assert_eq!((pair.until_run_on(1), pair.record.run.unwrap().failures), (seconds, failures));
    }
}

#[test]
fn a_run_that_waits_warns_fails_moves_and_becomes_overdue() {
    let mut pair = Pair::new(true);
    pair.pass(1500);
    assert_eq!((pair.record.runner(), &*pair.warnings()), (Some("a"), ""), "a long copy advances");
    pair.run(0).wait = Some((Duration::ZERO, "a write".into()));
    pair.pass(61);
    assert!(
        pair.warnings()
            .contains("on node a makes no progress: the backup has waited 1m for a write")
    );
    assert_eq!(pair.until_run_on(1), 260);
    assert!(pair.warnings().contains("on node a, the backup has waited 5m") && !pair.is_overdue());
    pair.pass(600);
    assert!(pair.is_overdue());
}

#[test]
fn a_node_with_too_many_hung_runs_takes_no_run() {
    let mut pair = Pair::new(false);
    (pair.nodes[0].hung_runs, pair.nodes[1].hung_runs) = (32, 1);
    assert_eq!(pair.until_run_on(1), 7);
}

#[test]
fn a_backup_that_loses_a_file_is_replaced_with_growing_pauses() {
    let mut pair = Pair::after_a_backup();
    pair.pass(4000);
    assert_eq!(pair.warnings(), "");
    pair.nodes[0].proof = Some(Proof::Lost("it is missing".into(), None));
    for pause in [0, 600, 1200] {
        assert!((pause..pause + 65).contains(&pair.until_run_on(0)));
        assert!(pair.good().is_none() && pair.warnings().contains("on node a, it is missing"));
        pair.finish(0, "next");
    }
}

#[test]
fn a_lost_backup_is_not_good_while_the_schedule_is_off() {
    let mut pair = Pair::after_a_backup();
    pair.pass(1);
    pair.record.set_schedule(Schedule { enabled: false, ..Schedule::default() }, NOON);
    pair.pass(4000);
    assert_eq!(pair.good(), Some("first"));
    pair.nodes[0].proof = Some(Proof::Lost("it is missing".into(), None));
    pair.pass(65);
    assert_eq!((pair.good(), pair.record.runner()), (None, None));
    assert!(pair.warnings().contains("it is missing. The nodes have found no older backup"));
}

#[test]
fn the_backup_that_remains_after_a_loss_is_checked_until_a_new_backup_is_made() {
    let mut pair = Pair::after_a_backup();
    pair.record.set_schedule(Schedule { enabled: false, ..Schedule::default() }, NOON);
    let lost = |older: &str| {
        let backup = GoodBackup { name: older.into(), ..GoodBackup::default() };
        let older = ScheduledBackup { backup, ..ScheduledBackup::default() };
        Proof::Lost("it is missing".into(), Some(Box::new(older)))
    };
    for (proof, text) in [
        (lost("older"), "remains in the target is older."),
        (Proof::Unknown("no answer".into()), "unknown whether the older backup older remains"),
        (Proof::Whole, "remains in the target is older."),
        (lost("oldest"), "remains in the target is oldest."),
    ] {
        pair.nodes[0].proof = Some(proof);
        pair.pass(65);
        assert!(pair.good().is_none() && pair.warnings().contains(text), "{}", pair.warnings());
    }
    pair.report(None, &point("hand", pair.times(0).1));
    assert_eq!((pair.good(), &*pair.warnings()), (Some("hand"), ""));
}

#[test]
fn a_node_with_a_target_ends_the_warning_that_no_node_has_one() {
    let mut pair = Pair::after_a_backup();
    pair.record.lacks_target = true;
    assert!(pair.warnings().starts_with("no node has the setting backup.target"));
    pair.pass(1);
    assert_eq!(pair.warnings(), "");
}

#[test]
fn a_check_that_hangs_restarts_nothing_and_is_no_proof() {
    let mut pair = Pair::after_a_backup();
    (pair.nodes[0].proof, pair.nodes[1].proof) = (None, None);
    pair.pass(125);
    assert!(pair.warnings().contains("does not answer") && pair.is_overdue());
    assert_eq!(pair.good(), None);
    pair.pass(3600);
    assert!(pair.is_overdue() && pair.record.runner().is_none());
    assert_eq!(pair.nodes.each_ref().map(|node| node.hung_checks), [3; 2]);
    (pair.nodes[1].proof, pair.nodes[1].hung_checks) = (Some(Proof::Whole), 0);
    pair.pass(65);
    assert_eq!((pair.good(), &*pair.warnings()), (Some("first"), ""));
}

#[test]
fn a_backup_that_no_node_checks_stops_being_good() {
    let mut pair = Pair::after_a_backup();
    pair.nodes.iter_mut().for_each(|node| node.is_frozen = true);
    for (seconds, is_good) in [(3500, true), (200, false)] {
        pair.pass(seconds);
        assert_eq!(pair.view().0.last_good.is_some(), is_good);
    }
}

#[test]
fn a_continuous_backup_is_good_only_while_its_checks_succeed() {
    for node in [Some(0), None] {
        let mut pair = Pair::new(true);
        for (unlisted, good) in
            [(None, Some("chain")), (Some("refused"), None), (None, Some("chain"))]
        {
            let mut report = point("chain", NOON);
            report.files.as_mut().unwrap().unlisted = unlisted.map(Into::into);
            pair.report(node, &report);
            assert_eq!(pair.good(), good);
        }
    }
}

#[test]
fn the_backup_of_a_lost_node_is_good_only_if_another_node_finds_it() {
    let lost = Some(Proof::Lost("it is missing".into(), None));
    for (proof, good, runner) in
        [(Some(Proof::Whole), Some("first"), None), (lost, None, Some("b")), (None, None, None)]
    {
        let mut pair = Pair::after_a_backup();
        (pair.nodes[0].is_down, pair.nodes[1].proof) = (true, proof);
        pair.pass(75);
        assert_eq!(
            (pair.good(), pair.record.runner(), pair.warnings().is_empty()),
            (good, runner, good.is_some())
        );
        pair.nodes[0].is_down = false;
        pair.pass(3);
        assert_eq!(pair.good().is_some(), runner.is_none(), "the node has returned");
    }
}

#[test]
fn only_a_backup_from_after_a_restore_is_good() {
    let mut pair = Pair::new(false);
    pair.pass(5);
    pair.report(None, &BackupReport { restored: Some("".into()), ..BackupReport::default() });
    for seconds in [3, 10] {
        pair.run(0).result = Some(Ok(()));
        if seconds == 3 {
            pair.report(Some(0), &point("empty", NOON + 1000));
        }
        pair.pass(seconds);
        assert!(
            pair.good().is_none() && pair.warnings().contains("lack the keys that were restored")
        );
    }
    pair.finish(1, "full");
    assert_eq!((pair.good(), &*pair.warnings()), (Some("full"), ""));
}

#[test]
fn a_step_of_all_clocks_lowers_no_age_and_makes_one_backup_due() {
    for ahead_ms in [-8 * HOUR.cast_signed(), -120_000, 120_000] {
        let mut pair = Pair::after_a_backup();
        pair.pass(98);
        pair.record.losses = Some(2);
        pair.nodes.iter_mut().for_each(|node| node.ahead_ms = ahead_ms);
        let (view, now_ms) = pair.view();
        assert_eq!(
            now_ms - view.last_good.unwrap().unix_ms,
            100_000 + ahead_ms.max(0).unsigned_abs()
        );
        assert_eq!(pair.until_run_on(0), 16);
        pair.finish(0, "second");
        pair.pass(700);
        assert_eq!(
            (pair.good(), pair.record.runner(), &*pair.warnings()),
            (Some("second"), None, "")
        );
    }
}

#[test]
fn a_short_leap_of_the_clock_leaves_no_trace() {
    let mut pair = Pair::after_a_backup();
    for ahead_ms in [DAY.cast_signed(), 0] {
        pair.nodes[0].ahead_ms = ahead_ms;
        pair.pass(10);
    }
    let (now, wall_ms) = pair.times(0);
    let readings = pair.nodes[0].clock.readings(now, wall_ms);
    assert_eq!(
        (pair.record.runner(), readings.earliest_ms, readings.latest_ms),
        (None, wall_ms, wall_ms)
    );
}

#[test]
fn after_a_restart_a_time_in_the_future_is_unknown() {
    let mut pair = Pair::after_a_backup();
    for node in &mut pair.nodes {
        (node.clock, node.ahead_ms) = (BackupClock::default(), -HOUR.cast_signed());
    }
    assert_eq!(pair.until_run_on(0), 16);
    assert!(
        pair.is_overdue() && pair.warnings().contains("the age of the last good backup is unknown")
    );
    let (now, wall_ms) = pair.times(0);
    assert!(pair.nodes[0].clock.readings(now, wall_ms).latest_ms > wall_ms + 59 * MINUTE);
}

#[test]
fn the_clock_of_a_backup_by_hand_does_not_change_its_age() {
    for sent in [NOON - DAY, NOON + DAY] {
        let mut pair = Pair::new(false);
        pair.report(None, &BackupReport { sent_unix_ms: Some(sent), ..point("hand", sent - HOUR) });
        assert_eq!(pair.record.last_good.unwrap().unix_ms, NOON - HOUR);
    }
}

#[test]
fn a_backup_by_hand_that_falls_silent_is_shown_until_it_is_dismissed() {
    let mut pair = Pair::after_a_backup();
    let manual = Some(ManualReport { target: "/mnt/b".into(), ..ManualReport::default() });
    pair.report(None, &BackupReport { manual, is_continuous: true, ..BackupReport::default() });
    assert_eq!((pair.good(), &*pair.warnings()), (Some("first"), ""));
    pair.pass(181);
    assert!(pair.warnings().contains("to /mnt/b that was started by hand has stopped"));
    pair.record.set_schedule(Schedule::default(), pair.times(0).1);
    assert_eq!(pair.warnings(), "");
}

#[test]
fn a_backup_by_hand_is_good_only_if_it_has_what_the_schedule_saves() {
    let report = BackupReport { excluded: vec!["pages".into()], ..point("hand", 5) };
    let excluding = Schedule { exclude: report.excluded.clone(), ..Schedule::default() };
    for (schedule, has_exclusions) in
        [(Some(Schedule::default()), None), (Some(excluding), Some(true)), (None, Some(true))]
    {
        let mut view = BackupsView { schedule, ..BackupsView::default() };
        Reporter { node: None, level: FeatureLevel(8), mirror: None }.note(&mut view, &report, 5);
        assert_eq!(view.last_good.map(|good| good.has_exclusions), has_exclusions);
    }
}

#[test]
fn the_encryption_of_the_schedule_is_stored_from_level_8() {
    let files = Some(ReportedFiles::default());
    let report = BackupReport {
        name: "b".into(),
        unix_ms: Some(5),
        is_encrypted: true,
        files,
        ..Default::default()
    };
    for (level, stored) in
        [(7, r#"{"name":"b","unix_ms":5}"#), (8, r#"{"name":"b","unix_ms":5,"encrypted":true}"#)]
    {
        let mut view = BackupsView { schedule: Some(Schedule::default()), ..Default::default() };
        let from = Reporter { node: Some("a"), level: FeatureLevel(level), mirror: None };
        from.note(&mut view, &report, 5);
        assert_eq!(serde_json::to_string(&view.last_good).unwrap(), stored);
        assert_eq!(view.is_encrypting(), level == 8);
        assert!(!BackupsView { schedule: None, ..view }.is_encrypting());
    }
}

#[test]
fn the_late_report_of_a_full_backup_does_not_replace_its_later_points() {
    let (mut pair, mut later) = (Pair::new(true), point("chain", NOON));
    later.files.as_mut().unwrap().count = 9;
    pair.report(Some(0), &later);
    pair.report(Some(0), &point("chain", NOON - HOUR));
    assert_eq!(pair.record.last_good.unwrap().unix_ms, NOON);
}

#[test]
fn the_last_node_whose_clock_is_corrected_remembers_the_step_too() {
    let mut clock = BackupClock::default();
    clock.handle_reading(Monotonic(0), NOON + DAY, DAY.cast_signed());
    clock.handle_reading(Monotonic(0), NOON, 0);
    assert_eq!(clock.readings(Monotonic(0), NOON).latest_ms, NOON + DAY);
}

#[test]
fn the_backup_of_a_mirror_whose_clock_was_set_back_is_no_newer_than_its_data() {
    for (lag_is_lower_bound, unix_ms) in [(false, NOON - HOUR), (true, 0)] {
        let (lag_ms, as_of_unix_ms, mut record) =
            (Some(HOUR), Some(NOON + DAY), BackupsView::default());
        let mirror = Some(&ringfort_mirror::Status {
            lag_ms,
            lag_is_lower_bound,
            as_of_unix_ms,
            ..Default::default()
        });
        let from = Reporter { node: None, level: FeatureLevel::NEWEST, mirror };
        from.note(&mut record, &point("old", NOON), NOON);
        assert_eq!(record.last_good.unwrap().unix_ms, unix_ms);
    }
}
