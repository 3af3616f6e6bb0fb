//! Runs the schedule of backups on the first worker: takes a run that is due, makes it, and notes how it has ended.

use std::rc::Rc;
use std::time::Duration;

use ringfort_backup::schedule::{Change, LOOK_EVERY, Proof, Scheduler, Situation, Step};
use ringfort_backup::{EncryptionKey, ReadTurn, now_ms};
use ringfort_listener::clock;
use ringfort_node::Member;
use ringfort_request::Refusal;
use ringfort_status::backups::BackupsView;
use ringfort_types::Monotonic;
use tokio::sync::watch;
use tokio::time::Interval;

use super::record;
use super::run::{Run, open_target};
use super::schedule::may_have_target;
use super::thread::{Thread, Threads};
use crate::options::BackupOptions;
use crate::phase::{Phase, reached};
use crate::services::handles::{Members, MirrorHandles};
use crate::services::mirror::lacks_copy;

const CHANGE_TIME: Duration = Duration::from_secs(5);
/// How often the nodes are asked for their targets while the members stay the same. A node can lose its target in a restart.
const ASK_EVERY: Duration = Duration::from_secs(10);

/// Executes the steps of the scheduler.
struct Runner<S> {
    shell: Rc<S>,
    options: BackupOptions,
    scheduler: Scheduler,
    looks: Interval,
    run: Option<Run>,
    /// The search for a loss among the files of the last backup.
    check: Option<Thread<Proof>>,
    /// The files that the next check reads. A check that fails is repeated with the same files.
    turn: ReadTurn,
    /// The turn that follows if the running check passes.
    next_turn: ReadTurn,
    run_threads: Threads,
    check_threads: Threads,
    /// When this node has last asked the other nodes for their targets, and the number of members then.
    asked: Option<(Monotonic, usize)>,
}

/// Runs until the node stops.
pub(crate) async fn run(
    shell: Rc<impl MirrorHandles + Members>,
    options: BackupOptions,
    phases: watch::Receiver<Phase>,
) {
    let (node, looks) = (shell.info().node_id.to_string(), crate::ticks::every(LOOK_EVERY));
    let mut runner = Runner {
        shell,
        options,
        scheduler: Scheduler::new(node),
        looks,
        run: None,
        check: None,
        turn: ReadTurn::default(),
        next_turn: ReadTurn::default(),
        run_threads: Threads::default(),
        check_threads: Threads::default(),
        asked: None,
    };
    tokio::select! {
        () = reached(phases, Phase::HandingOver) => {}
        () = runner.go_on() => {}
    }
    runner.stop().await;
}

impl<S: MirrorHandles + Members> Runner<S> {
    async fn go_on(&mut self) {
        let mut reported = None;
        loop {
            self.looks.tick().await;
            match self.look().await {
                Ok(()) => reported = None,
                Err(refusal) if reported.as_ref() == Some(&refusal) => {}
                Err(refusal) => tracing::warn!(
                    "the schedule of backups waits: {}",
                    reported.insert(refusal).detail
                ),
            }
        }
    }

    async fn look(&mut self) -> Result<(), Refusal> {
        if let Some(proof) = self.check.as_mut().and_then(Thread::result) {
            if matches!(proof, Ok(Proof::Whole)) {
                self.turn = self.next_turn;
            }
            self.scheduler.handle_checked(proof.unwrap_or_else(Proof::Unknown));
            self.check = None;
        }
        let (_, record) = record::read(&*self.shell).await?;
        match self.decide(&record).await? {
            None => self.note_lack_of_targets(&record).await?,
            Some(Step::Stop) => self.stop().await,
            Some(Step::Check(last)) => {
                let (options, turn) = (self.options.clone(), self.turn);
                self.next_turn = turn.next(last.files);
                let check = async move |_| {
                    let key = options.key_file.as_deref().map(EncryptionKey::read).transpose()?;
                    ringfort_backup::check(&open_target(&options)?, &last, key.as_ref(), turn).await
                };
                self.check = Some(self.check_threads.spawn(check));
            }
            Some(Step::Change(change)) => {
                log(&change);
                let apply = |record: &mut BackupsView, now_ms| change.apply(record, now_ms);
                let record =
                    record::change(&*self.shell, clock::now() + CHANGE_TIME, apply).await?;
                if let Some(schedule) = self.scheduler.handle_changed(&change, &record) {
                    self.run =
                        Some(Run::begin(&self.shell, &self.run_threads, &self.options, schedule));
                }
            }
        }
        Ok(())
    }

    async fn decide(&mut self, record: &BackupsView) -> Result<Option<Step>, Refusal> {
        let (shell, has_target) = (&*self.shell, self.options.target.is_some());
        if !has_target && record.schedule.is_none() {
            return Ok(None);
        }
        let (nodes, backup_clock) = (shell.conditions().await?, record::clock(shell).await?);
        let awaits_first_run = record.run.is_none()
            && record.schedule.as_ref().is_none_or(|schedule| schedule.enabled);
        let lacks_copy = has_target && awaits_first_run && lacks_copy(shell).await;
        let is_impaired = shell.on_member(Member::is_impaired).await?.unwrap_or_default();
        Ok(self.scheduler.look(&Situation {
            now: clock::now(),
            unix_ms: now_ms(),
            clock: &backup_clock,
            hung_runs: self.run_threads.count().saturating_sub(self.run.is_some().into()),
            hung_checks: self.check_threads.count(),
            record,
            nodes: &nodes,
            run: self.run.as_mut().map(Run::state),
            has_target,
            is_impaired,
            lacks_copy,
        }))
    }

    /// Records that the schedule has lost its last node with a target. Only the first member asks, unless it has a target itself.
    async fn note_lack_of_targets(&mut self, record: &BackupsView) -> Result<(), Refusal> {
        if record.active().is_none() || record.lacks_target {
            return Ok(());
        }
        let (shell, now, map) = (&*self.shell, clock::now(), self.shell.map());
        let is_first = map.members().next().is_some_and(|it| it.number == shell.info().number);
        let members = map.members().count();
        let is_recent = |(at, count)| count == members && now.since(at) < ASK_EVERY;
        if !is_first || self.asked.is_some_and(is_recent) {
            return Ok(());
        }
        self.asked = Some((now, members));
        if !may_have_target(shell, now + CHANGE_TIME).await? {
            let note =
                |record: &mut BackupsView, _| record.lacks_target = record.active().is_some();
            record::change(shell, clock::now() + CHANGE_TIME, note).await?;
        }
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(run) = self.run.take() {
            run.thread.stop().await;
        }
    }
}

fn log(change: &Change) {
    match change {
        Change::End { result: Some(Err(why)), .. } => {
            tracing::error!("the scheduled backup has failed: {why}");
        }
        Change::Progress { problem: Some(why), .. } => tracing::warn!("{why}"),
        Change::Checked { proof: Proof::Lost(why, _) | Proof::Unknown(why), .. } => {
            tracing::warn!("the check of the last scheduled backup has failed: {why}");
        }
        _ => {}
    }
}
