//! Measures large clusters: how fast gossip spreads a change, and what a join, a loss and a rebalancing cost each node.

use ringfort_cluster::GOSSIP_ROUND;
use ringfort_cluster::control::{Command, FOUNDERS_MAX, Verdict};
use ringfort_placement::{DesiredNodes, ShardPlacement};
use ringfort_types::GroupId;

use super::clock::nanos;
use super::machine::Usage;
use super::mix::{MILLI, SECOND};
use super::report::Count;
use super::script::usual_cluster;
use super::{Run, number};

/// Nodes that join get ids from here on.
const NEW_NAMES: usize = 500;
/// The longest time for a phase.
const PHASE_MAX: u64 = 1_800 * SECOND;
/// How long a node may be down before its replicas are rebuilt, in milliseconds.
const REPAIR_AFTER_MS: u64 = 5_000;

/// How many shards a node receives at the same time. They are almost empty, so the default would only make the run longer.
const MOVES_MAX: u32 = 64;

/// What one phase of a run has cost. Rates are for one node and one simulated second.
#[derive(Clone, Debug)]
pub struct Phase {
    /// What happened.
    pub name: &'static str,
    /// Its simulated length in milliseconds.
    pub millis: u64,
    /// Replicas that moved to another node.
    pub moves: u64,
    /// Frames sent, on average.
    pub frames: u64,
    /// Those of them with gossip.
    pub gossip_frames: u64,
    /// Bytes sent, on average.
    pub bytes: u64,
    /// Real processor time in microseconds, on average. It leaves out sockets, files and the encoding of frames.
    pub processor_us: u64,
    /// The same for the busiest node.
    pub processor_us_max: u64,
    /// The size of the catalog at the end.
    pub catalog_bytes: usize,
}

/// Lets a cluster under a light load idle, admit a node, lose one, and rebalance when that one returns. Each phase is reported when it ends.
///
/// # Panics
/// A phase does not end, or the clients' history has a violation.
pub fn measure_scale(seed: u64, nodes: usize, shards: u32, mut report: impl FnMut(&Phase)) {
    let mut run = usual_cluster(seed, nodes, shards, |mut formed| {
        formed.record.settings.balancer.moves_max = MOVES_MAX;
        formed.with_repair_after(REPAIR_AFTER_MS)
    });
    run.is_measured = true;
    run.until(Run::is_upgraded);
    run.pass(10 * SECOND);
    report(&run.measure("steady", |run| run.pass(5 * SECOND)));
    report(&run.measure("join", |run| {
        let new = run.join_as(NEW_NAMES, None).expect("the node is admitted");
        run.until_placed(|run| run.holds_nothing(new).is_err());
    }));
    report(&run.measure("loss", |run| {
        run.power_off(1);
        run.until_placed(|run| run.holds_no_shard(1).is_ok());
    }));
    report(&run.measure("rebalance", |run| {
        run.power_on(1);
        run.until_placed(|run| run.holds_no_shard(1).is_err());
    }));
    run.until(Run::opinions_agree);
    run.check_history().unwrap_or_else(|violation| panic!("{violation}"));
}

/// Changes a cluster in several ways. Returns for each change the number of gossip rounds until all nodes agreed again, from the moment
/// when the first node knew of it. The catalog's leader is cut off from most nodes, so that they learn nothing from it directly.
///
/// # Panics
/// The nodes do not agree.
#[must_use]
pub fn measure_gossip(seed: u64, nodes: usize) -> Vec<(&'static str, u64)> {
    let mut run = usual_cluster(seed, nodes.min(FOUNDERS_MAX), 1, |formed| formed);
    run.is_measured = true;
    run.until(Run::is_upgraded);
    while run.machines.len() < nodes {
        run.join_as(NEW_NAMES + run.machines.len(), None).expect("the node is admitted");
    }
    run.until(|run| run.all_up().and_then(|()| run.opinions_agree()));
    run.pass(3 * SECOND);
    let (idle, cut) = run.separate_catalog_leader();
    let [drained, moved, lost] = [0, 1, 2].map(|place| idle[place]);
    let mut rounds = Vec::new();

    let epoch = |run: &Run, node: usize| Some(run.machines[node].process.as_ref()?.map().epoch());
    let before = run.running().filter_map(|node| epoch(&run, node)).max();
    run.ask(Command::Drain(run.machines[drained].info.name.id.clone()));
    rounds.push(("epoch and members", run.rounds(None, |run, node| epoch(run, node) > before)));

    run.change_address(moved);
    run.separate(moved, &cut);
    rounds.push(("address", run.rounds(Some(moved), |run, node| run.has_address(node, moved))));

    let is_down = |run: &Run, node: usize| {
        let verdict =
            run.machines[node].process.as_ref().map(|of| of.member().verdict(number(lost)));
        matches!(verdict.flatten(), Some(Verdict::Down))
    };
    run.power_off(lost);
    rounds.push(("node down", run.rounds(None, is_down)));
    run.separate(lost, &cut);
    run.power_on(lost);
    rounds.push(("node back", run.rounds(Some(lost), |run, node| !is_down(run, node))));
    rounds
}

