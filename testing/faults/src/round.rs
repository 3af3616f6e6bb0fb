//! A round: all workloads under some faults, and then the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufWriter;

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum;
use ringfort_check::{Breach, Event, Line, Options, Verdict};
use ringfort_testkit::{Random, wait_until};

use crate::Violation;
use crate::backup::Backup;
use crate::caller::{Caller, State, require_equal};
use crate::faults::{Episode, Fault};
use crate::operator::{self, TIMEOUT, eventually};
use crate::resources::Levels;
use crate::site::{ENTRIES, HOSTS, MIRROR, NAMES, NODES, Site};
use crate::workloads::{Told, Workloads, bank, jobs, keys};

const EPISODES: usize = 8;

/// What outlasts a round.
pub(crate) struct Campaign {
    pub(crate) faults: BTreeMap<Fault, u64>,
    allowed: Vec<Fault>,
    random: Random,
    levels: Levels,
    /// The keys of the last round. They stay through the faults of the next one.
    last: State,
    rounds: u64,
    operations: usize,
    changes: usize,
    deliveries: usize,
}

pub(crate) fn prefix_of(round: u64) -> String {
    format!("round/{round}/")
}

fn listing(prefix: &str) -> String {
    format!("prefix={prefix}&limit=1000")
}

impl Campaign {
    /// `last`: what the cluster has as round 0.
    pub(crate) fn new(random: Random, only: &[Fault], last: State) -> Self {
        let allowed = if only.is_empty() { Fault::value_variants() } else { only }.to_vec();
        let (faults, levels) = Default::default();
        Self {
            faults,
            allowed,
            random,
            levels,
            last,
            rounds: 0,
            operations: 0,
            changes: 0,
            deliveries: 0,
        }
    }

    pub(crate) fn run_round(&mut self, site: &mut Site) -> Result<()> {
        self.rounds += 1;
        let prefix = &prefix_of(self.rounds);
        let mut workloads = Workloads::start_all(site, prefix, Random::new(self.random.next()))?;
        let mut caller = workloads.caller(site, ENTRIES);
        let mut readers = Vec::from_iter(HOSTS.map(|host| workloads.caller(site, host..host + 1)));
        workloads.await_writes()?;
        let backup = Backup::start(site, caller.now_us())?;
        let full_disks = self.faults.get(&Fault::FullDisk).copied();
        for _ in 0..EPISODES {
            let episode = Episode::choose(&mut self.random, &self.allowed, self.rounds % 40 >= 16);
            episode
                .faults
                .iter()
                .for_each(|(fault, _)| *self.faults.entry(*fault).or_default() += 1);
            episode.run(site)?;
        }
        operator::await_health(site)?;
        // Only a node that is short of room may shorten its history.
        let was_full = self.faults.get(&Fault::FullDisk).copied() != full_disks;
        operator::await_mirror(site, was_full)?;
        let resumed = workloads.await_writes();
        let mut told =
            workloads.stop().and_then(|told| resumed.map(|()| told)).context(Violation)?;

        wait_until("a snapshot of the accounts", TIMEOUT, || bank::add_up(&mut caller, prefix))
            .context(Violation)?;
        keys::expires_in_time(&mut caller, prefix).context(Violation)?;
        let (state, operations) = check_history(site, &mut caller, prefix, &mut told.history)?;
        self.operations += operations;
        bank::audit(&state, prefix, &told.history, 0..u64::MAX).context(Violation)?;
        if !was_full
            && let Some(gone) = told.watchers.iter().find_map(|watcher| watcher.gone.clone())
        {
            return Err(anyhow!("a watcher has got {gone}").context(Violation));
        }
        self.check_watchers(&mut caller, prefix, &state, &mut told).context(Violation)?;
        self.check_consumers(&mut caller, prefix, &mut told).context(Violation)?;
        backup.check(site, &mut caller, prefix, (&state, &told.history))?;
        self.delete_last(site, &mut caller)?;
        self.last = state;
        compare_copies(site, &mut caller, &mut readers)?;
        self.levels.check(site).context(Violation)
    }

