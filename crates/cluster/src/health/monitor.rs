//! Combines the measurements of this node into its health, and keeps the health of the other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{Monotonic, NodeNumber};

use super::certificates::CertificateFault;
use super::clock::Clocks;
use super::disk::{Disk, DiskWork};
use super::grades::{Graded, Grades};
use super::meter::{SLOW, Vitals, WRITE_STALL_MAX};
use super::report::Health;
use crate::control::ClusterMap;
use crate::links::{BadLink, LinkFault, LossyLink};
use crate::probation::Probation;
use crate::rules::{Rule, Rules};
use crate::running_time::RunningTime;

/// A node counts as slow for this long after the last sign, which is also its first probation.
const SLOW_FOR: Duration = Duration::from_secs(10);
/// Figures cover the last one or two such periods.
const PERIOD: Duration = Duration::from_secs(1);
/// A slow node compares itself only with figures that are this recent.
const RECENT: Duration = Duration::from_secs(2);
/// A node is stuck or very slow when its delay has stayed above the limit for this long.
const GRAVE_AFTER: Duration = Duration::from_secs(10);
/// A node stays stuck for this long after the last sign, which bridges the gaps between its few operations.
const STUCK_FOR: Duration = Duration::from_secs(3);
/// Within this time, a single sign makes the node stuck again. A node may seem well only because its replicas have left.
const RELAPSE_WITHIN: Duration = Duration::from_secs(120);
/// The limit for a very slow disk is this fraction of the election timeout. An election needs several syncs and messages in a row.
const VERY_SLOW_FRACTION: u32 = 4;

/// The health of this node and of the others. Durations that name a moment are in running time.
#[derive(Debug, Default)]
pub struct Monitor {
    pub(crate) rules: Rules,
    own: Health,
    clock: RunningTime,
    disk: Disk,
    /// When each worker last sent its vitals.
    workers: BTreeMap<usize, Duration>,
    /// When each problem was last found.
    slow_disk: Option<Monotonic>,
    slow_processor: Option<Monotonic>,
    slow_network: Option<Monotonic>,
    full_disk: Option<Monotonic>,
    stuck: Option<Monotonic>,
    slow_since: Option<Monotonic>,
    /// Since when the delay has been above the limit for a very slow node, and above the limit for a stuck node.
    grave_since: [Option<Monotonic>; 2],
    probation: Probation,
    period_began: Monotonic,
    /// The longest delay of the last period and of the present one.
    delays: [Duration; 2],
    /// The length of the latest long write stall of an engine, and when that was reported.
    write_stall: Option<(Duration, Monotonic)>,
    /// Requests of the present period.
    requests: u64,
    clocks: Clocks,
    /// What each other node has announced, and when that arrived.
    others: BTreeMap<NodeNumber, (Health, Monotonic)>,
    /// When a node last had a long delay.
    alerted: Option<Monotonic>,
}

impl Monitor {
    /// The health of this node.
    pub fn own(&self) -> Health {
        self.own
    }

    /// What another node has announced last.
    #[must_use]
    pub fn of(&self, node: NodeNumber) -> Option<Health> {
        self.others.get(&node).map(|(health, _)| *health)
    }

    /// Sets the free space of this node's disk. `None`: the measurement has failed.
    pub fn set_disk_free(&mut self, bytes: Option<u64>) {
        self.own.disk_free_bytes = bytes;
    }

    /// Sets whether a measurement of this node fails.
    pub fn set_failed_measurement(&mut self, has_failed: bool) {
        self.own.has_failed_measurement = has_failed;
    }

    /// Notes that files of this node are gone. The node stays stuck until the process ends.
    pub fn handle_lost_files(&mut self) {
        (self.own.has_lost_files, self.own.is_stuck) = (true, true);
    }

    /// Sets what is wrong with this node's certificates.
    pub fn set_certificate_fault(&mut self, fault: Option<CertificateFault>) {
        self.own.certificate_fault = fault;
    }

    pub(crate) fn set_lossy_links(&mut self, mut links: impl Iterator<Item = LossyLink>) {
        self.own.lossy_links = std::array::from_fn(|_| links.next());
    }

    /// Sets the number of workers, so that a worker is missed even if it hangs from the start.
    pub fn set_workers(&mut self, workers: usize) {
        self.workers = (0..workers).map(|worker| (worker, Duration::ZERO)).collect();
    }

