//! Failures that last long enough for gossip and repair: nodes that flap or stay away, cuts in one direction, changed addresses, and slow
//! disks. In the seeds that have them, the replicas of a node are rebuilt after a few seconds.

use std::sync::Arc;

use ringfort_sim_random::Random;

use super::Run;
use super::faults::Undo;
use super::formed::Formed;
use super::mix::{MILLI, Mix, SECOND};
use super::queue::Event;
use super::report::Count;

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x6f75_7461_6765;

/// What the timer of the outages triggers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outage {
    /// A new outage.
    Choose,
    /// A node fails, and then as many more times.
    Flap { node: usize, left: u64 },
    /// The disk of a node is fast again.
    Quicken(usize),
    /// Something happens to the [sites](super::sites).
    Site,
    /// A fault of the [blackouts](super::blackouts).
    Blackout,
}

/// The outages of a seed.
#[derive(Debug)]
pub(super) struct Outages {
    random: Random,
    /// The mean time between two outages; 0 for never.
    every: u64,
}

impl Outages {
    /// One seed of three has outages, or every one if `always`. Its cluster gets nodes that can take over replicas.
    pub(super) fn choose(seed: u64, always: bool, mix: &mut Mix) -> Self {
        let mut random = Random::new(seed ^ STREAM);
        if !(random.one_in(3) || always) {
            return Self::none();
        }
        let replicas = mix.formed.record.settings.replication_factor.get();
        mix.nodes = mix.nodes.max(replicas + [0, 1, 1, 2][random.index(4)]);
        let formed = Formed::new(mix.nodes, replicas, mix.shards, &mix.settings);
        mix.formed = Arc::new(formed.with_repair_after(random.between(1_000, 6_000)));
        Self { every: random.between(3, 12) * SECOND, random }
    }

    pub(super) fn none() -> Self {
        Self { random: Random::new(STREAM), every: 0 }
    }
}

impl Run {
    pub(super) fn plan_outage(&mut self) {
        if self.outages.every > 0 {
            let at = self.now + 1 + self.outages.random.below(2 * self.outages.every);
            self.queue.push(at, Event::Outage(Outage::Choose));
        }
    }

    pub(super) fn handle_outage(&mut self, outage: Outage) {
        match outage {
            Outage::Choose => {
                self.plan_outage();
                self.begin_outage();
            }
            Outage::Flap { node, left } => self.flap(node, left),
            Outage::Quicken(node) => self.machines[node].sync_delay = 0,
            Outage::Site => self.handle_site_event(),
            Outage::Blackout => self.handle_blackout(),
        }
    }

    fn begin_outage(&mut self) {
        let random = &mut self.outages.random;
        let node = random.index(self.machines.len());
        let time = random.between(3 * SECOND, 25 * SECOND);
        match random.below(12) {
            0..3 => {
                let left = random.between(1, 5);
                self.flap(node, left);
            }
            3..5 => self.keep_down(node, time),
            5..8 => self.cut_one_way(node, time),
            8 | 9 => self.change_address(node),
            10 => (0..self.machines.len()).for_each(|node| self.change_address(node)),
            _ => {
                self.machines[node].sync_delay = random.between(100 * MILLI, 900 * MILLI);
                self.totals.add(Count::SlowDisks, 1);
                self.queue.push(self.now + time, Event::Outage(Outage::Quicken(node)));
            }
        }
    }

    /// Stops, pauses or isolates a node for about as long as it takes to declare it down.
    fn flap(&mut self, node: usize, left: u64) {
        let random = &mut self.outages.random;
        let (down, up) =
            (random.between(SECOND, 9 * SECOND), random.between(200 * MILLI, 4 * SECOND));
        match random.below(3) {
            0 => self.keep_down(node, down),
            1 => self.pause_for(node, down),
            _ => {
                let pairs = self.others(node).flat_map(|other| [(node, other), (other, node)]);
                self.partition_for(pairs.collect(), down);
            }
        }
        self.totals.add(Count::Flaps, 1);
        if let Some(left) = left.checked_sub(1) {
            self.queue.push(self.now + down + up, Event::Outage(Outage::Flap { node, left }));
        }
    }

    pub(super) fn keep_down(&mut self, node: usize, time: u64) {
        self.trace(|| format!("node {node} stays away for {} ms", time / MILLI));
        let machine = &mut self.machines[node];
        machine.held_until = machine.held_until.max(self.now + time);
        let power = self.outages.random.one_in(2);
        self.end_process(node, power);
    }

    /// A node cannot send, or cannot receive: to or from one other node, or all. The connections stay.
    fn cut_one_way(&mut self, node: usize, time: u64) {
        let mut others: Vec<_> = self.others(node).collect();
        let random = &mut self.outages.random;
        if others.len() > 1 && random.one_in(3) {
            others = vec![others[random.index(others.len())]];
        }
        let sends = random.one_in(2);
        let pair = |other| if sends { (other, node) } else { (node, other) };
        let pairs: Vec<_> = others.into_iter().map(pair).collect();
        self.trace(|| format!("cut of {pairs:?}"));
        self.totals.add(Count::OneWayCuts, 1);
        self.network.begin_partition(&pairs);
        self.queue.push(self.now + time, Event::Undo(Undo::EndPartition(pairs)));
    }

    /// Restarts a node at an address that no node has had.
    pub(super) fn change_address(&mut self, node: usize) {
        self.end_process(node, false);
        self.totals.add(Count::AddressChanges, 1);
        let host = format!("host{}", self.totals.of(Count::AddressChanges));
        self.trace(|| format!("node {node} moves to {host}"));
        let info = &mut self.machines[node].info;
        (info.peer, info.client) = (format!("{host}:7401"), format!("{host}:7400"));
    }

    pub(super) fn others(&self, node: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.machines.len()).filter(move |other| *other != node)
    }
}
