//! Simulates a whole cluster with its clients: one thread, one seed, random faults.
//!
//! ```text
//!   clients ──requests──▶ node: API  ▸ workers ▸ log ──▶ simulated disk
//!      ▲                        │  ▲ member
//!      └── answers, or silence  ▼  │ encoded frames
//!                             simulated network
//! ```
//!
//! A run has two phases. In the first, *safety*, everything can fail that the seed's [`Mix`] allows: processes, power,
//! links, disks, clocks. In half of the seeds an [`operator`] changes the cluster meanwhile: nodes join, are drained,
//! removed and replaced, and settings change. In a third, [`outages`] last so long that replicas are rebuilt. In the second, *liveness*, all faults end. Within a bounded time every
//! shard then has to accept a write, every key has to be readable, and all nodes have to hold the same map. The
//! replicas have to be where the map places them: none is quarantined, and those of one group have applied the same
//! state. Last, one node is lost for good: the others have to notice it, serve without it, and rebuild its replicas. Removed
//! nodes return before that, and must not take part. The [checker](ringfort_check) verifies the history that the
//! clients recorded.
//!
//! # Model
//! - Time is virtual and jumps from one event to the next. Each machine has a monotonic clock with a random start and a
//!   drift within the bound that leases allow for. It goes on while its process is paused, except in most pauses of
//!   runs with `read_index` ([`stopped_clocks`]). Wall clocks are exact, unless [`blackouts`] step them.
//! - A process consists of threads. The seed chooses which thread takes the next turn, so log and workers interleave as
//!   on a real machine. With Redis clients, counters or quotas, the workers of three seeds in four also have the server's alarms and pauses.
//! - A cluster starts from the record that its formation leaves. The catalog is a group like the others. Its changes
//!   reach other nodes in frames and other workers through inboxes, so nodes and workers hold different maps for a
//!   while.
//! - A node that joins gets its number and a copy of the catalog, as from the server, and starts without groups. Nodes
//!   connect only if each has the other in its map.
//! - Nodes exchange encoded frames over connections ([`network`]). Disks are [`SimDisk`]s with one lane for the log and
//!   one for background work. Their operations take time.
//! - In one seed of three, some or all nodes keep their data in tables on disk ([`disk_engines`]).
//! - In one seed of three, copies of disks start in the place of their nodes, and have to be refused ([`clones`]).
//! - In one seed of four, some nodes have little memory or a small disk ([`sizes`]).
//! - In one seed of eight, memories run full, and in half of those the nodes evict. A last phase then checks the limit
//!   and the order of eviction ([`full_memory`]).
//! - On request, the nodes are in three [`sites`] with delays between them.
//! - On request, a run has [`lasting`] faults instead, and checks the status and the liveness while those faults stay.
//! - Synced bytes are lost or damaged only on a minority of a group's replicas, and only where later log batches prove
//!   that they were written. A damaged node counts as repaired once a start has found everything.
//! - Rare but legal behaviour is frequent here: limits are low, and a turn may take only a part of its inputs
//!   ([`buggify`]).
//!
//! Equal seeds give equal runs. The trace hash covers every event.
//!
//! # Sources
//! Deterministic simulation as in FoundationDB and TigerBeetle (VOPR); swarm testing after Groce et al.

