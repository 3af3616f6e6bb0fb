//! Combines the vitals of the workers into the health of the node, and compares it with that of the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_types::{Monotonic, NodeNumber};

use super::clock::Clocks;
use super::meter::Vitals;
use super::report::Health;
use crate::control::{DEAD_AFTER, Verdict};

/// A node counts as slow for this long after the last sign, so that leaders do not move back and forth.
const SLOW_FOR: Duration = Duration::from_secs(10);
/// Figures cover the last one or two such periods.
const PERIOD: Duration = Duration::from_secs(1);
/// A slow node compares itself only with figures that are this recent.
const RECENT: Duration = Duration::from_secs(2);
/// A node takes over leaderships if it waits less than the slow one by this factor.
const FASTER_BY: u32 = 3;

/// What the workers have to know about slow nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlowNodes {
    /// The slow nodes, possibly this one. They receive no leadership.
    pub slow: BTreeSet<NodeNumber>,
    /// If this node is slow: the nodes that should take over its leaderships.
    pub successors: BTreeSet<NodeNumber>,
}

/// The health of this node and of the others.
#[derive(Debug, Default)]
pub struct Monitor {
    own: Health,
    /// When a worker last found each problem.
    slow_disk: Option<Monotonic>,
    slow_processor: Option<Monotonic>,
    full_disk: Option<Monotonic>,
    slow_since: Option<Monotonic>,
    period_began: Monotonic,
    /// The longest delay of the last period and of the present one.
    delays: [Duration; 2],
    /// Requests of the present period.
    requests: u64,
    clocks: Clocks,
    /// What each other node has announced, and when that arrived.
    others: BTreeMap<NodeNumber, (Health, Monotonic)>,
}

impl Monitor {
    /// The health of this node.
    pub fn own(&self) -> Health {
        self.own
    }

    /// What another node has announced last.
    pub(crate) fn of(&self, node: NodeNumber) -> Option<Health> {
        self.others.get(&node).map(|(health, _)| *health)
    }

    /// Sets the free space of this node's disk.
    pub fn set_disk_free(&mut self, bytes: u64) {
        self.own.disk_free_bytes = Some(bytes);
    }

    /// Handles the nodes that this node cannot connect to. Each has the time since which that is so, and the failure detector's verdict.
    pub fn handle_unconnected(
        &mut self,
        now: Monotonic,
        mut nodes: impl Iterator<Item = (Monotonic, (Verdict, Monotonic))>,
    ) {
        // A node that has just died still counts as alive, and a node that has just returned is not connected yet.
        self.own.has_broken_link = nodes.any(|(since, (verdict, judged))| {
            verdict == Verdict::Alive && now.since(since.max(judged)) >= DEAD_AFTER
        });
    }

    /// Handles what a worker of this node has measured.
    pub fn handle_vitals(&mut self, now: Monotonic, vitals: Vitals) {
        self.delays[1] = self.delays[1].max(vitals.delay);
        self.requests += vitals.requests;
        for (is_found, at) in [
            (vitals.has_slow_disk, &mut self.slow_disk),
            (vitals.has_slow_processor, &mut self.slow_processor),
            (vitals.has_full_disk, &mut self.full_disk),
        ] {
            *at = is_found.then_some(now).or(*at);
        }
    }

    pub(crate) fn handle_health(&mut self, now: Monotonic, node: NodeNumber, health: Health) {
        self.others.insert(node, (health, now));
    }

    /// Handles the wall clock of another node, in milliseconds of Unix time.
    pub(crate) fn handle_clock(&mut self, now: Monotonic, from: NodeNumber, unix_ms: u64) {
        self.clocks.handle_reading(now, from, unix_ms);
    }