    /// Handles what a worker of this node has measured.
    pub fn handle_vitals(&mut self, now: Monotonic, worker: usize, vitals: Vitals) {
        self.workers.insert(worker, self.clock.at(now));
        self.delays[1] = self.delays[1].max(vitals.delay);
        self.write_stall = vitals.write_stall.map(|length| (length, now)).or(self.write_stall);
        self.requests += vitals.requests;
        for (is_found, at) in [
            (vitals.has_slow_disk, &mut self.slow_disk),
            (vitals.has_slow_processor, &mut self.slow_processor),
            (vitals.has_full_disk, &mut self.full_disk),
        ] {
            *at = is_found.then_some(now).or(*at);
        }
    }

    /// Handles a look at the threads that use the disk. The host looks at least every 100 ms.
    pub fn handle_disk_work(&mut self, now: Monotonic, work: DiskWork) {
        self.disk.handle_work(self.clock.at(now), work);
    }

    /// Whether the host is to probe the disk now.
    pub fn poll_disk_probe(&mut self, now: Monotonic) -> bool {
        let is_alert = self.alerted.is_some_and(|at| now.since(at) < RECENT);
        self.rules.has(Rule::DisksAreProbed) && self.disk.poll_probe(self.clock.at(now), is_alert)
    }

    /// Handles the end of a probe. `took` is the time of its write or of its read, whichever is longer.
    pub fn handle_disk_probed(&mut self, now: Monotonic, took: Duration) {
        self.disk.handle_probed(self.clock.at(now), took);
    }

    /// Handles the bad links of this node, and whether most of its links are slow.
    pub(crate) fn handle_links(&mut self, now: Monotonic, bad: &[BadLink], are_slow: bool) {
        self.slow_network = are_slow.then_some(now).or(self.slow_network);
        self.own.has_broken_link = bad.iter().any(|link| link.fault == LinkFault::Broken);
        self.own.bad_links = std::array::from_fn(|at| bad.get(at).copied());
    }

    pub(crate) fn handle_health(&mut self, now: Monotonic, node: NodeNumber, health: Health) {
        self.alerted = (health.delay >= SLOW).then_some(now).or(self.alerted);
        self.others.insert(node, (health, now));
    }

    /// Handles the wall clock of another node, in milliseconds of Unix time.
    pub(crate) fn handle_clock(&mut self, now: Monotonic, from: NodeNumber, unix_ms: u64) {
        self.clocks.handle_reading(now, from, unix_ms);
    }

    /// Whether the other nodes should learn this node's figures, and measure their own.
    pub(crate) fn wants_comparison(&self) -> bool {
        self.own.is_slow() || self.own.delay >= SLOW
    }