mod addresses;
mod blackouts;
mod buggify;
mod calls;
#[cfg(test)]
mod change_scenarios;
mod changes;
mod clients;
mod clock;
mod clones;
mod connections;
mod consumers;
mod copies;
mod counters;
mod cuts;
mod disk_engines;
mod disks;
mod engine_files;
#[cfg(test)]
mod eviction_scenarios;
#[cfg(test)]
mod failover_scenarios;
mod faults;
mod figures;
mod formed;
mod full_memory;
mod generations;
#[cfg(test)]
mod gossip_scenarios;
mod heal;
mod impairments;
mod invariants;
mod jobs;
#[cfg(test)]
mod large_scenarios;
mod lasting;
mod lease_attack;
mod listings;
mod long_snapshots;
mod machine;
mod maps;
mod measurements;
mod members;
pub mod mirrors;
mod mix;
mod mutants;
mod network;
mod node;
mod observed_engine;
mod operator;
mod opinions;
mod outages;
mod outdated_change;
mod probes;
mod queue;
mod quotas;
mod redis;
mod report;
#[cfg(test)]
mod room_scenarios;
mod scale;
#[cfg(test)]
mod scenarios;
mod script;
#[cfg(test)]
mod script_calls;
mod session;
mod setbacks;
#[cfg(test)]
mod site_scenarios;
mod sites;
mod sizes;
#[cfg(test)]
mod steady_scenarios;
mod stopped_clocks;
#[cfg(test)]
mod stream_scenarios;
mod sweeper;
mod threads;
mod transactions;
mod trims;
#[cfg(test)]
mod txn_scenarios;
#[cfg(test)]
mod wait_scenarios;
#[cfg(test)]
mod watch_scenarios;
mod watchers;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use ringfort_cluster::control::InitialGroups;
use ringfort_node::recovery::Plan;
use ringfort_sim_disk::SimDisk;
use ringfort_sim_random::Random;
use ringfort_types::NodeNumber;

use blackouts::Blackouts;
use buggify::Buggify;
use clients::Clients;
use clock::Clock;
use clones::Clones;
use copies::Copies;
use disk_engines::DiskEngines;
use faults::Fault;
use invariants::Observed;
use machine::Machine;
use maps::NewestMap;
use members::Members;
use mix::{MILLI, Mix, SECOND};
use network::Network;
use operator::Operator;
use outages::Outages;
use queue::{Event, Queue};
use sites::Sites;
use sizes::Sizes;
use stopped_clocks::Stops;

pub use figures::{Figures, POINTS, REQUIRED};
pub use jobs::QueueDefect;
pub use lasting::backups::run_lasting_backups;
pub use lasting::run_lasting;
pub use mutants::{Mutant, Trial, mutants, try_mutant};
pub use report::{Count, Outcome, Totals, Violation};
pub use scale::{Phase, measure_gossip, measure_scale};

/// What to run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// Determines the whole run.
    pub seed: u64,
    /// Length of the first phase, in simulated seconds.
    pub seconds: u64,
    /// The mutant to run, if any.
    pub mutant: Option<Mutant>,
    /// All nodes have an engine on disk. Otherwise the seed chooses.
    pub on_disk: bool,
    /// The run has long failures of nodes, and repairs. Otherwise the seed chooses.
    pub outages: bool,
    /// Clients also use counters and transactions, list in reverse, delete ranges, watch, consume a stream and a job queue, and take cuts.
    pub counters: bool,
    /// The nodes are in three sites, with delays between them. Sites and links fail, and leader zones and timeouts change.
    pub sites: bool,
    /// Redis connections run on the nodes, and native clients write the same keys.
    pub redis: bool,
    /// Tenants overfill caches and quotas, which change meanwhile.
    pub quotas: bool,
    /// Reads use `read_index`, and machines are often paused with stopped clocks. Otherwise the seed chooses.
    pub stopped_clocks: bool,
    /// All nodes go down together, and wall clocks step or are wrong.
    pub clocks: bool,
    /// Prints the events to standard output.
    pub trace: bool,
}

struct Run {
    options: RunOptions,
    mix: Mix,
    buggify: Buggify,
    random: Random,
    queue: Queue,
    now: u64,
    machines: Vec<Machine>,
    initial_groups: Vec<Arc<InitialGroups>>,
    network: Network,
    clients: Clients,
    lasting_answers: lasting::requests::Answers,
    observed: Observed,
    newest: NewestMap,
    members: Members,
    copies: Copies,
    operator: Operator,
    outages: Outages,
    blackouts: Blackouts,
    clones: Clones,
    sites: Sites,
    sizes: Sizes,
    stops: Stops,
    disk_engines: DiskEngines,
    /// The plan of the latest recovery from a lost majority.
    recovery: Option<Arc<Plan>>,
    /// The processor time of each turn is measured, and the checks that look at all replicas are left out.
    is_measured: bool,
    /// The longest time that one shard was without a leader, in total, in nanoseconds.
    leaderless: u64,
    /// The second phase has begun: no more faults.
    healed: bool,
    hash: u64,
    totals: Totals,
}