    /// Updates this node's health. `unix_ms` is this node's wall clock, if it is known.
    pub(crate) fn handle_tick(&mut self, now: Monotonic, unix_ms: Option<u64>) {
        let period = now.since(self.period_began);
        if period >= PERIOD {
            let requests = u128::from(std::mem::take(&mut self.requests));
            let rate = requests * 1_000 / period.as_millis();
            self.own.requests_per_second = u64::try_from(rate).unwrap_or(u64::MAX);
            self.own.clock_offset_ms = unix_ms.map_or(0, |own| self.clocks.offset_ms(now, own));
            (self.period_began, self.delays) = (now, [self.delays[1], Duration::ZERO]);
        }
        let within = |at: Option<Monotonic>, time| at.is_some_and(|at| now.since(at) < time);
        self.own.delay = self.delays[0].max(self.delays[1]);
        self.own.has_slow_disk = within(self.slow_disk, SLOW_FOR);
        self.own.has_slow_processor = within(self.slow_processor, SLOW_FOR);
        self.own.has_full_disk = within(self.full_disk, PERIOD);
        self.slow_since = self.own.is_slow().then(|| self.slow_since.unwrap_or(now));
    }

    /// Determines which of the running nodes are slow.
    pub(crate) fn slow_nodes(
        &self,
        now: Monotonic,
        me: NodeNumber,
        is_alive: impl Fn(NodeNumber) -> bool,
    ) -> SlowNodes {
        let others = || self.others.iter().filter(|(node, _)| is_alive(**node));
        let slow = others().filter(|(_, (health, _))| health.is_slow()).map(|(node, _)| *node);
        let is_successor = |(health, at): &(Health, Monotonic)| {
            self.slow_since.is_some_and(|since| since <= *at)
                && now.since(*at) < RECENT
                && !health.is_slow()
                && !health.has_full_disk
                && health.delay.saturating_mul(FASTER_BY) < self.own.delay
        };
        let successors = others().filter(|(_, other)| is_successor(other));
        SlowNodes {
            slow: slow.chain(self.slow_since.map(|_| me)).collect(),
            successors: successors.map(|(node, _)| *node).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Monotonic {
        Monotonic(millis * 1_000_000)
    }

    #[test]
    fn the_death_and_the_return_of_a_node_are_no_broken_link() {
        let mut monitor = Monitor::default();
        for (since, verdict, judged, is_broken) in [
            (5_000, Verdict::Alive, 0, true),
            (6_000, Verdict::Alive, 0, false),
            (0, Verdict::Down, 4_000, false),
            (0, Verdict::Alive, 6_000, false),
        ] {
            monitor
                .handle_unconnected(at(10_000), [(at(since), (verdict, at(judged)))].into_iter());
            assert_eq!(monitor.own().has_broken_link, is_broken, "{since} {judged}");
        }
    }

    #[test]
    fn successors_are_clearly_faster_at_the_same_time() {
        let mut monitor = Monitor::default();
        let waits = |millis| Health { delay: Duration::from_millis(millis), ..Health::default() };
        monitor.handle_health(at(900), NodeNumber(1), waits(1));
        let vitals = Vitals { delay: waits(600).delay, has_slow_disk: true, ..Vitals::default() };
        monitor.handle_vitals(at(1_000), vitals);
        monitor.handle_tick(at(1_000), None);
        let others = [
            waits(199),
            waits(200),
            Health { has_full_disk: true, ..waits(1) },
            Health { has_slow_processor: true, ..waits(1) },
            waits(1),
        ];
        for (node, health) in (2..).zip(others) {
            monitor.handle_health(at(1_010), NodeNumber(node), health);
        }
        let look = |monitor: &Monitor, millis| {
            let found = monitor.slow_nodes(at(millis), NodeNumber(0), |node| node.0 != 6);
            [found.slow, found.successors]
                .map(|nodes| nodes.iter().map(|node| node.0).collect::<Vec<_>>())
        };
        assert_eq!(look(&monitor, 1_100), [vec![0, 5], vec![2]]);
        assert_eq!(look(&monitor, 3_010), [vec![0, 5], vec![]]);
        monitor.handle_tick(at(11_000), None);
        assert_eq!(look(&monitor, 11_000), [vec![5], vec![]]);
    }
}
