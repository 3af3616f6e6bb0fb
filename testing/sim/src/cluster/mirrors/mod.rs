//! Simulates two clusters, one of which mirrors the other, and the backups of both, on one thread and from one seed.
//!
//! Each cluster is a [`Run`] with its own faults. The runners, the [`backups`], an operator and the clients are futures in a [`World`], whose
//! link between the sites is slow and is cut at times. Runners are replaced at random, and an old one may go on for a while.
//!
//! A run consists of [`rounds`]. In each round, the [`operator`] changes the roles of the clusters, or a cluster is rolled back to earlier disks,
//! recovered from a lost majority, or restored from a backup, or the mirror is [away for too long](outlasting). After each round, the [`audit`] compares both clusters, a [`watcher`] and the
//! answers of sessions with the [`journal`] of what the clients were told. At the end, every restore point is compared with the journal too.
//! The primary also has a queue of [`jobs`] and Redis [`collections`] and [`functions`], which are checked in the same audits, as is the
//! [`reader`] of a stream.

mod audit;
#[cfg(test)]
mod backpressure;
mod backups;
mod clients;
mod clocks;
mod collections;
#[cfg(test)]
mod distant;
mod functions;
mod host;
mod jobs;
mod journal;
mod operator;
mod outlasting;
mod reader;
mod rounds;
mod watcher;
mod world;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, join, join_all, join5, select};
use ringfort_sim_random::Random;
use ringfort_types::FeatureLevel;

use self::world::World;
use super::buggify::Buggify;
use super::disk_engines::DiskEngines;
use super::faults::Fault;
use super::formed::Formed;
use super::mix::{MILLI, Mix, SECOND};
use super::operator::Operator;
use super::queue::Event;
use super::report::{self, Count, Violation};
use super::sizes::Sizes;
use super::{Run, RunOptions, redis};

/// The number of all callers among the clients of a run.
const CLIENT: usize = (1 << 16) + 2;
/// Faults begin when the nodes have created their groups.
const CALM: u64 = 2 * SECOND;
/// How long the clusters may take after the last fault.
const HEAL: u64 = 120 * SECOND;

/// A broken mirror or backup, which a run has to catch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Cuts lack the late parts of their transactions.
    NoLateParts,
    /// Remembered answers are not mirrored.
    NoAnswers,
    /// A fence refuses nothing.
    NoFence,
    /// A mirror takes its cuts for newer than they are.
    NoLag,
    /// A mirror measures its lag with wall clocks alone.
    WallClockLag,
    /// Mirrors and backups do not check that they still read the same history.
    NoFingerprints,
    /// A stream keeps its generation through a promotion, a recovery and a restore.
    NoGenerations,
    /// A mirror copies its primary again without proof that the primary continues the mirror's data.
    NoProof,
}

impl Mutant {
    pub const ALL: [Self; 8] = [
        Self::NoLateParts,
        Self::NoAnswers,
        Self::NoFence,
        Self::NoLag,
        Self::WallClockLag,
        Self::NoFingerprints,
        Self::NoGenerations,
        Self::NoProof,
    ];
}

/// How often each situation has occurred in some runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    /// Adds the counts of other runs.
    pub fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(what, count)| self.add(what, count));
    }

    fn add(&mut self, what: &'static str, count: u64) {
        *self.0.entry(what).or_default() += count;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(what, count)| writeln!(f, "{count:>10}  {what}"))
    }
}

/// Runs one seed, with faults for so many simulated seconds.
///
/// # Errors
/// A promise was broken. A panic inside counts as that.
pub fn run(seed: u64, seconds: u64, mutant: Option<Mutant>) -> Result<Counts, Violation> {
    let sites = Sites::new(seed, mutant);
    let ran = catch_unwind(AssertUnwindSafe(|| sites.run(seconds * SECOND)));
    let ran = ran.unwrap_or_else(|panic| Err(report::of_panic(panic.as_ref())));
    ran.map_err(|Violation { name, what }| Violation {
        name,
        what: what + &sites.world.timeline.take(),
    })
}