/// Runs one seed to its end, or to the first violation. A panic inside is caught and counts as a violation.
#[must_use]
pub fn run(options: RunOptions) -> Outcome {
    Run::new(options).conclude(Run::run)
}

impl Run {
    /// Runs a script, and catches its panics.
    fn conclude(mut self, script: impl FnOnce(&mut Self) -> Result<(), Violation>) -> Outcome {
        let violation = match catch_unwind(AssertUnwindSafe(|| script(&mut self))) {
            Ok(result) => result.err(),
            Err(panic) => Some(report::of_panic(panic.as_ref())),
        };
        self.finish(violation)
    }

    fn new(options: RunOptions) -> Self {
        let mut random = Random::new(options.seed);
        let mut mix = Mix::choose(&mut random);
        Stops::prepare(&options, &mut mix);
        mix.has_alarms =
            (options.redis || options.counters || options.quotas) && options.seed % 4 != 1;
        let mut buggify = Buggify::choose(options.seed);
        buggify.lower(&mut mix);
        if options.mutant == Some(Mutant::Drift) {
            mix.drift *= 5;
        }
        let outages = Outages::choose(options.seed, options.outages, &mut mix);
        let sites = Sites::choose(&options, &mut mix);
        let blackouts = Blackouts::choose(&options, &mut mix);
        // An operator could leave the node with the wrong clock as the only voter of a shard.
        let operator = match options.clocks {
            true => Operator::idle(mix.nodes),
            false => Operator::choose(options.seed, mix.nodes),
        };
        let disk_engines = DiskEngines::choose(&options);
        let clones = Clones::choose(&options);
        let mut sizes = Sizes::choose(&options);
        if options.redis || options.quotas {
            redis::prepare(options.seed, &mut mix);
            if options.seed % 5 == 4 && !sizes.fills {
                sizes = Sizes::always_evicting();
            }
            // The last phase assumes that only its own keys can be evicted.
            sizes.fills = false;
        }
        Self {
            outages,
            blackouts,
            clones,
            sites,
            sizes,
            ..Self::of(options, random, mix, buggify, operator, disk_engines)
        }
    }

    fn of(
        options: RunOptions,
        mut random: Random,
        mix: Mix,
        buggify: Buggify,
        operator: Operator,
        disk_engines: DiskEngines,
    ) -> Self {
        let mut machines = Vec::new();
        for founder in &mix.formed.record.founders[..mix.nodes] {
            let mut disk = SimDisk::new(random.next_u64());
            disk.skip_syncs(options.mutant == Some(Mutant::SkipSync));
            let clock = Clock::new(random.below(1_000 * SECOND), 0, 0);
            machines.push(Machine::new(founder.clone(), disk, clock, 1 + random.below(3)));
        }
        let initial_groups = (0..mix.nodes).map(number);
        let initial_groups =
            initial_groups.map(|number| Arc::new(mix.formed.record.initial_groups(number)));
        let initial_groups = initial_groups.collect();
        let mut network = Network::new(mix.nodes, operator.nodes_max(), random.fork());
        network.doubles_requests = options.mutant == Some(Mutant::RequestsDoubled);
        let clients = Clients::new(&mix, &mut random);
        Self {
            options,
            buggify,
            random,
            queue: Queue::default(),
            now: 0,
            machines,
            initial_groups,
            network,
            clients,
            lasting_answers: lasting::requests::Answers::new(),
            observed: Observed::default(),
            newest: NewestMap::default(),
            members: Members::default(),
            copies: Copies::default(),
            operator,
            outages: Outages::none(),
            blackouts: Blackouts::none(options.seed),
            clones: Clones::none(options.seed),
            sites: Sites::none(),
            sizes: Sizes::default(),
            stops: Stops::default(),
            disk_engines,
            recovery: None,
            is_measured: false,
            leaderless: 0,
            healed: false,
            hash: 0,
            totals: Totals::default(),
            mix,
        }
    }

