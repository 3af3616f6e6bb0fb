//! Decides when a node takes a run of the schedule, stops its run, and records the result.

use std::time::Duration;

use ringfort_status::backups::{
    BackupClock, BackupRun, BackupsView, HEAD_START_MS, SETTLING_TIME, Schedule, ScheduledBackup,
};
use ringfort_status::{ConditionView, NodeState};
use ringfort_types::{Monotonic, format_duration};

use super::proof::{Action, Prover, Standing, Unchanged};
use super::{Change, Proof};

/// The interval at which a host calls [`Scheduler::look`].
pub const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a run retries a call to the cluster or to the target before the run fails.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// A run fails if one of its waits lasts this long. A call that is retried fails a little sooner, and names its cause.
pub const STALL_TIME: Duration = Duration::from_secs(315);
/// The interval of a run's signs of life. A wait of this length is shown.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// A node takes no run while this many of its runs hang. The retries of a single node reach that number after about a day.
const HUNG_RUNS_MAX: usize = 32;
/// How long a runner is down before it loses its run. A node also counts as down while a connection to it is made again.
const DOWN_TIME: Duration = Duration::from_secs(10);
/// A continuous run has recovered when it has continued for this long after a full backup.
const STEADY_TIME: Duration = Duration::from_secs(60);
/// How long an impaired node leaves a run to the other nodes. This outlasts any head start that it has.
const YIELD_TIME: Duration = Duration::from_millis(2 * HEAD_START_MS);
/// Half of the time after which the status warns of a backup that has not begun.
const POSTPONE_EVERY_MS: u64 = 30_000;

/// The scheduler of one process.
#[derive(Debug, Default)]
pub struct Scheduler {
    node: String,
    /// How the last run on this node has ended, until the record has that result.
    result: Option<Result<(), String>>,
    /// The last sign of life of this node's run, and the run's steps then.
    reported: Option<(Monotonic, u64)>,
    runner_down: Unchanged<()>,
    runner_silent: Unchanged<BackupRun>,
    prover: Prover,
    /// Since when this node could take a run.
    due_since: Option<Monotonic>,
}

/// What a node knows when it decides.
#[derive(Clone, Debug)]
pub struct Situation<'a> {
    pub now: Monotonic,
    /// The node's wall clock.
    pub unix_ms: u64,
    pub clock: &'a BackupClock,
    /// The node's copy of the stored record.
    pub record: &'a BackupsView,
    /// The conditions of all nodes.
    pub nodes: &'a [ConditionView],
    /// The run of this process, until the host has executed [`Step::Stop`].
    pub run: Option<LocalRun>,
    /// The node has a target.
    pub has_target: bool,
    /// The node is slow, stuck or cordoned, so it takes a run only if no other node does.
    pub is_impaired: bool,
    /// The number of runs of this process that were given up, and still hang.
    pub hung_runs: usize,
    /// The number of its checks that have not ended.
    pub hung_checks: usize,
    /// The cluster is a mirror that has not copied its primary yet. This matters only before the first run.
    pub lacks_copy: bool,
}

/// A run in this process.
#[derive(Clone, Debug)]
pub struct LocalRun {
    /// The schedule with which the run began.
    pub schedule: Schedule,
    /// When it completed its first full backup.
    pub first_backup: Option<Monotonic>,
    /// A number that grows whenever the run advances.
    pub steps: u64,
    /// The duration and the object of its longest unfinished wait.
    pub wait: Option<(Duration, String)>,
    /// `None`: the run is under way.
    pub result: Option<Result<(), String>>,
}

/// What the host has to do before it looks again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Stop the run of this process, and forget it.
    Stop,
    /// Change the record in the catalog. If that succeeds, call [`Scheduler::handle_changed`].
    Change(Change),
    /// Look for the files of this backup in the background, and call [`Scheduler::handle_checked`]. An earlier check is given up.
    Check(ScheduledBackup),
}

/// Describes a wait of a backup, if that wait is long enough for a warning.
#[must_use]
pub fn stall((time, what): &(Duration, String)) -> Option<String> {
    let minutes = format_duration(Duration::from_secs(time.as_secs() / 60 * 60));
    (*time >= REPORT_EVERY).then(|| format!("the backup has waited {minutes} for {what}"))
}

impl Situation<'_> {
    fn running(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter(|it| !it.state.is_absent()).map(|it| &*it.node)
    }

    /// The node whose run is under way according to the record, if that node is no longer a member.
    fn removed_runner(&self) -> Option<&str> {
        let members = self.nodes.iter().filter(|it| it.state != NodeState::Left);
        self.record.runner().filter(|runner| members.clone().all(|it| it.node != *runner))
    }

    fn can_run(&self) -> bool {
        self.has_target && self.hung_runs < HUNG_RUNS_MAX
    }
}

impl Scheduler {
    /// The scheduler of the node with this id.
    #[must_use]
    pub fn new(node: String) -> Self {
        Self { node, ..Self::default() }
    }

    /// Decides the next step. `None`: there is nothing to do.
    pub fn look(&mut self, situation: &Situation<'_>) -> Option<Step> {
        if situation.has_target && situation.record.lacks_target {
            return Some(Step::Change(Change::HasTarget));
        }
        let view = situation.clock.view(situation.now, situation.unix_ms, situation.record.clone());
        self.schedule(situation, &view).or_else(|| self.prove(situation, &view))
    }