    /// Updates this node's health. `unix_ms` is this node's wall clock, if it is known.
    pub(crate) fn handle_tick(
        &mut self,
        now: Monotonic,
        unix_ms: Option<u64>,
        election_timeout: Duration,
    ) {
        let (period, time) = (now.since(self.period_began), self.clock.at(now));
        if period >= PERIOD {
            let requests = u128::from(std::mem::take(&mut self.requests));
            let rate = requests * 1_000 / period.as_millis();
            self.own.requests_per_second = u64::try_from(rate).unwrap_or(u64::MAX);
            let admits_offset =
                |node| self.others.get(&node).is_some_and(|(it, _)| it.clock_offset_ms != 0);
            self.own.clock_offset_ms =
                unix_ms.map_or(0, |own| self.clocks.offset_ms(now, own, admits_offset));
            (self.period_began, self.delays) = (now, [self.delays[1], Duration::ZERO]);
        }
        let (of_disk, is_disk_slow) = self.disk.judge(time, self.rules);
        self.slow_disk = is_disk_slow.then_some(now).or(self.slow_disk);
        // A heavy load can cause write stalls too, so they make a node very slow, but never stuck.
        // A stall counts until the next one can be reported.
        let stall = self.write_stall.filter(|(_, at)| now.since(*at) < WRITE_STALL_MAX);
        let stall = stall.map_or(Duration::ZERO, |(length, _)| length.min(election_timeout / 2));
        self.delays[1] = self.delays[1].max(of_disk).max(stall);
        let within = |at: Option<Monotonic>, time| at.is_some_and(|at| now.since(at) < time);
        let own = &mut self.own;
        own.delay = self.delays[0].max(self.delays[1]);
        own.has_slow_disk = within(self.slow_disk, SLOW_FOR);
        own.has_slow_processor = within(self.slow_processor, SLOW_FOR);
        own.has_slow_network = within(self.slow_network, SLOW_FOR);
        own.has_full_disk = within(self.full_disk, PERIOD);
        self.alerted = (own.delay >= SLOW).then_some(now).or(self.alerted);
        // A cut needs no disk, but fails on a node whose ticks are always late.
        let very_slow =
            if own.has_slow_processor { SLOW } else { election_timeout / VERY_SLOW_FRACTION };
        for (since, limit) in self.grave_since.iter_mut().zip([very_slow, election_timeout]) {
            *since = (own.delay >= limit).then(|| since.unwrap_or(now));
        }
        let waits = own.has_slow_disk || own.has_slow_processor;
        [own.is_very_slow, own.is_stuck] =
            self.grave_since.map(|since| waits && since.is_some() && !within(since, GRAVE_AFTER));
        let relapses = waits && own.delay >= election_timeout && within(self.stuck, RELAPSE_WITHIN);
        self.stuck = (own.is_stuck || relapses).then_some(now).or(self.stuck);
        own.is_stuck = own.has_lost_files
            || within(self.stuck, STUCK_FOR)
            || self.rules.has(Rule::WorkersAreWatched)
                && self.workers.values().any(|heard| time >= *heard + GRAVE_AFTER);
        if own.is_stuck
            || within(self.slow_disk.max(self.slow_processor).max(self.slow_network), PERIOD / 4)
        {
            self.probation.handle_sign(time, SLOW_FOR, self.rules.has(Rule::RelapsesCount));
        }
        own.is_on_probation = self.probation.lasts(time);
        self.slow_since = own.is_slow().then(|| self.slow_since.unwrap_or(now));
    }

    /// Collects what is known about this node and about the other members.
    pub(crate) fn grades(
        &self,
        now: Monotonic,
        me: NodeNumber,
        map: &ClusterMap,
        is_down: impl Fn(NodeNumber) -> bool,
    ) -> Grades {
        let graded = |node, health, at: Monotonic| Graded {
            node,
            health,
            is_down: node != me && is_down(node),
            is_cordoned: map.member(node).is_some_and(|member| member.is_cordoned),
            is_comparable: self.slow_since.is_some_and(|since| since <= at)
                && now.since(at) < RECENT,
        };
        let others = self.others.iter().filter(|(node, _)| map.member(**node).is_some());
        Grades {
            own: graded(me, self.own, now),
            others: others.map(|(node, (health, at))| graded(*node, *health, *at)).collect(),
            members: map.members().count(),
            rules: self.rules,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_process_is_no_hung_disk_and_no_hung_worker() {
        let at = |millis: u64| Monotonic(millis * 1_000_000);
        let look = |monitor: &mut Monitor, millis| {
            monitor
                .handle_disk_work(at(millis), DiskWork { read: Some(at(0)), flush: Some(at(0)) });
            monitor.handle_tick(at(millis), None, Duration::from_secs(1));
            (monitor.own().has_slow_disk, monitor.own().is_stuck)
        };
        let mut monitor = Monitor::default();
        monitor.set_workers(2);
        assert_eq!([0, 60_000].map(|millis| look(&mut monitor, millis)), [(false, false); 2]);
        let later = Vec::from_iter((601..=710).map(|tick| look(&mut monitor, tick * 100)));
        assert_eq!(
            [later[5], later[10], later[109]],
            [(false, false), (true, false), (true, true)]
        );
    }

    #[test]
    fn repeated_write_stalls_make_a_node_very_slow_but_not_stuck() {
        let mut monitor = Monitor::default();
        let mut meter = crate::Meter::default();
        for tick in 0..1_500 {
            let now = Monotonic(tick * 20_000_000);
            meter.handle_tick(now);
            // Each stall lasts for 5 s.
            meter.handle_write_stall(Some(tick / 250));
            monitor.handle_vitals(now, 0, meter.take(false));
            monitor.handle_tick(now, None, Duration::from_secs(1));
        }
        assert_eq!((monitor.own().is_very_slow, monitor.own().is_stuck), (true, false));
    }
}