    /// Plans the first events: the start of all nodes, of their clients and of the checks.
    fn plan_start(&mut self) {
        self.trace(|| format!("{:#?}\n{:?}\n{:?}", self.mix, self.buggify, self.disk_engines));
        for node in 0..self.machines.len() {
            let drift = self.drift();
            self.machines[node].clock.set_drift(0, drift);
            let at = self.random.below(200 * MILLI);
            self.queue.push(at, Event::Start { node });
        }
        self.queue.push(0, Event::Check);
        self.start_clients();
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.stops = Stops::choose(&self.options, &self.mix);
        self.plan_start();
        if self.options.counters {
            self.choose_watch_limits();
            self.start_watchers();
            self.start_consumers();
            self.start_generations();
            self.start_jobs();
            self.start_cuts();
        }
        if self.options.redis {
            self.start_redis();
        }
        if self.options.quotas {
            self.start_tenants();
        }
        for fault in Fault::ALL {
            self.plan(fault);
        }
        self.plan_operator();
        self.plan_outage();
        self.plan_blackout();
        self.plan_site_event();
        self.plan_cloning();
        let until = self.options.seconds * SECOND;
        while self.now < until {
            self.step()?;
        }
        self.count_fault_time();
        self.heal()?;
        self.check_tenants()?;
        self.check_redis()?;
        if self.options.clocks {
            self.check_blackouts(2)?;
        }
        self.return_all_removed();
        self.lose_a_node()?;
        self.check_history()?;
        if self.sizes.fills { self.fill_memory() } else { Ok(()) }
    }

    /// Only runs with enough operations count as tested time.
    fn count_fault_time(&mut self) {
        let recorded = self.clients.history.len() as u64;
        if recorded >= 50 * self.options.seconds {
            self.totals.set(Count::FaultMillis, self.options.seconds * 1_000);
        }
    }

    /// Processes the next event.
    fn step(&mut self) -> Result<(), Violation> {
        let Some((at, event)) = self.queue.pop() else {
            return Err(Violation { name: "harness", what: "nothing is left to happen".into() });
        };
        self.now = self.now.max(at);
        self.totals.add(Count::Events, 1);
        self.update_hash(self.now);
        self.update_hash(event.mark());
        match event {
            Event::Turn { node, boot, thread } => self.turn(node, boot, thread)?,
            Event::Tick { node, boot } => self.tick(node, boot),
            Event::Timer { node, boot } => self.ring_timer(node, boot),
            Event::Disk { node, boot, lane } => self.complete_disk(node, boot, lane)?,
            Event::Late { node, boot, lane, completion } => {
                self.hear_late(node, boot, lane, completion)?;
            }
            Event::Job { node, boot, worker, job } => self.run_job(node, boot, worker, job),
            Event::JobDone { node, boot, worker, done } => self.end_job(node, boot, worker, done),
            Event::Probed { node, boot, result } => self.end_probe(node, boot, result),
            Event::Arrive(arrival) => self.arrive(arrival)?,
            Event::Connect(link) => self.connect(link)?,
            Event::Request { node, inbound } => self.arrive_request(node, inbound),
            Event::Watcher(watcher) => self.wake_watcher(watcher)?,
            Event::Reply { .. } | Event::Broken { .. } | Event::Client { .. } => {
                self.step_client(event)?;
            }
            Event::Start { node } => self.start_process(node)?,
            Event::Fault(_) | Event::Undo(_) | Event::Outage(_) if self.healed => {}
            Event::Fault(fault) => {
                self.plan(fault);
                self.inject(fault);
            }
            Event::Undo(undo) => self.undo(undo),
            Event::Outage(outage) => self.handle_outage(outage),
            Event::Cloning(cloning) => self.handle_cloning(cloning)?,
            Event::Check => self.check_replicas()?,
            Event::Operator(act) => self.operate(act)?,
        }
        Ok(())
    }

