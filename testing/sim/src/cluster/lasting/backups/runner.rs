//! Executes the steps of one node's scheduler, as the server does.

use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ringfort_backup::schedule::{
    Change, LOOK_EVERY, LocalRun, Proof, RETRY_TIMEOUT, Scheduler, Situation, Step,
};
use ringfort_backup::{
    Access, Activity, Backup, Continuous, EncryptionKey, Event, Fault, Host, MemoryStore, ReadTurn,
    Retention, Target, check, continuously, create,
};
use ringfort_request::Refusal;
use ringfort_status::backups::{BackupsView, Schedule};
use ringfort_types::Monotonic;

use super::process::Process;
use crate::cluster::Run;

const POINT_EVERY: Duration = Duration::from_secs(4);

/// Work that is polled at every step. `None`: there is no work, or it has ended.
pub(super) type Task<T> = Option<LocalBoxFuture<'static, T>>;

/// Lets a task continue, and returns its result if it ends.
pub(super) fn advance<T>(task: &mut Task<T>) -> Option<T> {
    task.as_mut()?.now_or_never().inspect(|_| *task = None)
}

pub(super) struct Runner {
    node: usize,
    pub(super) process: Rc<Process>,
    /// These accesses of the node to the target fail in this way. Without a [`Fault`], they never return.
    pub(super) failing: Rc<Cell<(&'static [Access], Option<Fault>)>>,
    key: Option<EncryptionKey>,
    activity: Activity,
    check: Task<Proof>,
    store: MemoryStore,
    scheduler: Scheduler,
    next_look: Monotonic,
    changing: Task<(Change, Result<BackupsView, Refusal>)>,
    local: Option<LocalRun>,
    backup: Task<Result<(), String>>,
    first_backup: Rc<Cell<Option<Monotonic>>>,
}

impl Runner {
    pub(super) fn new(
        run: &mut Run,
        node: usize,
        store: &MemoryStore,
        key: Option<EncryptionKey>,
    ) -> Self {
        let failing = Rc::<Cell<(&[Access], _)>>::default();
        Self {
            node,
            process: Rc::new(Process::new(run, node)),
            failing: Rc::clone(&failing),
            key,
            activity: Activity::default(),
            check: None,
            store: store.with_faults(move |access, _| {
                let (accesses, fault) = failing.get();
                let fails = accesses.contains(&access);
                async move {
                    if fails && fault.is_none() { pending().await } else { fault.filter(|_| fails) }
                }
            }),
            scheduler: Scheduler::new(run.machines[node].info.name.id.to_string()),
            next_look: Monotonic::default(),
            changing: None,
            local: None,
            backup: None,
            first_backup: Rc::default(),
        }
    }

    pub(super) fn step(&mut self, run: &mut Run) {
        let machine = &run.machines[self.node];
        // The first worker runs the scheduler, and answers the calls of the backup.
        if machine.process.is_none() || machine.impairments.hung_workers & 1 != 0 {
            return;
        }
        self.process.exchange(run);
        if let Some(local) = &mut self.local {
            local.result = advance(&mut self.backup).or(local.result.take());
            local.first_backup = self.first_backup.get();
        }
        if let Some((change, result)) = advance(&mut self.changing) {
            run.trace(|| format!("node {}: backups: {change:?} gives {result:?}", self.node));
            if let Ok(record) = result
                && let Some(schedule) = self.scheduler.handle_changed(&change, &record)
            {
                self.begin(schedule);
            }
        }
        if self.changing.is_some() || self.process.now() < self.next_look {
            return;
        }
        self.next_look = self.process.now() + LOOK_EVERY;
        if let Some(local) = &mut self.local {
            (local.steps, local.wait) =
                (self.activity.steps(), self.activity.longest_wait(self.process.now()));
        }
        if let Some(proof) = advance(&mut self.check) {
            self.scheduler.handle_checked(proof);
        }
        match self.look(run) {
            None => {}
            Some(Step::Stop) => (self.local, self.backup) = (None, None),
            Some(Step::Check(last)) => {
                let (target, key) = (Target::in_memory(&self.store), self.key.clone());
                self.check = Some(Box::pin(async move {
                    let proof = check(&target, &last, key.as_ref(), ReadTurn::default()).await;
                    proof.unwrap_or_else(|error| Proof::Unknown(error.to_string()))
                }));
            }
            Some(Step::Change(change)) => {
                let process = Rc::clone(&self.process);
                self.changing = Some(Box::pin(async move {
                    let result = process
                        .change(|record, now_ms| {
                            change.apply(record, now_ms);
                        })
                        .await;
                    (change, result)
                }));
            }
        }
    }

    fn look(&mut self, run: &Run) -> Option<Step> {
        let (member, now) =
            (run.machines[self.node].process.as_ref()?.member(), self.process.now());
        self.scheduler.look(&Situation {
            now,
            unix_ms: self.process.unix_ms(),
            record: &self.process.record.borrow().1,
            nodes: &member.conditions(now, |to| run.network.is_up(self.node, to.0.into())),
            run: self.local.clone(),
            has_target: true,
            clock: member.backup_clock(),
            hung_runs: 0,
            hung_checks: 0,
            is_impaired: member.is_impaired(),
            lacks_copy: false,
        })
    }

    fn begin(&mut self, schedule: Schedule) {
        self.local = Some(LocalRun {
            schedule: schedule.clone(),
            first_backup: None,
            steps: 0,
            wait: None,
            result: None,
        });
        self.first_backup.set(None);
        let (process, first_backup) = (Rc::clone(&self.process), Rc::clone(&self.first_backup));
        let (target, every) = (
            Target::in_memory(&self.store).watched_by(&self.activity),
            Duration::from_millis(schedule.every_ms),
        );
        let key = self.key.clone();
        self.backup = Some(Box::pin(async move {
            let observer = |event: Event<'_>| {
                if matches!(event, Event::Made(_)) {
                    first_backup.update(|first| first.or(Some(process.now())));
                }
            };
            let backup = Backup {
                host: &*process,
                target: &target,
                key: &|| Ok(key.clone()),
                allows_unencrypted: false,
                excluded: &schedule.exclude,
                rate: None,
                keep: Some(Retention { count: schedule.keep, every: Some(every) }),
                retry_timeout: RETRY_TIMEOUT,
                observer: &observer,
            };
            let intervals = Continuous {
                point_every: POINT_EVERY,
                full_every: every,
                full_start_ms: Some(schedule.start_ms),
            };
            let result = match schedule.continuous {
                true => continuously(backup, intervals, pending::<()>()).await.map(drop),
                false => create(backup).await.map(drop),
            };
            result.map_err(|error| error.to_string())
        }));
    }
}