    fn check_watchers(
        &mut self,
        caller: &mut Caller,
        prefix: &str,
        state: &State,
        told: &mut Told,
    ) -> Result<()> {
        let (mut watched, ended_us) = (Vec::new(), caller.now_us());
        for mut watcher in told.watchers.drain(..) {
            let until = std::time::Instant::now() + TIMEOUT;
            eventually("a watcher to have the state", || {
                let is_enough =
                    |through_us| through_us > Some(ended_us) || std::time::Instant::now() > until;
                watcher.follow(caller, prefix, is_enough).context(Violation)?;
                require_equal(&watcher.state(), state)
            })?;
            watched.push(watcher.into_watched(prefix, &told.history));
        }
        let lines = watched.iter().flat_map(|watch| &watch.lines);
        self.changes += lines.filter(|(_, line)| matches!(line, Line::Change(..))).count();
        ringfort_check::check_watches(&told.history, &watched, false).map_err(broken)
    }

    fn check_consumers(
        &mut self,
        caller: &mut Caller,
        prefix: &str,
        told: &mut Told,
    ) -> Result<()> {
        wait_until("all messages to be finished", TIMEOUT, || {
            jobs::consume(caller, prefix, &mut told.deliveries)?;
            Ok(jobs::are_done(caller, prefix)?.then_some(()))
        })?;
        self.deliveries += told.deliveries.len();
        ringfort_check::check_deliveries(told.last_id, &told.deliveries).map_err(broken)
    }

    /// Checks that the keys of the last round are unchanged, and deletes them.
    fn delete_last(&self, site: &Site, caller: &mut Caller) -> Result<()> {
        let prefix = prefix_of(self.rounds - 1);
        require_equal(&caller.list(&listing(&prefix))?, &self.last).context(Violation)?;
        operator::insist(site, &format!("kv del --yes --prefix {prefix}"))?;
        eventually("the stream to be deleted", || {
            let answer = caller.move_on().call("DELETE", &jobs::stream(&prefix))?;
            ensure!(answer.status == 200, "{}", answer.text());
            Ok(())
        })?;
        require_equal(&caller.list(&listing(&prefix))?, &State::new()).context(Violation)
    }
}

/// Reads all keys a last time, and checks the history. Returns them, and the number of checked operations.
pub(crate) fn check_history(
    site: &Site,
    caller: &mut Caller,
    prefix: &str,
    history: &mut Vec<Event>,
) -> Result<(State, usize)> {
    let (invoked_us, state) = (caller.now_us(), caller.list(&listing(prefix))?);
    caller.note_listed(
        BTreeSet::from_iter(history.iter().map(|event| &event.key)),
        &state,
        invoked_us,
    );
    history.append(&mut caller.events);
    // A key may stay while its shard has no leader. `expires_in_time` has the exact limit.
    let options = Options { expiry_late_us: invoked_us, steps_max: 10_000_000 };
    let report = ringfort_check::check_with(history, &options);
    if report.is_clean() {
        return Ok((state, report.acknowledged + report.unknown + report.reads));
    }
    ringfort_check::write_history(
        BufWriter::new(File::create(site.evidence("history.jsonl")?)?),
        history,
    )?;
    let error = anyhow!("{report}");
    Err(if report.verdict() == Verdict::Undecided {
        error
    } else {
        error.context("the history is wrong").context(Violation)
    })
}

/// Stale listings show the replicas of each node, and those of the mirror.
fn compare_copies(site: &Site, caller: &mut Caller, readers: &mut [Caller]) -> Result<()> {
    let all = caller.list(&listing("round/"))?;
    operator::await_mirror(site, false)?;
    NODES.chain([MIRROR]).try_for_each(|host| {
        let stale = format!("{}&consistency=stale", listing("round/"));
        eventually(NAMES[host], || require_equal(&readers[host].list(&stale)?, &all))
            .context(Violation)
    })
}

fn broken(Breach { guarantee, what }: Breach) -> anyhow::Error {
    anyhow!("{}: {what}", guarantee.name())
}

impl std::fmt::Display for Campaign {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { rounds, operations, changes, deliveries, .. } = self;
        write!(
            f,
            "{rounds} rounds, {operations} checked operations, {changes} watched changes, {deliveries} deliveries"
        )
    }
}