    /// Passes an event to the kind of client that has its number.
    fn step_client(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Reply { client: cuts::CLIENT, request, reply } => self.take_cut(request, reply),
            Event::Client { client: cuts::CLIENT, wake } => {
                self.ask_for_cut(wake);
                Ok(())
            }
            Event::Reply { client: lasting::requests::CLIENT, request, reply } => {
                self.lasting_answers.insert(request, reply);
                Ok(())
            }
            Event::Client { client: quotas::CLIENT, .. } => self.wake_tenants(),
            Event::Broken { client: quotas::CLIENT, .. } => Ok(()),
            Event::Reply { client: quotas::CLIENT, request, reply } => {
                self.answer_tenant(request, reply);
                Ok(())
            }
            Event::Reply { client, request, reply } if client >= redis::FIRST => {
                self.handle_redis_event(client, clients::Wake::GiveUp(request), Some(reply))
            }
            Event::Broken { client, request, .. } if client >= redis::FIRST => {
                self.handle_redis_event(client, clients::Wake::GiveUp(request), None)
            }
            Event::Client { client, wake } if client >= redis::FIRST => {
                self.handle_redis_event(client, wake, None)
            }
            Event::Reply { client, request, reply } if client >= jobs::FIRST => {
                self.answer_job_client(client, request, Some(reply))
            }
            Event::Broken { client, request, sent: false } if client >= jobs::FIRST => {
                self.answer_job_client(client, request, None)
            }
            Event::Client { client, wake } if client >= jobs::FIRST => {
                self.wake_job_client(client, wake)
            }
            Event::Reply { client, request, reply } if client >= generations::FIRST => {
                self.answer_generation_client(client, request, reply)
            }
            Event::Client { client, wake } if client >= generations::FIRST => {
                self.wake_generation_client(client, wake);
                Ok(())
            }
            Event::Reply { client, request, reply } if client >= consumers::FIRST => {
                self.answer_consumer(client, request, reply)
            }
            Event::Client { client, wake } if client >= consumers::FIRST => {
                self.wake_consumer(client, wake);
                Ok(())
            }
            Event::Reply { client, request, reply } => self.handle_reply(client, request, &reply),
            Event::Broken { client, request, sent } => self.handle_broken(client, request, sent),
            Event::Client { client, wake } => self.wake_client(client, wake),
            _ => unreachable!("the event concerns no client"),
        }
    }

    fn update_hash(&mut self, what: u64) {
        self.hash = (self.hash ^ what).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn chance(&mut self, of_1024: u64) -> bool {
        of_1024 > 0 && self.random.below(1024) < of_1024
    }

    /// Prints an event if tracing is on.
    fn trace(&self, what: impl FnOnce() -> String) {
        if self.options.trace {
            println!("{:>10.3} ms  {}", self.now as f64 / 1e6, what());
        }
    }

    fn finish(mut self, violation: Option<Violation>) -> Outcome {
        for node in 0..self.machines.len() {
            if let Some(process) = self.machines[node].end() {
                self.collect_counts(&process);
            }
        }
        let counts = self.network.counts;
        self.totals.count_network(&counts);
        self.totals.set(Count::VirtualMillis, self.now / MILLI);
        Outcome {
            seed: self.options.seed,
            violation,
            hash: self.hash,
            totals: self.totals,
            history: self.clients.history,
        }
    }
}

/// The number of a node in its cluster.
fn number(node: usize) -> NodeNumber {
    NodeNumber(u16::try_from(node).unwrap_or(u16::MAX))
}
