//! Connects the failure detector, the health of the node and its control plane: builds the statuses that leave, and hands on those that
//! arrive.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringfort_proto::peer;
use ringfort_types::{BootId, Monotonic, NodeNumber, ShardId};

use super::arrivals::{Arrivals, Reported, bitmap};
use super::detector::Detector;
use super::round_trips::RoundTrips;
use super::status::{OwnStatus, decode_status, printable};
use crate::control::{ClusterMap, ControlPlane, DEAD_AFTER, Stuck, Verdict};
use crate::health::{Grades, Health, Monitor, SlowNodes};
use crate::links::{BadLink, LinkFault, Links};
use crate::rules::{Rule, Rules};

/// A slow node sends its status to all others this often. They answer with theirs, with which it compares itself.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// Counters of gossip since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipStats {
    /// How often another node became suspect.
    pub suspicions: u64,
    /// How often another node was declared down.
    pub failures: u64,
    /// Statuses that this node has sent.
    pub statuses_sent: u64,
}

/// The gossip of one process.
#[derive(Debug)]
pub struct Gossiper {
    me: NodeNumber,
    own: OwnStatus,
    /// The health of this node and of the others.
    pub monitor: Monitor,
    pub links: Links,
    /// Present from the first map on.
    detector: Option<Detector>,
    /// The storage engines that other nodes have announced.
    engines: BTreeMap<NodeNumber, String>,
    arrivals: Arrivals,
    compare_due: Monotonic,
    /// Nodes that wait for this node's status.
    to_answer: Vec<NodeNumber>,
    /// The slow nodes that were last reported to the workers.
    slow_nodes: SlowNodes,
    /// This node's health as it was last reported to the operator.
    reported: Health,
    /// Counters for metrics.
    pub stats: GossipStats,
    /// The round-trip times of probes, for metrics.
    pub round_trips: RoundTrips,
    /// Messages for the operator.
    pub messages: VecDeque<String>,
}

impl Gossiper {
    /// The gossip of this start of the node `me`, which runs this version of the program.
    pub fn new(me: NodeNumber, boot: BootId, version: &'static str) -> Self {
        Self {
            me,
            own: OwnStatus::new(boot, version),
            monitor: Monitor::default(),
            links: Links::default(),
            detector: None,
            engines: BTreeMap::new(),
            arrivals: Arrivals::default(),
            compare_due: Monotonic::default(),
            to_answer: Vec::new(),
            slow_nodes: SlowNodes::default(),
            reported: Health::default(),
            stats: GossipStats::default(),
            round_trips: RoundTrips::default(),
            messages: VecDeque::new(),
        }
    }

    /// Removes a rule, for a simulation.
    pub fn set_rules(&mut self, rules: Rules) {
        (self.monitor.rules, self.links.rules) = (rules, rules);
    }

    /// Sets the warnings that this node announces.
    pub fn set_warnings(&mut self, warnings: &[String]) {
        self.own.set_warnings(warnings);
    }

    /// Sets the shards whose lagging replicas the warnings of this node name.
    pub fn set_examined(&mut self, shards: &BTreeSet<ShardId>) {
        self.own.examined = Some(bitmap(shards));
    }

    /// What this node and the other members that are up have reported.
    pub fn reported(
        &self,
        now: Monotonic,
        map: &ClusterMap,
        is_up: impl Fn(NodeNumber) -> bool,
    ) -> Reported {
        let others = map.members().map(|member| member.number).filter(|node| *node != self.me);
        let up = Vec::from_iter(others.filter(|node| is_up(*node)));
        self.arrivals.reported(now, self.own.examined.as_ref(), &up, map.members().count())
    }

    /// Sets the name of the storage engine that this node announces.
    pub fn set_engine(&mut self, engine: &'static str) {
        self.own.engine = engine;
    }

    /// The storage engine that another node has announced; empty if it has not.
    pub fn engine_of(&self, node: NodeNumber) -> &str {
        self.engines.get(&node).map_or("", String::as_str)
    }

    /// Handles a newer map. The failure detector starts with the first map.
    pub fn handle_map(&mut self, now: Monotonic, control: &mut ControlPlane) {
        let map = control.map();
        match &mut self.detector {
            Some(detector) => detector.handle_map(map),
            None => {
                let mut detector = Detector::new(now, self.me, self.own.boot(), map);
                let heard = map.members().filter(|member| control.heard(member.number).is_some());
                heard.for_each(|member| detector.handle_heard(member.number));
                self.detector = Some(detector);
                control.handle_detector_started();
            }
        }
    }

