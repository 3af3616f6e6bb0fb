//! A round: all workloads under some faults, and then the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufWriter;

use anyhow::{Context, Result, anyhow};
use ringfort_check::{Breach, Event, Line, Options, Verdict};
use ringfort_testkit::{Random, wait_until};

use crate::Violation;
use crate::backup::{Archive, Backup};
use crate::caller::{Caller, State, require_equal};
use crate::contents::{self, Contents, RESTORED, listing, prefix_of};
use crate::episode::{Episode, SPARED};
use crate::faults::Fault;
use crate::operator::{self, TIMEOUT, eventually};
use crate::resources::Levels;
use crate::rollback::Images;
use crate::site::{ENTRIES, Excuses, MIRROR, MIRROR_NODES, NAMES, NODES, Site};
use crate::workloads::{Told, Workloads, bank, jobs, keys};

const EPISODES: usize = 8;
/// What the Redis edits have to cause, the metric that shows it, and in how many percent of the rounds. A restart resets the metrics.
const REDIS_PATHS: [(&str, &str, u64); 2] = [
    ("a long program", "ringfort_redis_long_programs_total", 50),
    ("a journal", "ringfort_redis_keys_written_back_total", 25),
];

/// What outlasts a round.
pub(crate) struct Campaign {
    pub(crate) faults: BTreeMap<Fault, u64>,
    allowed: Vec<Fault>,
    random: Random,
    levels: Levels,
    /// What the last round has stored, with the versions of its keys. It stays through the faults of the next round.
    last: (Contents, State),
    /// The backup of the last round.
    archive: Option<Archive>,
    rounds: u64,
    counts: Counts,
}

/// How much was checked.
#[derive(Default)]
struct Counts {
    operations: usize,
    changes: usize,
    jobs: usize,
    dead_jobs: usize,
    redis_edits: usize,
    long_edits: usize,
    group_entries: usize,
    redis_closures: usize,
}

impl Campaign {
    pub(crate) fn new(random: Random, allowed: Vec<Fault>) -> Self {
        let (faults, levels, last, counts) = Default::default();
        Self { faults, allowed, random, levels, last, archive: None, rounds: 0, counts }
    }

    /// Runs a round under random faults.
    pub(crate) fn run_round(&mut self, site: &mut Site) -> Result<()> {
        let spared: &[usize] = if self.rounds % 40 >= 16 { &SPARED } else { &[] };
        let mut possible = self.allowed.clone();
        possible.retain(|fault| *fault != Fault::Restore || self.archive.is_some());
        let episodes =
            [(); EPISODES].map(|()| Episode::choose(&mut self.random, &possible, spared));
        let is_due = self.rounds % 4 == 1 || self.allowed == [Fault::Rollback];
        let rolls_back = is_due && spared.is_empty() && self.allowed.contains(&Fault::Rollback);
        for fault in
            episodes.iter().flat_map(Episode::kinds).chain(rolls_back.then_some(Fault::Rollback))
        {
            *self.faults.entry(fault).or_default() += 1;
        }
        let images = rolls_back.then(|| Images::take(site)).transpose()?;
        let archive = self.archive.take();
        self.run(site, images, |site, _| {
            episodes.into_iter().try_for_each(|episode| episode.run(site, archive.as_ref()))
        })
    }

    /// Runs the workloads and a continuous backup during `disturb`, and checks them. With `images`, the primary is then rolled back.
    pub(crate) fn run(
        &mut self,
        site: &mut Site,
        images: Option<Images>,
        disturb: impl FnOnce(&mut Site, &Workloads) -> Result<()>,
    ) -> Result<()> {
        self.rounds += 1;
        site.reset_excuses();
        let prefix = &prefix_of(self.rounds);
        contents::count_usage(site, prefix)?;
        let mut workloads = Workloads::start(site, prefix, Random::new(self.random.next()))?;
        let caller = &mut workloads.caller(site, ENTRIES);
        workloads.await_writes()?;
        let backup = Backup::start(site)?;
        disturb(site, &workloads)?;
        operator::await_health(site)?;
        operator::await_mirror(site, MIRROR_NODES)?;
        let resumed = workloads.await_writes();
        let mut told =
            workloads.stop().and_then(|told| resumed.map(|()| told)).context(Violation)?;

        self.check_keys(site, caller, prefix, &mut told)?;
        self.check_watchers(site, caller, prefix, &mut told).context(Violation)?;
        self.check_jobs(site, caller, prefix, &mut told).context(Violation)?;
        let contents = Contents::read(site, prefix)?;
        self.check_redis(site, &contents, &told).context(Violation)?;
        for (feature, metric, percent_min) in REDIS_PATHS {
            let is_used = NODES.into_iter().any(|node| site.metric(node, &[metric]) > 0);
            site.effects.count(feature, is_used, percent_min)?;
        }
        told.tenants.iter().try_for_each(|tenant| tenant.finish(site))?;
        let archive = backup.finish(site, prefix, contents)?;
        archive.check_earlier_point(site, caller, &told.history)?;
        if let Some(images) = images {
            println!("  Rollback");
            operator::await_mirror(site, MIRROR_NODES)?;
            images.put_back(site, prefix, &archive.contents, &mut self.random)?;
        }
        self.archive = Some(archive);
        self.replace_last(site, caller, prefix)?;
        compare_copies(site, caller)?;
        self.levels.check(site).context(Violation)
    }

