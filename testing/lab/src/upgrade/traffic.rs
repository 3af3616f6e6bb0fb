//! The clients that run throughout an upgrade: [`puts`], the [`bank`], [`Watcher`]s, [`redis`] clients, and a queue of [`jobs`].

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use ringfort_testkit::{wait_until, wait_until_every};

use super::nodes::{Change, Nodes};
use super::redis::{self, Editor};
use super::watcher::Watcher;
use super::{Rows, bank, jobs, millis, puts};
use crate::launcher::NODES;

const PUTTERS: usize = 8;
const TELLERS: usize = 3;
/// The pause between two operations of a client.
const PAUSE: Duration = Duration::from_millis(3);
/// A Redis edit writes several pages, so more frequent edits would displace the history that the watchers need.
const EDIT_PAUSE: Duration = Duration::from_millis(100);
/// Between two steps of the upgrade, every client has to complete this many operations within the timeout.
const PROGRESS: usize = 5;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Bounds the life of a client in case the test hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Putter,
    /// Makes transfers.
    Teller,
    /// Checks snapshots of all accounts.
    Auditor,
    Watcher,
    /// Edits the Redis database that has the number of the client.
    Editor,
    Producer,
    Consumer,
}

#[derive(Debug)]
pub(super) struct Traffic {
    nodes: Nodes,
    redis_ports: Vec<u16>,
    /// Each client with the number of operations that it has completed.
    clients: Vec<(Role, AtomicUsize)>,
    /// Set at the end of the test, and when a client fails.
    is_over: AtomicBool,
    acknowledged: Mutex<Acknowledged>,
    finished_jobs: Mutex<BTreeSet<u64>>,
}

#[derive(Debug, Default)]
struct Acknowledged {
    changes: Vec<Change>,
    last_put: Option<Instant>,
    /// The longest time between two acknowledged puts, of any clients.
    longest_gap: Duration,
    /// The longest time from the beginning of a put to its acknowledgement, with its retries.
    slowest_put: Duration,
}

/// What the clients were told.
#[derive(Debug)]
pub(super) struct Outcome {
    changes: Vec<Change>,
    watchers: Vec<Watcher>,
    /// The number of edits in each Redis database.
    edits: Vec<usize>,
    produced_jobs: u64,
    finished_jobs: BTreeSet<u64>,
}

impl Traffic {
    pub(super) fn new(ports: Vec<u16>, redis_ports: Vec<u16>) -> Self {
        let mut roles = vec![Role::Editor; NODES];
        roles.extend([Role::Putter; PUTTERS]);
        roles.extend([Role::Teller; TELLERS]);
        roles.extend([Role::Auditor, Role::Producer, Role::Consumer]);
        roles.extend([Role::Watcher; NODES]);
        Self {
            nodes: Nodes::new(ports),
            redis_ports,
            clients: roles.into_iter().map(|role| (role, AtomicUsize::new(0))).collect(),
            is_over: AtomicBool::new(false),
            acknowledged: Mutex::default(),
            finished_jobs: Mutex::default(),
        }
    }

    /// Runs the clients while `work` runs.
    ///
    /// # Errors
    /// `work` failed, or a client did.
    pub(super) fn run_during<T>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<(T, Outcome)> {
        jobs::configure(&self.nodes)?;
        // All watches begin before the first write.
        let begin = |(client, (role, _)): (usize, &(Role, AtomicUsize))| {
            (*role == Role::Watcher).then(|| Watcher::begin(&self.nodes, client)).transpose()
        };
        let mut watchers =
            self.clients.iter().enumerate().map(begin).collect::<anyhow::Result<Vec<_>>>()?;
        let done = thread::scope(|scope| {
            let mut threads = Vec::new();
            for (client, watcher) in watchers.iter_mut().enumerate() {
                threads.push(scope.spawn(move || self.run_client(client, watcher.as_mut())));
            }
            let done = work();
            self.is_over.store(true, Ordering::Relaxed);
            if let Err(error) = &done {
                // The error of a client, which is returned instead, may be the cause or the consequence.
                eprintln!("the upgrade has stopped: {error:#}");
            }
            for thread in threads {
                thread.join().map_err(|_| anyhow!("a client panicked"))??;
            }
            done
        })?;
        let outcome = Outcome {
            changes: std::mem::take(&mut lock(&self.acknowledged).changes),
            watchers: watchers.into_iter().flatten().collect(),
            edits: self.counts(Role::Editor).collect(),
            produced_jobs: self.completed(Role::Producer) as u64,
            finished_jobs: std::mem::take(&mut *lock(&self.finished_jobs)),
        };
        Ok((done, outcome))
    }

    /// Waits until every client has completed further operations.
    pub(super) fn await_progress(&self) -> anyhow::Result<()> {
        let before: Vec<_> =
            self.clients.iter().map(|(_, count)| count.load(Ordering::Relaxed)).collect();
        for ((role, count), before) in self.clients.iter().zip(before) {
            wait_until(&format!("the progress of a {role:?}"), PROGRESS_TIMEOUT, || {
                ensure!(!self.is_over(), "a client has failed");
                Ok((count.load(Ordering::Relaxed) >= before + PROGRESS).then_some(()))
            })?;
        }
        Ok(())
    }