    /// Notes that a frame of a node has arrived.
    pub fn handle_heard(&mut self, from: NodeNumber) {
        if let Some(detector) = &mut self.detector {
            detector.handle_heard(from);
        }
    }

    /// Handles a new connection. The other node may have missed news.
    pub fn handle_connected(&mut self, node: NodeNumber) {
        if let Some(detector) = &mut self.detector {
            detector.greet(node);
        }
    }

    /// Handles a status that a node has sent itself. Returns the number of malformed parts.
    pub fn handle_status(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        status: peer::Gossip,
        control: &mut ControlPlane,
    ) -> u64 {
        let mut malformed = 0;
        self.round_trips.handle_received(now, from, &status.packet);
        if status.unix_ms != 0 {
            self.monitor.handle_clock(now, from, status.unix_ms);
        }
        let asks = status.health.as_ref().is_some_and(|health| Health::from(health).is_slow());
        // A status with a packet is a part of the detector's own traffic.
        let asks = asks && status.packet.is_empty() && !self.monitor.own().is_slow();
        if (asks || status.asks_status) && !self.to_answer.contains(&from) {
            self.to_answer.push(from);
        }
        let mut is_current = true;
        if let Some(detector) = &mut self.detector {
            is_current = detector.accept(from, &status);
            malformed += u64::from(detector.handle_status(from, &status).is_err());
        }
        if is_current {
            self.note(now, from, &status);
            self.round_trips.handle_announced(from, &status.round_trips);
            match decode_status(status) {
                Some(status) => control.handle_gossip(now, from, status),
                None => malformed += 1,
            }
        }
        while let Some((node, rumor)) = self.detector.as_mut().and_then(Detector::poll_rumor) {
            self.note(now, node, &rumor);
            match decode_status(rumor) {
                Some(rumor) => control.handle_rumor(now, node, rumor),
                None => malformed += 1,
            }
        }
        malformed
    }

    /// Judges the links at each tick. `unconnected` has the nodes that this node cannot connect to, and since when.
    pub fn review_links(
        &mut self,
        now: Monotonic,
        control: &ControlPlane,
        unconnected: &BTreeMap<NodeNumber, Monotonic>,
    ) {
        self.links.handle_tick(now, self.me, control.map());
        let has_lasted = |node, wanted| {
            control
                .verdict(node)
                .is_some_and(|(verdict, since)| verdict == wanted && now.since(since) >= DEAD_AFTER)
        };
        let mut bad =
            Vec::from_iter(self.links.bad().filter(|link| !has_lasted(link.to, Verdict::Down)));
        // Without a third node that reaches both ends, only gossip knows that the other node runs. A node that has just died still counts
        // as alive, and a node that has just returned is not connected yet.
        let unconnected = unconnected.iter().filter(|(_, since)| now.since(**since) >= DEAD_AFTER);
        for to in unconnected.map(|(node, _)| *node).chain(self.links.silent(now, 2 * DEAD_AFTER)) {
            if has_lasted(to, Verdict::Alive) && control.map().member(to).is_some() {
                bad.retain(|link| link.to != to);
                bad.push(BadLink { to, fault: LinkFault::Broken, relay: None });
            }
        }
        // The slow network of one end already explains a long round trip.
        let has_slow_network = |health: Health| health.has_slow_network;
        for to in self.links.too_far().filter(|_| !has_slow_network(self.monitor.own())) {
            if !self.monitor.of(to).is_some_and(has_slow_network)
                && bad.iter().all(|link| link.to != to)
            {
                bad.push(BadLink { to, fault: LinkFault::Slow, relay: None });
            }
        }
        self.monitor.handle_links(now, &bad, self.links.are_slow(now));
        self.monitor.set_lossy_links(self.links.lossy(now));
    }