    fn check_keys(
        &mut self,
        site: &Site,
        caller: &mut Caller,
        prefix: &str,
        told: &mut Told,
    ) -> Result<()> {
        wait_until("a snapshot of the accounts", TIMEOUT, || bank::add_up(caller, prefix))
            .context(Violation)?;
        keys::expires_in_time(caller, prefix).context(Violation)?;
        let (state, operations) = check_history(site, caller, prefix, &mut told.history)?;
        self.counts.operations += operations;
        bank::audit(&state, prefix, &told.history, 0..u64::MAX).context(Violation)
    }

    fn check_watchers(
        &mut self,
        site: &Site,
        caller: &mut Caller,
        prefix: &str,
        told: &mut Told,
    ) -> Result<()> {
        let (mut watched, Excuses { has_short_history, switchovers, .. }) =
            (Vec::new(), &site.excuses);
        for mut watcher in told.watchers.drain(..) {
            watcher.await_state(caller, prefix)?;
            if let Some(gone) =
                watcher.gone.as_ref().filter(|_| !has_short_history && switchovers.is_empty())
            {
                return Err(anyhow!("a watcher has got {gone}"));
            }
            watched.push(watcher.into_watched(prefix, &told.history));
        }
        let lines = watched.iter().flat_map(|watch| &watch.lines);
        self.counts.changes += lines.filter(|(_, line)| matches!(line, Line::Change(..))).count();
        ringfort_check::check_watches(&told.history, &watched, false).map_err(broken)
    }

    fn check_jobs(
        &mut self,
        site: &Site,
        caller: &mut Caller,
        prefix: &str,
        told: &mut Told,
    ) -> Result<()> {
        wait_until("all messages to be finished", TIMEOUT, || {
            jobs::consume(caller, prefix, &mut told.job_steps)?;
            Ok(jobs::are_done(caller, prefix)?.then_some(()))
        })?;
        let switchovers = site.excuses.switchovers.iter();
        let switchovers_us =
            Vec::from_iter(switchovers.map(|it| caller.us_of(it.start)..caller.us_of(it.end)));
        let queue = jobs::Queue::read(caller, prefix)?;
        let history = queue.history((&told.jobs, &told.job_steps), &switchovers_us)?;
        ringfort_check::check_jobs(&history).map_err(broken)?;
        self.counts.jobs += told.jobs.len();
        self.counts.dead_jobs += queue.dead();
        Ok(())
    }

    fn check_redis(&mut self, site: &Site, contents: &Contents, told: &Told) -> Result<()> {
        told.redis.check(&contents.redis).context("the Redis replies are wrong")?;
        told.group.check(&contents.group).context("the replies of a Redis group are wrong")?;
        told.redis.closures.iter().try_for_each(|closure| closure.check(&site.excuses))?;
        self.counts.redis_closures += told.redis.closures.len();
        self.counts.redis_edits += contents.redis.journal.len();
        self.counts.long_edits += contents.redis.long_edits();
        self.counts.group_entries += told.group.acknowledged.len();
        Ok(())
    }

    /// Checks that the contents of the last round are unchanged, and deletes them. The contents of this round take their place.
    fn replace_last(&mut self, site: &Site, caller: &mut Caller, prefix: &str) -> Result<()> {
        let last = &prefix_of(self.rounds - 1);
        self.last.0.require_at(site, last)?;
        require_equal(&caller.list(&listing(last))?, &self.last.1).context(Violation)?;
        contents::delete(site, last)?;
        self.last = (Contents::read(site, prefix)?, caller.list(&listing(prefix))?);
        Ok(())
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
fn compare_copies(site: &Site, caller: &mut Caller) -> Result<()> {
    // A restored point has keys that would expire between the listings.
    operator::insist(site, &format!("kv del --yes --prefix {RESTORED}ttl/"))?;
    let all = caller.list(&listing("round/"))?;
    operator::await_mirror(site, MIRROR_NODES)?;
    NODES.chain([MIRROR]).try_for_each(|host| {
        let stale = format!("{}&consistency=stale", listing("round/"));
        let mut reader = site.caller(host..host + 1);
        eventually(NAMES[host], || require_equal(&reader.list(&stale)?, &all)).context(Violation)
    })
}

pub(crate) fn broken(Breach { guarantee, what }: Breach) -> anyhow::Error {
    anyhow!("{}: {what}", guarantee.name())
}

impl std::fmt::Display for Campaign {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (rounds, Counts { operations, changes, jobs, dead_jobs, .. }) =
            (self.rounds, &self.counts);
        let Counts { redis_edits, long_edits, group_entries, redis_closures, .. } = &self.counts;
        write!(
            f,
            "{rounds} rounds, {operations} checked operations, {changes} watched changes, {jobs} jobs ({dead_jobs} dead), {redis_edits} Redis edits ({long_edits} long), {group_entries} entries of Redis groups, {redis_closures} closed Redis connections"
        )
    }
}