struct Sites {
    world: Rc<World>,
}

/// A cluster without clients of its own.
fn site(seed: u64, shards: u32, has_wrong_clocks: bool) -> Run {
    let mut random = Random::new(seed);
    let mut mix = Mix::choose(&mut random);
    // The time that a run takes grows with the number of nodes.
    while mix.nodes > 4 && !random.one_in(8) {
        mix = Mix::choose(&mut random);
    }
    let replicas = mix.formed.record.settings.replication_factor.get();
    let mut formed = Formed::new(mix.nodes, replicas, shards, &mix.settings);

    formed.record.settings.feature_level = FeatureLevel::NEWEST;
    mix.formed = Arc::new(formed);
    (mix.shards, mix.retry_bytes_max) = (shards, 16 << 20);
    redis::shrink_limits(seed, &mut mix.limits);
    mix.has_alarms = seed % 4 != 1;
    // Ticks are the largest part of the work of an idle node.
    mix.tick *= if random.one_in(8) { 1 } else { 2 };
    // Two clusters with all their faults would hardly ever complete a cut.
    let rarity = 1 << random.below(3);
    mix.every = mix.every.map(|every| rarity * every);
    for of_clients in [Fault::ClientCut, Fault::LeaseAttack] {
        mix.every[of_clients as usize] = 0;
    }
    // No lag can be measured if the monotonic clocks are wrong too.
    if has_wrong_clocks {
        mix.drift = 0;
    }
    let options = RunOptions { seed, ..RunOptions::default() };
    let (operator, engines) = (Operator::idle(mix.nodes), DiskEngines::choose(&options));
    // Small tables fetch the keys of a page over and over, which takes long to simulate.
    let engines = match random.below(128) {
        0 => engines,
        1..32 => engines.with_cache_of(1 << 20),
        _ => DiskEngines::none(),
    };
    let mut run = Run::of(options, random, mix, Buggify::none(seed), operator, engines);
    run.clients.script_only = true;
    if run.random.one_in(4) {
        run.clients.watchers.history.age_max = Duration::from_secs(run.random.between(2, 20));
    }
    run.plan_start();
    run
}

