//! The condition of each node, for operators. It combines the node's record, the failure detector, the connection to the node, and what the
//! node says about its health.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_placement::{MemberState, ShardPlacement};
use ringfort_status::{ConditionView, NodeState, ProblemKind, ProblemView, cordon};
use ringfort_types::{Monotonic, NodeNumber, format_duration};

use crate::contact::Contact;
use crate::control::{ControlPlane, DEAD_AFTER, MapMember, Verdict};
use crate::health::{CertificateFault, Health, Monitor, refused_certificate, way_back};
use crate::links::{Links, Obstacle};

/// Only this many of the nodes that have left are shown, those with the highest numbers.
const LEFT_SHOWN: usize = 16;

/// What the conditions follow from.
pub struct Conditions<'a> {
    /// The present time.
    pub now: Monotonic,
    pub me: NodeNumber,
    /// When this process began to monitor the other nodes.
    pub started: Monotonic,
    pub control: &'a ControlPlane,
    /// The health of all nodes.
    pub monitor: &'a Monitor,
    pub links: &'a Links,
    /// The nodes that this one cannot connect to, and since when.
    pub unconnected: &'a BTreeMap<NodeNumber, Monotonic>,
}

/// A state, its reason, and since when it holds in milliseconds of Unix time.
type State = (NodeState, String, Option<u64>);