    pub(super) fn rows(&self, outcome: &Outcome) -> Rows {
        let acknowledged = lock(&self.acknowledged);
        let of_watchers =
            |count: fn(&Watcher) -> usize| -> usize { outcome.watchers.iter().map(count).sum() };
        let counts = [
            ("acknowledged puts, none lost", self.completed(Role::Putter)),
            ("acknowledged transfers, each applied once", self.completed(Role::Teller)),
            ("snapshots of the accounts that added up", self.completed(Role::Auditor)),
            ("changes that the watchers saw, none missing", of_watchers(|it| it.changes)),
            ("watches resumed with a token", of_watchers(|it| it.resumptions)),
            ("Redis edits, each applied once", self.completed(Role::Editor)),
            ("jobs, none lost", self.completed(Role::Producer)),
            ("finished jobs, none delivered again", self.completed(Role::Consumer)),
            ("retries", self.nodes.retries.load(Ordering::Relaxed)),
        ];
        let mut rows = Rows::from(counts.map(|(title, count)| (title, count.to_string())));
        rows.push(("longest time without an acknowledged put", millis(acknowledged.longest_gap)));
        rows.push(("slowest put, with its retries", millis(acknowledged.slowest_put)));
        rows
    }

    fn run_client(&self, client: usize, mut watcher: Option<&mut Watcher>) -> anyhow::Result<()> {
        let (role, count) = &self.clients[client];
        let mut editor = Editor::new(&self.redis_ports, client);
        let pause = if *role == Role::Editor { EDIT_PAUSE } else { PAUSE };
        let ran = wait_until_every(pause, "the end of the test", TEST_TIMEOUT, || {
            match &mut watcher {
                Some(watcher) => watcher.follow(&self.nodes, |watcher| {
                    count.store(watcher.changes, Ordering::Relaxed);
                    !self.is_over()
                })?,
                None => count.store(self.request(client, &mut editor)?, Ordering::Relaxed),
            }
            Ok(self.is_over().then_some(()))
        });
        self.is_over.store(true, Ordering::Relaxed);
        ran.with_context(|| format!("a {role:?} has failed"))
    }

    /// Makes a client's next request, and returns the number of operations that the client has completed.
    fn request(&self, client: usize, editor: &mut Editor<'_>) -> anyhow::Result<usize> {
        let (role, count) = &self.clients[client];
        let (done, begun) = (count.load(Ordering::Relaxed), Instant::now());
        match role {
            Role::Putter => {
                let change = puts::put(&self.nodes, client, done)?;
                lock(&self.acknowledged).add_put(change, begun);
            }
            Role::Teller => {
                let changes = bank::transfer(&self.nodes, client, done)?;
                lock(&self.acknowledged).changes.extend(changes);
            }
            Role::Auditor => drop(bank::snapshot(&self.nodes)?),
            Role::Editor => editor.edit(done)?,
            Role::Producer => jobs::produce(&self.nodes, done as u64 + 1)?,
            Role::Consumer => {
                let mut finished = lock(&self.finished_jobs);
                jobs::consume(&self.nodes, &mut finished)?;
                return Ok(finished.len());
            }
            Role::Watcher => unreachable!("a watcher sends no requests"),
        }
        Ok(done + 1)
    }

    /// The number of completed operations of each client with a role.
    fn counts(&self, role: Role) -> impl Iterator<Item = usize> {
        let clients = self.clients.iter().filter(move |(other, _)| *other == role);
        clients.map(|(_, count)| count.load(Ordering::Relaxed))
    }

    fn completed(&self, role: Role) -> usize {
        self.counts(role).sum()
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

impl Acknowledged {
    fn add_put(&mut self, change: Change, begun: Instant) {
        let now = Instant::now();
        let gap = now - self.last_put.replace(now).unwrap_or(begun);
        self.longest_gap = self.longest_gap.max(gap);
        self.slowest_put = self.slowest_put.max(now - begun);
        self.changes.push(change);
    }
}

impl Outcome {
    /// Checks that each node and router returns everything that was acknowledged, and that every watcher has seen it.
    pub(super) fn check(&mut self, ports: &[u16]) -> anyhow::Result<()> {
        for (node, port) in ports.iter().enumerate() {
            self.check_at(*port).with_context(|| format!("at node {node}"))?;
        }
        let nodes = Nodes::new(ports.to_vec());
        self.watchers.iter_mut().try_for_each(|watcher| watcher.check(&nodes, &self.changes))
    }

    /// Checks that the node or router with this port returns everything that was acknowledged.
    pub(super) fn check_at(&self, port: u16) -> anyhow::Result<()> {
        let node = &Nodes::new(vec![port]);
        puts::check_values(node, &self.changes)?;
        bank::audit(&bank::snapshot(node)?, &self.changes)?;
        for (database, edits) in self.edits.iter().enumerate() {
            redis::check(node, database, *edits)?;
        }
        jobs::check(node, self.produced_jobs, &self.finished_jobs)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