impl Sites {
    fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut random = Random::new(seed);
        let shards = if random.one_in(32) { 8 } else { [1, 2, 2, 3, 4][random.index(5)] };
        let has_wrong_clocks = seed % 3 == 1;
        let mut runs = [(); 2].map(|()| site(random.next_u64(), shards, has_wrong_clocks));
        if seed % 4 == 3 {
            runs.iter_mut().for_each(|run| run.sizes = Sizes::always_evicting());
        }
        let world = Rc::new(World::new(random, runs, mutant));
        world.switches_next.set(seed % 7 == 6);
        world.has_wrong_clocks.set(has_wrong_clocks);
        Self { world }
    }

    fn run(&self, faults_for: u64) -> Result<Counts, Violation> {
        self.run_script(faults_for, rounds::run(&self.world, CALM + faults_for))
    }

    /// Runs the clients, the runners and the backups until `script` ends.
    fn run_script(
        &self,
        faults_for: u64,
        script: impl Future<Output = Result<(), Violation>>,
    ) -> Result<Counts, Violation> {
        let (world, until) = (&self.world, CALM + faults_for);
        let others = join5(
            join(jobs::run(world), collections::run(world)),
            join_all((0..clients::COUNT).map(|client| clients::run(world, client))),
            join_all([0, 1].map(|site| host::supervise(world, site, until))),
            join_all([0, 1].map(|site| backups::take(world, site))),
            join(
                world.cut_link(until),
                join_all(world.has_wrong_clocks.get().then(|| clocks::step(world))),
            ),
        );
        let mut all = select(script.boxed_local(), others.boxed_local());
        let (mut next_look, mut has_faults) = (0, false);
        while world.now() < until + HEAL {
            if world.now() >= next_look {
                next_look += 250 * MILLI;
                self.set_wall_clocks();
                self.set_faults(&mut has_faults, until);
            }
            if world.take_woken() {
                let polled = all.poll_unpin(&mut Context::from_waker(Waker::noop()));
                if let std::task::Poll::Ready(Either::Left((audited, _))) = polled {
                    return audited.map(|()| self.counts());
                }
            }
            self.step()?;
        }
        let [first, second] = &*world.runs.borrow();
        let what = format!("{}\n{}{}", world.stage.borrow(), first.describe(), second.describe());
        Err(Violation { name: "liveness", what })
    }

    fn counts(&self) -> Counts {
        let mut counts = self.world.counts.take();
        counts.add("simulated seconds", self.world.now() / SECOND);
        for run in &mut *self.world.runs.borrow_mut() {
            let processes =
                Vec::from_iter(run.machines.iter_mut().filter_map(|it| it.process.take()));
            processes.iter().for_each(|process| run.collect_counts(process));
            let has_tables = (0..run.machines.len()).any(|node| run.disk_engines.has(node));
            for (what, applies) in [
                ("long programs: beside eviction", run.totals.of(Count::KeysEvicted) > 0),
                ("long programs: with an engine on disk", has_tables),
            ] {
                counts.add(what, u64::from(applies) * run.totals.of(Count::LongRuns));
            }
            for (what, count) in [
                ("long programs", Count::LongRuns),
                ("long programs: pieces staged", Count::LongPieces),
                ("long programs: pieces of replies fetched", Count::ReplyPieces),
                ("long programs: half applied when a process ended", Count::LongInterrupted),
                ("Redis scripts sent", Count::RedisScripts),
                ("Redis patches", Count::RedisPatches),
                ("Redis write-backs", Count::RedisWriteBacks),
                ("keys evicted", Count::KeysEvicted),
                ("simulated events", Count::Events),
                ("trims of the history checked", Count::TrimsByAge),
                ("faults: crashes", Count::Crashes),
                ("faults: power losses", Count::PowerLosses),
                ("faults: pauses", Count::Pauses),
                ("faults: partitions", Count::Partitions),
                ("faults: stalled disks", Count::Stalls),
                ("faults: full disks", Count::FullDisks),
                ("faults: damaged files", Count::Damages),
            ] {
                counts.add(what, run.totals.of(count));
            }
        }
        counts
    }

    fn set_faults(&self, has_faults: &mut bool, until: u64) {
        let wanted = (CALM..until).contains(&self.world.now());
        if std::mem::replace(has_faults, wanted) == wanted {
            return;
        }
        for run in &mut *self.world.runs.borrow_mut() {
            match wanted {
                true => Fault::ALL.into_iter().for_each(|fault| run.plan(fault)),
                false => run.end_faults(),
            }
        }
    }

    fn set_wall_clocks(&self) {
        for (site, run) in self.world.runs.borrow_mut().iter_mut().enumerate() {
            for node in 0..run.machines.len() {
                run.set_clock_behind(node, self.world.clocks.behind_ms(site, node));
            }
        }
    }

    /// Processes the earliest event of the two clusters and the world.
    fn step(&self) -> Result<(), Violation> {
        let next = |run: &Run| run.queue.peek().map_or(u64::MAX, |(at, _)| at);
        let [first, second] = &mut *self.world.runs.borrow_mut();
        let run = if next(second) < next(first) { second } else { first };
        if !self.world.advance_to(next(run), run.unix_ms() - run.now / MILLI) {
            return Ok(());
        }
        if !matches!(
            run.queue.peek(),
            Some((_, Event::Reply { client: CLIENT, .. } | Event::Broken { client: CLIENT, .. }))
        ) {
            return run.step();
        }
        match run.queue.pop() {
            Some((_, Event::Reply { request, reply, .. })) => {
                self.world.answer(request, Some(reply));
            }
            Some((_, Event::Broken { request, .. })) => self.world.answer(request, None),
            _ => unreachable!("it was just seen"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