    /// Handles the passing of time. Returns the slow nodes if they have changed.
    pub fn handle_tick(&mut self, now: Monotonic, control: &mut ControlPlane) -> Option<SlowNodes> {
        self.monitor.handle_tick(
            now,
            control.unix_ms(now),
            control.map().timing().election_timeout,
        );
        let health = self.monitor.own();
        self.report_health(health, control.map());
        let detector = self.detector.as_mut()?;
        if let Some(rumor) = self.own.poll_rumor(now, detector.generation(), control, health) {
            detector.spread(rumor);
        }
        if self.monitor.wants_comparison() && now >= self.compare_due {
            self.compare_due = now + COMPARE_INTERVAL;
            control.map().members().for_each(|member| detector.greet(member.number));
        }
        detector.handle_tick(now);
        while let Some((node, verdict)) = self.detector.as_mut().and_then(Detector::poll_verdict) {
            self.report_verdict(node, verdict, control);
            control.handle_verdict(now, node, verdict);
        }
        let is_down =
            |node| control.verdict(node).is_none_or(|(verdict, _)| verdict == Verdict::Down);
        let grades = self.monitor.grades(now, self.me, control.map(), is_down);
        control.set_stuck(stuck(&grades, self.monitor.rules));
        let slow_nodes = grades.slow_nodes();
        (slow_nodes != self.slow_nodes).then(|| {
            self.slow_nodes.clone_from(&slow_nodes);
            slow_nodes
        })
    }

    /// This node's status for another node.
    pub fn status(
        &mut self,
        now: Monotonic,
        to: NodeNumber,
        control: &ControlPlane,
    ) -> peer::Gossip {
        self.stats.statuses_sent += 1;
        let mut status = self.own.encode(control, self.monitor.own());
        status.unix_ms = control.unix_ms(now).unwrap_or_default();
        status.round_trips = self.round_trips.encode(control.map(), self.me);
        if control.leads_catalog() {
            status.leads_catalog = true;
            status.tasks = control.tasks(now).iter().map(Into::into).collect();
        }
        if let Some(detector) = &self.detector {
            detector.complete(to, &mut status);
        }
        status
    }

    /// The next status that the failure detector or a slow node needs.
    pub fn poll_status(
        &mut self,
        now: Monotonic,
        control: &ControlPlane,
    ) -> Option<(NodeNumber, peer::Gossip)> {
        let answer = self.to_answer.pop().map(|to| (to, bytes::Bytes::new()));
        let (to, packet) = answer.or_else(|| self.detector.as_mut()?.poll_packet())?;
        self.round_trips.handle_sent(now, to, &packet);
        Some((to, peer::Gossip { packet, ..self.status(now, to, control) }))
    }

    fn note(&mut self, now: Monotonic, node: NodeNumber, status: &peer::Gossip) {
        self.engines.insert(node, printable(&status.engine));
        self.arrivals.handle_status(now, node, status);
        if let Some(health) = &status.health {
            self.monitor.handle_health(now, node, health.into());
        }
    }

    fn report_verdict(&mut self, node: NodeNumber, verdict: Verdict, control: &ControlPlane) {
        let Some(id) = control.map().name_of(node) else { return };
        match (control.verdict(node), verdict) {
            (_, Verdict::Suspect) => self.stats.suspicions += 1,
            (Some((Verdict::Down, _)), Verdict::Down) => {}
            (_, Verdict::Down) => {
                self.stats.failures += 1;
                self.round_trips.handle_down(node);
                self.messages.push_back(format!("node {id} is down: it answers no probes"));
            }
            (Some((Verdict::Down, _)), Verdict::Alive) => {
                self.messages.push_back(format!("node {id} answers again"));
            }
            (_, Verdict::Alive) => {}
        }
    }

    /// Reports the problems of this node that are new. A full disk has a message of its own.
    fn report_health(&mut self, health: Health, map: &ClusterMap) {
        let health = Health { has_full_disk: false, ..health };
        if health.without_figures() == self.reported.without_figures() {
            return;
        }
        let known = std::mem::replace(&mut self.reported, health).problems(map);
        let present = health.problems(map);
        if present.is_empty() && !known.is_empty() {
            self.messages.push_back("the problems of this node have ended".to_owned());
        }
        let new = present.into_iter().filter(|new| {
            known.iter().all(|known| {
                (&known.kind, &known.peer, &known.relay) != (&new.kind, &new.peer, &new.relay)
            })
        });
        self.messages.extend(new.map(|new| format!("this node has a problem: {}", new.detail)));
    }
}

fn stuck(grades: &Grades, rules: Rules) -> Stuck {
    let rests = !grades.most_work() && rules.has(Rule::RepairsRest);
    Stuck { nodes: grades.stuck(), are_repaired: !rests && rules.has(Rule::StuckNodesAreRepaired) }
}