    /// Takes the result of the latest [`Step::Check`].
    pub fn handle_checked(&mut self, proof: Proof) {
        self.prover.handle_checked(proof);
    }

    fn prove(&mut self, situation: &Situation<'_>, view: &BackupsView) -> Option<Step> {
        let (last, node) = (situation.record.checked()?, self.node.clone());
        let proven_ms = view.checked()?.proven_unix_ms.unwrap_or(0);
        let standing = Standing {
            is_holder: last.node == node,
            is_holder_absent: situation.running().all(|running| running != last.node),
            // A continuous backup lists its own files.
            can_check: situation.has_target
                && situation.run.as_ref().is_none_or(|run| run.first_backup.is_none()),
            hung_checks: situation.hung_checks,
            age: Duration::from_millis(view.now_unix_ms?.saturating_sub(proven_ms)),
        };
        Some(match self.prover.look(situation.now, last, standing)? {
            Action::Check => Step::Check(last.clone()),
            Action::Store(proof) => {
                Step::Change(Change::Checked { node, backup: last.clone(), proof })
            }
        })
    }

    fn schedule(&mut self, situation: &Situation<'_>, view: &BackupsView) -> Option<Step> {
        let due_since = self.due_since.take().unwrap_or(situation.now);
        if let Some(run) = &situation.run {
            return self.supervise(run, situation);
        }
        if situation.record.runner() == Some(&self.node) {
            // Without a result, the run was cancelled, or an earlier process had begun it.
            let (node, result) = (self.node.clone(), self.result.clone());
            return Some(Step::Change(Change::End { node, result }));
        }
        if let Some(node) = situation.removed_runner() {
            return Some(Step::Change(Change::End { node: node.to_owned(), result: None }));
        }
        (self.result, self.reported) = (None, None);
        situation.can_run().then(|| self.claim(situation, view, due_since))?.map(Step::Change)
    }

    /// Takes the record as the catalog has it after a change. Returns a schedule if the host has to begin a run with that schedule.
    pub fn handle_changed(&mut self, change: &Change, record: &BackupsView) -> Option<Schedule> {
        self.result = None;
        let is_claim = matches!(change, Change::Claim { .. });
        record.active().filter(|_| is_claim && record.runner() == Some(&self.node)).cloned()
    }

    fn supervise(&mut self, run: &LocalRun, situation: &Situation<'_>) -> Option<Step> {
        let Situation { now, record, .. } = *situation;
        let continues = |active: &Schedule| !run.schedule.continuous || *active == run.schedule;
        let is_wanted =
            record.runner() == Some(&self.node) && record.active().is_some_and(continues);
        let problem = run.wait.as_ref().and_then(stall);
        let has_stalled = run.wait.as_ref().is_some_and(|(time, _)| *time >= STALL_TIME);
        self.result =
            run.result.clone().or_else(|| problem.clone().filter(|_| has_stalled).map(Err));
        if self.result.is_some() || !is_wanted {
            return Some(Step::Stop);
        }
        let (reported, steps) = *self.reported.get_or_insert((now, 0));
        let is_news =
            record.run.as_ref().is_some_and(|stored| stored.problem.is_some() != problem.is_some());
        if is_news || now.since(reported) >= REPORT_EVERY {
            self.reported = Some((now, run.steps));
            let (node, has_advanced) = (self.node.clone(), run.steps != steps);
            return Some(Step::Change(Change::Progress { node, has_advanced, problem }));
        }
        let has_recovered = run.wait.as_ref().is_none_or(|(time, _)| *time < DOWN_TIME)
            && run.first_backup.is_some_and(|made| now.since(made) >= STEADY_TIME)
            && record.run.as_ref().is_some_and(|run| run.failures > 0)
            && record.active().is_some_and(|schedule| schedule.continuous);
        has_recovered.then_some(Step::Change(Change::ForgetFailures))
    }

    fn claim(
        &mut self,
        situation: &Situation<'_>,
        view: &BackupsView,
        due_since: Monotonic,
    ) -> Option<Change> {
        let (Situation { now, record, clock, .. }, now_ms) = (situation, view.now_unix_ms?);
        let down = record.runner().filter(|runner| situation.running().all(|node| node != *runner));
        let is_down = self.runner_down.duration(*now, down.map(drop)) >= DOWN_TIME;
        let is_silent = self.runner_silent.duration(*now, record.runner().and(record.run.clone()))
            >= STALL_TIME;
        if record.schedule.is_some()
            && !view.is_due_on(&self.node, now_ms, |_| is_down || is_silent)
        {
            return None;
        }
        if record.run.is_none() && situation.lacks_copy {
            let is_late = now_ms.abs_diff(view.scheduled_unix_ms) > POSTPONE_EVERY_MS;
            return is_late.then_some(Change::Postpone);
        }
        self.due_since = Some(due_since);
        let yields = (situation.is_impaired || situation.hung_runs > 0)
            && now.since(due_since) < YIELD_TIME
            && situation.running().any(|node| node != self.node);
        let awaits_clock =
            clock.is_doubtful(*now, situation.unix_ms) && now.since(due_since) < SETTLING_TIME;
        (!yields && !awaits_clock).then(|| Change::Claim {
            node: self.node.clone(),
            replaces: record.run.clone(),
            is_silent,
        })
    }
}