impl Run {
    /// Waits until a condition holds and every group is on its desired nodes.
    fn until_placed(&mut self, condition: impl Fn(&Self) -> bool) {
        let is_placed = |(_, placed): (GroupId, &ShardPlacement)| {
            placed.learners().next().is_none()
                && DesiredNodes::new(placed.voters().map(|voter| voter.node.clone()))
                    == *placed.desired()
        };
        let deadline = self.now + PHASE_MAX;
        while !(condition(self) && self.newest.map().is_some_and(|map| map.groups().all(is_placed)))
        {
            assert!(self.now < deadline, "the replicas do not reach their nodes");
            self.pass(100 * MILLI);
        }
    }

    fn measure(&mut self, name: &'static str, phase: impl FnOnce(&mut Self)) -> Phase {
        let (began, moved) = (self.now, self.totals.of(Count::Moves));
        self.machines.iter_mut().for_each(|machine| machine.usage = Usage::default());
        phase(self);
        let millis = (self.now - began) / MILLI;
        let usages: Vec<_> = self.running().map(|node| self.machines[node].usage).collect();
        let mean = |of: fn(&Usage) -> u64| {
            usages.iter().map(of).sum::<u64>() * 1_000 / millis / usages.len() as u64
        };
        let first = self.machines[0].process.as_ref();
        Phase {
            name,
            millis,
            moves: self.totals.of(Count::Moves) - moved,
            frames: mean(|usage| usage.frames),
            gossip_frames: mean(|usage| usage.gossip_frames),
            bytes: mean(|usage| usage.bytes),
            processor_us: mean(|usage| usage.processor) / 1_000,
            processor_us_max: usages
                .iter()
                .map(|usage| usage.processor / millis)
                .max()
                .unwrap_or(0),
            catalog_bytes: first.map_or(0, |process| process.member().catalog().encode().len()),
        }
    }

    /// Separates the catalog's leader from two thirds of the nodes without replicas. Returns the other ones without replicas, and those.
    fn separate_catalog_leader(&mut self) -> (Vec<usize>, Vec<usize>) {
        let leads = |node: &usize| {
            self.machines[*node].process.as_ref().is_some_and(|of| of.member().leads_catalog())
        };
        let leader = self.running().find(leads).expect("the catalog has a leader");
        let mut idle: Vec<_> =
            self.running().filter(|node| self.holds_nothing(*node).is_ok()).collect();
        let cut = idle.split_off(idle.len() / 3);
        self.separate(leader, &cut);
        // Each of them suspects the leader once, which has to be refuted before the measurements.
        self.pass(6 * SECOND);
        (idle, cut)
    }

    /// Cuts all connections between a node and some others, for good.
    fn separate(&mut self, node: usize, others: &[usize]) {
        let pairs = others.iter().flat_map(|other| [(node, *other), (*other, node)]);
        self.partition_for(pairs.collect(), PHASE_MAX);
    }

    /// The number of gossip rounds from when the first running node knows something until all do, besides the one that it is about.
    fn rounds(&mut self, subject: Option<usize>, knows: impl Fn(&Self, usize) -> bool) -> u64 {
        let others =
            |run: &Self| run.running().filter(|node| Some(*node) != subject).collect::<Vec<_>>();
        self.until(|run| match others(run).into_iter().any(|node| knows(run, node)) {
            true => Ok(()),
            false => Err("no node knows of the change".into()),
        });
        let began = self.now;
        self.until(|run| match others(run).into_iter().find(|node| !knows(run, *node)) {
            Some(node) => Err(format!("node {node} does not know of the change")),
            None => Ok(()),
        });
        (self.now - began).div_ceil(nanos(GOSSIP_ROUND))
    }
}
