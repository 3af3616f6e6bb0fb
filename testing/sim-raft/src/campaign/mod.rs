//! Runs a Raft group under random faults from one seed.
//!
//! A run has two phases. In the first, *safety*, everything can fail that the seed's [`Mix`] allows: messages, links,
//! clocks, processes, power, disks. Clients propose and read, and an administrator changes the membership and transfers
//! leadership. All [`Checks`](super::Checks) have to pass after each step. In the second, *liveness*, all faults end.
//! Within a bounded time the group has to leave joint configurations, replace lost replicas, commit and apply a
//! proposal on every member, and answer a read.
//!
//! ```text
//!            ┌───────── steps ─────────┐┌── within so many election timeouts ──┐
//!   seed ──▶ │ safety: faults and work ││ liveness: healed, must make progress │ ──▶ counts, trace hash, violation
//!            └─────────────────────────┘└──────────────────────────────────────┘
//! ```
//!
//! # Model
//!
//! A step is one event: a message arrives, a write becomes durable or is reported, an entry is applied, a timer fires,
//! a fault begins, a client sends a request. Time is virtual and jumps from one event to the next. Equal seeds give
//! equal runs. The trace hash covers every event.
//!
//! # Sources
//!
//! Deterministic simulation as in FoundationDB and TigerBeetle: random faults from a seed, a safety phase and a
//! liveness phase, and event counts, so that a campaign without rare events does not pass.

mod admin;
mod faults;
mod heal;
mod host;
mod mix;
mod monitor;
mod mutants;
mod promises;
mod queue;
mod report;
mod trace;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ringfort_raft::{Guards, Message};
use ringfort_sim_random::Random;
use ringfort_types::{Monotonic, ReplicaId};

use super::{Cluster, ClusterOptions, ReadState, Violation};

use faults::Links;
use host::Host;
use mix::Mix;
use queue::{Action, Event, Local, Queue};

pub use mutants::{Mutant, Trial, mutants, try_mutant};
pub use report::{Count, Outcome, Totals};

/// What to run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Determines the whole run.
    pub seed: u64,
    /// The number of steps in the first phase.
    pub steps: u64,
    /// The mutant to run, if any.
    pub mutant: Option<Mutant>,
    /// Prints every step to standard output.
    pub trace: bool,
}

/// The number of delivered messages that are kept for a later replay.
const REPLAYS_MAX: usize = 48;

#[derive(Debug)]
struct Run {
    options: RunOptions,
    mix: Mix,
    random: Random,
    cluster: Cluster,
    queue: Queue,
    hosts: BTreeMap<ReplicaId, Host>,
    links: Links,
    /// Delivered messages that may arrive again.
    replays: Vec<Message>,
    /// The greatest replica id so far.
    last_id: u64,
    /// The second phase has begun: no more faults.
    healed: bool,
    steps: u64,
    hash: u64,
    totals: Totals,
    /// The newest answered read.
    answered: Option<ringfort_raft::ReadId>,
}

/// Runs one seed to its end, or to the first violation. A panic inside is caught. It counts as the violation
/// `invariant` if it names an invariant, otherwise as `panic`.
#[must_use]
pub fn run(options: RunOptions) -> Outcome {
    let mut run = Run::new(options);
    let result = catch_unwind(AssertUnwindSafe(|| run.run()));
    let violation = match result {
        Ok(result) => result.err(),
        Err(panic) => Some(report::of_panic(panic.as_ref())),
    };
    run.finish(violation)
}

impl Run {
    fn new(options: RunOptions) -> Self {
        let mut random = Random::new(options.seed);
        let mix = Mix::choose(&mut random);
        let guards = match options.mutant {
            Some(Mutant::Without(guard)) => Guards::without(guard),
            _ => Guards::default(),
        };
        let cluster = Cluster::new(ClusterOptions {
            voters: (1..=mix.voters).map(ReplicaId).collect(),
            settings: mix.settings,
            guards,
            seed: random.next_u64(),
        });
        let mut run = Self {
            options,
            last_id: mix.voters,
            mix,
            random,
            cluster,
            queue: Queue::default(),
            hosts: BTreeMap::new(),
            links: Links::default(),
            replays: Vec::new(),
            healed: false,
            steps: 0,
            hash: 0,
            totals: Totals::default(),
            answered: None,
        };
        for id in run.cluster.ids() {
            run.adopt(id);
        }
        for action in Action::ALL {
            run.plan(action);
        }
        run
    }