impl Conditions<'_> {
    /// The members in the order of their numbers, then nodes that have left.
    pub fn all(&self) -> Vec<ConditionView> {
        let map = self.control.map();
        let left = map.left().iter().skip(map.left().len().saturating_sub(LEFT_SHOWN));
        let left = left.map(|(number, name)| {
            let reason = "it was removed or replaced".to_owned();
            let mut condition =
                ConditionView::new(name.id.removed(*number).as_str(), NodeState::Left, reason);
            condition.since_unix_ms = self.recorded_since(*number);
            condition
        });
        let is_down = |node: &NodeNumber| {
            self.failure(*node).is_some_and(|(state, ..)| state == NodeState::Down)
                && self.links.obstacle(self.now, *node).is_none()
        };
        let down = map.members().map(|member| member.number).filter(is_down).collect();
        let mut all = Vec::from_iter(map.members().map(|member| self.of_member(member, &down)));
        self.hide_links_that_certificates_break(&mut all);
        all.extend(left);
        all
    }

    fn of_member(&self, member: &MapMember, down: &BTreeSet<NodeNumber>) -> ConditionView {
        let number = member.number;
        let failed = self.failure(number).filter(|(state, ..)| {
            *state == NodeState::Down || member.state != MemberState::Draining
        });
        let (mut state, reason, since) = failed.unwrap_or_else(|| self.membership(member));
        let (id, address) = (&member.info.name.id, &member.info.peer);
        let obstacle = self.links.obstacle(self.now, number);
        let (evidence, remedy) = match (state.clone(), obstacle) {
            (NodeState::Down | NodeState::Suspect, Some(obstacle)) => {
                state = NodeState::Unreachable;
                let evidence = format!("it answers at {address}, but {}", obstacle.describe());
                (evidence, Some(obstacle.remedy().into()))
            }
            (NodeState::Down | NodeState::Suspect, _) if self.is_one_way(number) => (
                format!("it runs, but this node cannot connect to it at {address}"),
                Some("open that port, or correct its listen.advertise_peer and restart it".into()),
            ),
            (NodeState::Down, _) if self.fault_at_start(number).is_some() => (
                format!("{reason}, and its certificate was invalid when it was last heard"),
                Some(format!(
                    "renew its certificate, and start node {id}. If the node is permanently lost, see \"Failures and recovery\" in the manual"
                )),
            ),
            (NodeState::Down, _) => {
                let (effect, remedy) = self.repair(member, down);
                (format!("{reason}; {effect}"), remedy)
            }
            _ => (reason, None),
        };
        let mut condition = ConditionView::new(id.as_str(), state, evidence);
        if let Some(remedy) = remedy {
            condition = condition.with_remedy(remedy);
        }
        condition.since_unix_ms = since;
        if let Some(health) = self.health(number).filter(|_| !condition.state.is_lost()) {
            condition.problems = health.problems(self.control.map());
            for lost in condition.problems.iter_mut().filter(|it| it.kind == ProblemKind::LostFiles)
            {
                let has_lost_files = |node| self.health(node).is_some_and(|it| it.has_lost_files);
                let is_down = |node| self.failure(node).is_some();
                lost.detail += way_back(self.control.map(), number, has_lost_files, is_down);
            }
            condition.requests_per_second = Some(health.requests_per_second);
            condition.disk_free_bytes = health.disk_free_bytes;
        }
        if condition.state == NodeState::Down {
            condition.problems.extend(self.fault_at_start(number).map(CertificateFault::problem));
        } else if condition.problems.iter().all(|known| known.kind != ProblemKind::Certificate) {
            condition.problems.extend(self.refusal_of(number));
        }
        condition.problems.extend(member.is_cordoned.then(|| cordon::problem(&condition.node)));
        condition
    }

    /// The fault of a certificate that the node has announced last, if the node cannot start with that fault.
    fn fault_at_start(&self, node: NodeNumber) -> Option<CertificateFault> {
        self.health(node)?.certificate_fault.filter(|fault| fault.prevents_start())
    }

    /// The problem of a node whose certificate was refused in a dial of this node.
    fn refusal_of(&self, node: NodeNumber) -> Option<ProblemView> {
        let map = self.control.map();
        let refuses_me = |other: &MapMember| match self.links.obstacle(self.now, other.number)? {
            Obstacle::OwnCertificate(flaw) => Some((other.number, flaw)),
            _ => None,
        };
        let (by, flaw) = match self.links.obstacle(self.now, node) {
            Some(Obstacle::OtherCertificate(flaw)) => (self.me, flaw),
            _ if node == self.me => map.members().find_map(refuses_me)?,
            _ => return None,
        };
        Some(refused_certificate(map.name_of(by)?.as_str(), flaw))
    }

    /// Leaves out the broken links of nodes that cannot connect with their certificates. Their remedy would blame the network.
    fn hide_links_that_certificates_break(&self, members: &mut [ConditionView]) {
        let is_refused = |member: &&MapMember| {
            let fault = self.health(member.number).and_then(|health| health.certificate_fault);
            matches!(fault, Some(CertificateFault::Expired | CertificateFault::NotYetValid))
                || self.refusal_of(member.number).is_some()
        };
        let refused = self.control.map().members().filter(is_refused);
        let refused = Vec::from_iter(refused.map(|member| member.info.name.id.as_str()));
        for ConditionView { node, problems, .. } in members {
            problems.retain(|problem| {
                let is_end =
                    |id: &&str| *id == node.as_str() || Some(*id) == problem.peer.as_deref();
                problem.kind != ProblemKind::BrokenLink || !refused.iter().any(is_end)
            });
        }
    }

    /// The state of a node that does not answer as it should.
    fn failure(&self, number: NodeNumber) -> Option<State> {
        let now = self.now;
        if number == self.me {
            return None;
        }
        let down = |why: &str, since| Some((NodeState::Down, why.to_owned(), since));
        let suspect = |why: &str, since| {
            Some((NodeState::Suspect, why.to_owned(), self.control.unix_ms(since)))
        };
        match (self.control.verdict(number), self.unconnected.get(&number).copied()) {
            (Some((Verdict::Down, since)), unconnected) => down(
                "it answers no probes",
                self.control.unix_ms(since.min(unconnected.unwrap_or(since))),
            ),
            // By now the failure detector would have found it down.
            (Some((Verdict::Alive, _)), Some(since)) if now.since(since) >= DEAD_AFTER => {
                suspect("this node cannot connect to it, but other nodes reach it", since)
            }
            (_, Some(since)) => down("this node cannot connect to it", self.control.unix_ms(since)),
            (Some((Verdict::Suspect, since)), None) => suspect("it has missed a probe", since),
            (Some((Verdict::Alive, _)), None) => None,
            // The failure detector knows nothing of a node that fell silent before it began. Without a majority it may never begin.
            (None, None) => {
                const SILENT: &str = "it is connected, but sends nothing";
                let is_expected =
                    self.control.map().member(number).is_some_and(|member| !member.is_joining);
                let heard = self
                    .control
                    .heard(number)
                    .or(is_expected.then_some(self.started))
                    .filter(|at| now.since(*at) > DEAD_AFTER)?;
                match now.since(heard) > 2 * DEAD_AFTER {
                    true => down(SILENT, self.control.unix_ms(heard)),
                    false => suspect(SILENT, heard),
                }
            }
        }
    }

    fn health(&self, node: NodeNumber) -> Option<Health> {
        if node == self.me { Some(self.monitor.own()) } else { self.monitor.of(node) }
    }

    fn is_one_way(&self, node: NodeNumber) -> bool {
        let broken = self.unconnected.get(&node).copied();
        Contact::of(self.now, self.control, node, (Some(broken.is_none()), broken))
            == Contact::OneWay
    }

    /// The state of a node that answers.
    fn membership(&self, member: &MapMember) -> State {
        let recorded = self.recorded_since(member.number);
        if member.state == MemberState::Draining {
            return (
                NodeState::Draining,
                "an operator moves its replicas to other nodes".into(),
                recorded,
            );
        }
        if member.is_joining {
            return (
                NodeState::Joining,
                "it has not received its share of the data yet".into(),
                recorded,
            );
        }
        let answers = self.control.verdict(member.number).map_or(self.started, |(_, since)| since);
        let health = self.health(member.number).unwrap_or_default();
        let reason = match self.control.heard(member.number) {
            None if member.number != self.me => "this node has not heard from it yet",
            _ if health.has_lost_files => "it answers, but has lost files",
            _ if health.is_stuck && self.control.map().vacated().contains(&member.number) => {
                "it answers, but has been stuck for too long, so other nodes take over its replicas"
            }
            _ if health.is_stuck => "it answers, but is stuck",
            _ if member.is_given_up => {
                "it answers, but was down for too long, and gets no replicas yet"
            }
            _ if health.is_on_probation && !health.is_slow() => {
                "it answers, but was slow recently, so leaders return to it later"
            }
            _ => "it answers",
        };
        (NodeState::Active, reason.into(), recorded.max(self.control.unix_ms(answers)))
    }

    /// What happens to the replicas of a node that is down, and the remedy if the operator has to act.
    fn repair(&self, member: &MapMember, down: &BTreeSet<NodeNumber>) -> (String, Option<String>) {
        let (map, id) = (self.control.map(), &member.info.name.id);
        let holds = |group: &&ShardPlacement| {
            group.replicas().iter().any(|replica| replica.id.node() == member.number)
        };
        let fails =
            |node| down.contains(&node) || self.health(node).is_some_and(|health| health.is_stuck);
        let lacks_majority = |group| map.lacks_majority(group, fails);
        // Without a majority, no node can join or be removed, and no replica is rebuilt.
        let stopped = if lacks_majority(map.catalog()) {
            Some("the cluster has lost its")
        } else {
            map.shards()
                .iter()
                .filter(holds)
                .any(lacks_majority)
                .then_some("shards have lost their")
        };
        if let Some(stopped) = stopped {
            let remedy = "start the nodes that are down, or see `ringfort cluster recover --help` if they are permanently lost";
            return (format!("{stopped} majority"), Some(remedy.into()));
        }
        if !map.shards().iter().any(|shard| holds(&shard)) {
            let remedy = format!("start node {id}, or run `ringfort cluster remove {id}`");
            return ("it holds no data".into(), Some(remedy));
        }
        if member.state == MemberState::Draining || map.vacated().contains(&member.number) {
            return ("other nodes take over its replicas".into(), None);
        }
        let is_usable = |other: &&MapMember| {
            other.number != member.number
                && other.state == MemberState::Active
                && !other.is_given_up
        };
        if map.members().filter(is_usable).count() < map.settings().replication_factor.get() {
            let remedy = format!(
                "start node {id}, or add a node. If node {id} is permanently lost, start a new node with `--replace {id}`"
            );
            return ("there is no spare node for its replicas".into(), Some(remedy));
        }
        if map.in_lost_zones(|node| down.contains(&node)).contains(&member.number) {
            let effect = "its whole zone is down, so its replicas stay until it returns";
            let remedy = format!(
                "to rebuild the replicas in the other zones, run `ringfort cluster drain {id}`, with --accept-zone-risk if too few zones remain to survive the loss of another one"
            );
            return (effect.into(), Some(remedy));
        }
        let effect = match self.control.time_to_repair(member.number) {
            None => "its replicas stay until it returns or is removed".into(),
            Some(Duration::ZERO) => "its replicas are rebuilt once the catalog has a leader".into(),
            Some(left) => {
                let seconds = left.as_secs() + 1;
                let rounded = if seconds > 120 { seconds.div_ceil(60) * 60 } else { seconds };
                let left = format_duration(Duration::from_secs(rounded));
                format!("other nodes rebuild its replicas unless it returns within {left}")
            }
        };
        (effect, None)
    }

    fn recorded_since(&self, node: NodeNumber) -> Option<u64> {
        let (_, record) = self.control.catalog().node(node)?;
        (record.since_unix_ms > 0).then_some(record.since_unix_ms)
    }
}