    fn run(&mut self) -> Result<(), Violation> {
        if self.options.trace {
            println!("{:#?}", self.mix);
        }
        while self.steps < self.options.steps {
            self.step()?;
        }
        self.heal()
    }

    /// Processes the next event.
    fn step(&mut self) -> Result<(), Violation> {
        let Some((at, event)) = self.queue.pop() else {
            return Err(Violation { name: "harness", what: "nothing is left to happen".into() });
        };
        self.pass_time(at);
        match event {
            Event::Deliver(place) => self.deliver(place),
            Event::Beat(place) => self.deliver_beat(place),
            Event::At(id, start, local) => self.happen(id, start, local),
            Event::Restart(id) if self.hosts.get(&id).is_some_and(|host| host.left) => Ok(()),
            Event::Restart(id) => self.restart(id),
            Event::Heal(count) => {
                self.links.heal(count);
                Ok(())
            }
            Event::Action(action) => {
                self.plan(action);
                self.run_action(action)
            }
        }
    }

    fn run_action(&mut self, action: Action) -> Result<(), Violation> {
        if self.healed {
            return Ok(());
        }
        match action {
            Action::Propose => self.propose(),
            Action::Read => self.read(),
            Action::Change => self.change(),
            Action::Transfer => self.transfer(),
            Action::Compact => self.compact(),
            Action::Priority => self.prioritize(),
            Action::Clean => {
                self.clean();
                Ok(())
            }
            _ => self.fault(action),
        }
    }

    /// Schedules the next action of a kind.
    fn plan(&mut self, action: Action) {
        let every = self.mix.every(action);
        if every > 0 {
            let at = self.now() + 1 + self.random.below(2 * every);
            self.queue.push(at, Event::Action(action));
        }
    }

    fn now(&self) -> u64 {
        self.cluster.now.0
    }

    /// Advances the time, and each clock with its drift.
    fn pass_time(&mut self, at: u64) {
        let passed = at.saturating_sub(self.now());
        if passed == 0 {
            return;
        }
        self.cluster.now = Monotonic(at);
        for (id, node) in &mut self.cluster.nodes {
            if let Some(host) = self.hosts.get_mut(id) {
                node.clock_ahead += host.drifted(passed);
            }
        }
    }

    /// Counts a step of a replica and takes its effects, now or later.
    fn happened(&mut self, id: ReplicaId) -> Result<(), Violation> {
        self.count_step(id.0);
        if self.mix.deferred > 0 && self.chance(self.mix.deferred) && !self.healed {
            let host = self.hosts.get_mut(&id);
            if let Some(host) = host.filter(|host| !host.poll_planned) {
                host.poll_planned = true;
                let wait = self.random.below(2 * self.mix.latency);
                self.plan_at(id, wait, Local::Poll);
            }
            return self.cluster.check(id);
        }
        self.poll(id)
    }

    fn count_step(&mut self, what: u64) {
        self.steps += 1;
        self.update_hash(self.now() ^ (what << 48));
    }

    fn update_hash(&mut self, what: u64) {
        self.hash = (self.hash ^ what).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn chance(&mut self, of_1024: u64) -> bool {
        of_1024 > 0 && self.random.below(1024) < of_1024
    }

    /// A random time between a typical one and four times as long.
    fn about(&mut self, typical: u64) -> u64 {
        typical + self.random.below(3 * typical + 1)
    }

    fn plan_at(&mut self, id: ReplicaId, wait: u64, local: Local) {
        let start = self.cluster.nodes.get(&id).map_or(0, |node| node.starts);
        self.queue.push(self.now() + wait, Event::At(id, start, local));
    }

    fn finish(mut self, violation: Option<Violation>) -> Outcome {
        for id in self.cluster.ids() {
            self.collect_counts(id);
        }
        self.totals.add(Count::Steps, self.steps);
        self.totals.add(Count::VirtualMillis, self.now() / mix::MILLI);
        Outcome {
            seed: self.options.seed,
            violation,
            hash: self.hash,
            steps: self.steps,
            totals: self.totals,
        }
    }
}
