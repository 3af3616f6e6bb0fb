//! Tests of clusters with three nodes: the reconciler works with and without leases, and a node that has missed a change of the
//! catalog receives it with the first request that reveals the change.

mod changes;
mod floor;
mod way_of_reading;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    CommandResult, ControlPlane, CreatedGroups, GroupReport, HeldReplica,
};
use ringfort_disk::Lane;
use ringfort_node::host::{Headroom, Reads, Settings};
use ringfort_node::{Member, MemberEffect, MemoryShare};
use ringfort_proto::peer::Frame;
use ringfort_request::{Code, Condition, Consistency, Get, Identity, Operation, Write};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::{SimNode, SimNodeOptions};
use ringfort_types::{
    BootId, Epoch, FeatureLevel, GroupId, Key, Monotonic, NamespaceId, NodeNumber, ShardId,
    shard_of_token,
};

use crate::control::{SHARDS, formation};
use crate::support::{Requests, context, options};

/// The shard whose placement changes.
const DAMAGED: ShardId = ShardId(3);

fn is_quarantined((_, member): &(SimNode, Member)) -> bool {
    member.map().replicas(DAMAGED).iter().any(|replica| replica.quarantined)
}

struct Members {
    nodes: Vec<(SimNode, Member)>,
    frames: Vec<(NodeNumber, NodeNumber, Frame)>,
    now: Monotonic,
    /// This node receives no catalog deltas, and does not learn which nodes lead.
    deaf: Option<NodeNumber>,
    /// The frames from and to this node are lost.
    stopped: Option<NodeNumber>,
    /// The delivered deltas, each as sender and receiver.
    deltas: Vec<(NodeNumber, NodeNumber)>,
    /// The answers to commands.
    answers: Vec<CommandResult>,
    /// The nodes that were told to stop, with the reason.
    stops: Vec<(NodeNumber, String)>,
}

impl Members {
    fn new(nodes: u16, raft: Settings) -> Self {
        Self::with(nodes, raft, |_, _| {})
    }

    /// `prepare` changes each node before its start.
    fn with(
        nodes: u16,
        raft: Settings,
        prepare: impl Fn(&mut SimNodeOptions, &mut ControlPlane),
    ) -> Self {
        Self::formed_at(FeatureLevel::FLOOR, nodes, raft, prepare)
    }

    fn formed_at(
        level: FeatureLevel,
        nodes: u16,
        raft: Settings,
        prepare: impl Fn(&mut SimNodeOptions, &mut ControlPlane),
    ) -> Self {
        let mut record = formation(nodes);
        record.settings.feature_level = level;
        if raft.reads == Reads::Index {
            record.settings.reads = ringfort_types::request::ReadsBy::ReadIndex;
        }
        let now = Monotonic(1_000_000_000);
        let start = |number: u16| {
            let node = NodeNumber(number);
            let mut options = SimNodeOptions {
                node,
                initial_groups: Arc::new(record.initial_groups(node)),
                raft,
                shards: record.settings.shards,
                ..options(CreatedGroups::None)
            };
            options.levels.active = level;
            let mut control = ControlPlane::new(node, record.clone(), None).unwrap();
            prepare(&mut options, &mut control);
            let mut started = SimNode::start(SimDisk::new(number.into()), options, now).unwrap();
            started.settle().unwrap();
            (started, Member::new(node, control, BootId(number.into()), "1.0.0"))
        };
        let nodes = (0..nodes).map(start).collect();
        Self {
            nodes,
            frames: Vec::new(),
            now,
            deaf: None,
            stopped: None,
            deltas: Vec::new(),
            answers: Vec::new(),
            stops: Vec::new(),
        }
    }

    fn pass(&mut self) {
        self.now = self.now + Duration::from_millis(20);
        let now = self.now;
        for (node, member) in &mut self.nodes {
            node.now = now;
            node.pass(Duration::ZERO).unwrap();
            while node.step().unwrap() {}
            member.handle_reports(now, node.worker().take_reports());
            member.handle_tick(now);
        }
        self.exchange();
    }

    /// Runs turns of all nodes, and delivers their frames. The time does not advance, so there is no gossip.
    fn exchange(&mut self) {
        let now = self.now;
        for (number, (node, member)) in (0..).map(NodeNumber).zip(&mut self.nodes) {
            while node.step().unwrap() {}
            member.poll(now, node.worker());
            while let Some((to, _, frame)) = node.poll_frame() {
                self.frames.push((number, to, frame));
            }
            while let Some((to, frame)) = member.poll_frame() {
                self.frames.push((number, to, frame));
            }
            while let Some(effect) = member.poll_effect() {
                match effect {
                    MemberEffect::Map(map) => node.worker().handle_map(&map),
                    MemberEffect::CatalogError(finding) => panic!("{finding}"),
                    MemberEffect::Stop(reason) => self.stops.push((number, reason)),
                    MemberEffect::CommandEnded(_, result) => self.answers.push(result),
                    MemberEffect::SaveCatalog(_)
                    | MemberEffect::ChangeMembers(_)
                    | MemberEffect::SlowNodes(_)
                    | MemberEffect::Message(_)
                    | MemberEffect::Introduce(..)
                    | MemberEffect::ProbeAddress { .. } => {}
                }
            }
        }
        for (from, to, mut frame) in std::mem::take(&mut self.frames) {
            if [Some(from), Some(to)].contains(&self.stopped) {
                continue;
            }
            let (node, member) = &mut self.nodes[usize::from(to.0)];
            if self.deaf == Some(to) {
                (frame.gossip, frame.delta) = (None, None);
                frame.led_groups.clear();
            }
            if frame.delta.is_some() {
                self.deltas.push((from, to));
            }
            assert_eq!(member.handle_frame(now, from, &mut frame), 0);
            node.worker().handle_frame(now, from, frame);
        }
    }

    /// Reports to the other nodes that a healthy replica of the shard is damaged.
    fn report_damage(&mut self) {
        let lost = self.nodes[0].1.map().replicas(DAMAGED)[1].id;
        let held = HeldReplica { replica: lost, quarantined: true };
        let report = GroupReport { group: GroupId::of_shard(DAMAGED), held, leading: None };
        for to in [0, 1, 2].map(NodeNumber) {
            let reports = vec![(&report).into()];
            self.frames.push((lost.node(), to, Frame { reports, ..Frame::default() }));
        }
    }

    fn behind(&self) -> &Member {
        &self.nodes[usize::from(BEHIND.0)].1
    }

    /// The node that leads a shard.
    fn leader(&self, shard: ShardId) -> Option<NodeNumber> {
        let leads = |(node, _): &(SimNode, Member)| {
            let mut shards = node.look().shards().into_iter();
            shards.any(|summary| summary.shard == shard && summary.leads)
        };
        let number = self.nodes.iter().position(leads)?;
        u16::try_from(number).ok().map(NodeNumber)
    }

    /// The number of shards that a node leads.
    fn led(&self, node: usize) -> usize {
        self.nodes[node].0.look().shards().iter().filter(|summary| summary.leads).count()
    }

    /// Reads a key of the shard through a node.
    fn read(&mut self, node: NodeNumber, shard: ShardId, id: u64) {
        let get =
            Get { key: key_of(shard), consistency: Consistency::Linearizable, max_staleness: None };
        let now = self.now;
        let (node, _) = &mut self.nodes[usize::from(node.0)];
        let answer = node.worker().get(now, &context(now), &get, id);
        assert_eq!(answer, None);
    }

    /// Writes to each shard. Returns the number of writes that are acknowledged within 200 ms.
    fn write_everywhere(&mut self) -> usize {
        let now = self.now;
        for shard in (0..SHARDS).map(ShardId) {
            let (key, condition) = (key_of(shard), Condition::Always);
            let operation = Operation::Put { key, value: Bytes::new(), ttl: None, condition };
            let write = Write { operation, identity: Identity::None };
            let leader = self.leader(shard).expect("it has a leader");
            let (node, _) = &mut self.nodes[usize::from(leader.0)];
            node.worker().write(now, &context(now), &write, shard.0.into()).unwrap();
        }
        (0..10).for_each(|_| self.pass());
        let answers = self.nodes.iter_mut().flat_map(|(node, _)| node.answers.drain(..));
        answers.filter(|(_, response)| response.is_ok()).count()
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..1000 {
            if holds(self) {
                return;
            }
            self.pass();
        }
        panic!("timed out waiting until {what}");
    }
}

fn key_of(shard: ShardId) -> Key {
    let in_shard = |key: &Key| shard_of_token(key.token(NamespaceId::default()), SHARDS) == shard;
    (0..).map(|number| Key::new(format!("key-{number}")).unwrap()).find(in_shard).unwrap()
}

/// With `reads = "read_index"` there are no leases. The catalog must have a leader nevertheless.
#[test]
fn the_reconciler_works_without_leases() {
    let quiesce_after = Duration::from_millis(500);
    let mut members =
        Members::new(3, Settings { reads: Reads::Index, quiesce_after, ..Settings::default() });
    members.until("all nodes have the records of the catalog's leader", |all| {
        all.nodes.iter().all(|(_, member)| member.map().epoch() > Epoch(1))
    });
    let is_quiesced = |(node, _): &(SimNode, Member)| {
        node.look().group_status(GroupId::CATALOG).is_some_and(|status| status.quiesced)
    };
    members.until("the catalog's group is quiesced", |all| all.nodes.iter().all(is_quiesced));
    members.report_damage();
    members.until("all nodes know about the damage", |all| all.nodes.iter().all(is_quarantined));
    members.until("the node has corrected the report", |all| !all.nodes.iter().any(is_quarantined));
}

/// The node that has no replica of the catalog, and has missed a change of it.
const BEHIND: NodeNumber = NodeNumber(3);

/// A cluster in which one node has missed a change of the shard's placement. From now on, it receives deltas.
fn one_behind() -> Members {
    let mut members = Members::new(4, Settings::default());
    members.deaf = Some(BEHIND);
    members.until("every shard has a leader", |all| {
        let leads = |shard: ShardId| all.leader(shard).is_some();
        (0..SHARDS).map(ShardId).all(leads)
    });
    members.report_damage();
    members.until("the other nodes know about the damage", |all| {
        all.nodes[..3].iter().all(|(_, member)| member.map().epoch() > Epoch(1))
            && all.nodes[..3].iter().all(is_quarantined)
    });
    assert_eq!(members.behind().map().epoch(), Epoch(1));
    members.deaf = None;
    members.deltas.clear();
    members
}

#[test]
fn a_request_to_the_wrong_node_brings_the_current_map() {
    let mut members = one_behind();
    // The node does not know the leaders of shards that it has no replica of, so it tries any replica.
    let map = Arc::clone(members.behind().map());
    let holds = |shard: ShardId| map.replicas(shard).iter().any(|held| held.id.node() == BEHIND);
    let shards: Vec<_> = (0..SHARDS).map(ShardId).filter(|shard| !holds(*shard)).collect();
    for number in 0..30 {
        members.read(BEHIND, shards[number as usize % shards.len()], number);
    }
    for _ in 0..10 {
        members.exchange();
    }
    let (node, member) = &members.nodes[usize::from(BEHIND.0)];
    let stats = node.look().forward_stats();
    assert!(
        stats.not_leader > 0 && stats.stale_maps_corrected > 0,
        "no request went to the wrong node: {stats:?}"
    );
    assert_eq!(node.answers.len(), 30);
    assert!(is_quarantined(&members.nodes[usize::from(BEHIND.0)]), "{}", member.map().epoch());
    let mut senders: Vec<_> = members.deltas.iter().map(|(from, _)| *from).collect();
    let deltas = senders.len();
    senders.dedup();
    assert!(
        deltas == senders.len() && deltas > 0,
        "each delta must be sent once: {:?}",
        members.deltas
    );
}

#[test]
fn a_request_with_a_newer_epoch_makes_the_node_request_the_map() {
    let mut members = one_behind();
    let led = |shard: &ShardId| members.leader(*shard) == Some(BEHIND);
    let shard = (0..SHARDS).map(ShardId).find(led).expect("the node leads no shard");
    members.read(NodeNumber(0), shard, 1);
    for _ in 0..10 {
        members.exchange();
    }
    assert_eq!(members.nodes[0].0.answers.len(), 1);
    assert!(is_quarantined(&members.nodes[usize::from(BEHIND.0)]));
    assert_eq!(members.deltas, [(NodeNumber(0), BEHIND)]);
}

fn all_led(all: &Members) -> bool {
    (0..3).map(|node| all.led(node)).sum::<usize>() == SHARDS as usize
}

/// A cluster in which the first node leads no shard, as after a restart.
fn one_without_leadership() -> Members {
    let mut members = Members::new(3, Settings::default());
    members.until("every shard has a leader", all_led);
    for _ in 0..100 {
        let now = members.now;
        members.nodes[0].0.worker().hand_over(now, |_| true);
        members.pass();
    }
    assert_eq!(members.led(0), 0);
    members
}

#[test]
fn a_node_without_leaderships_receives_its_share() {
    let mut members = one_without_leadership();
    let most = (SHARDS as usize).div_ceil(3);
    members.until("no node leads more than its share", |all| {
        all_led(all) && (0..3).all(|node| all.led(node) <= most)
    });
    assert!(members.led(0) > 0);
    let led = |all: &Members| [0, 1, 2].map(|node| all.led(node));
    let before = led(&members);
    for _ in 0..1000 {
        members.pass();
        assert_eq!(led(&members), before, "leaderships must not move within the bounds");
    }
}

/// A stopping node may still have requests to answer. Until it ends, other nodes must not transfer leaderships to it.
#[test]
fn a_stopping_node_receives_no_leaderships() {
    let mut members = one_without_leadership();
    let now = members.now;
    members.nodes[0].0.worker().handle_stop(now);
    for _ in 0..1000 {
        members.pass();
        assert_eq!(members.led(0), 0);
    }
}

/// Such a node still responds to heartbeats. Other nodes must not try to transfer leaderships to it, because a shard accepts no
/// requests during the attempt.
#[test]
fn a_node_with_a_hanging_disk_receives_no_leaderships() {
    let mut members = one_without_leadership();
    members.nodes[0].0.disk().stall(Lane::Log, true);
    for _ in 0..100 {
        assert_eq!(members.write_everywhere(), SHARDS as usize);
    }
    members.nodes[0].0.disk().stall(Lane::Log, false);
    members.until("it leads again", |all| all.led(0) > 0);
}

/// A cluster in which the catalog's leader also leads a shard. Returns that node and a key of the shard.
fn with_a_busy_catalog_leader() -> (Members, usize, Key) {
    let mut members = Members::new(3, Settings::default());
    let find = |members: &Members| {
        let node = members.nodes.iter().position(|(_, member)| member.leads_catalog())?;
        let led = members.nodes[node].0.look().shards().into_iter().find(|shard| shard.leads)?;
        Some((node, key_of(led.shard)))
    };
    members.until("the catalog's leader leads a shard", |members| find(members).is_some());
    (0..100).for_each(|_| members.pass());
    let (node, key) = find(&members).unwrap();
    (members, node, key)
}

fn put(key: &Key, bytes: usize) -> Write {
    let (key, value, condition) = (key.clone(), vec![0; bytes].into(), Condition::Always);
    Write {
        operation: Operation::Put { key, value, ttl: None, condition },
        identity: Identity::None,
    }
}

/// Empty values reach the limit of requests, and the others that of bytes.
#[test]
fn the_catalog_changes_while_clients_are_refused_as_overloaded() {
    for bytes in [0, 4_000] {
        let (mut members, leader, key) = with_a_busy_catalog_leader();
        members.report_damage();
        let (now, (from, _, mut report)) = (members.now, members.frames.pop().unwrap());
        members.frames.retain(|(.., frame)| frame.reports.is_empty());
        let (node, member) = &mut members.nodes[leader];
        let write = put(&key, bytes);
        let refusal =
            (0..).find_map(|id| node.worker().write(now, &context(now), &write, id).err());
        assert_eq!(refusal.unwrap().code, Code::Overloaded);
        member.handle_frame(now, from, &mut report);
        member.poll(now, node.worker());
        // A refused proposal would be repeated only after some time.
        (0..20).for_each(|_| members.exchange());
        assert!(is_quarantined(&members.nodes[leader]), "values of {bytes} bytes");
    }
}

#[test]
fn a_refusal_for_lack_of_room_names_the_node() {
    let (mut members, leader, key) = with_a_busy_catalog_leader();
    let (now, (node, member)) = (members.now, &mut members.nodes[leader]);
    let id = member.map().members().nth(leader).unwrap().info.name.id.clone();
    let check = |node: &mut SimNode, start: String| {
        let refusal = node.worker().write(now, &context(now), &put(&key, 1), 1).unwrap_err();
        assert_eq!(refusal.code, Code::StorageFull);
        assert!(refusal.detail.starts_with(&start), "{}", refusal.detail);
    };
    node.worker().budgets().set_memory(MemoryShare { growth_max: 0, ..MemoryShare::default() });
    check(node, format!("the memory of node {id} is full"));
    node.worker().budgets().set_growth_max(0);
    check(node, format!("the disk is full on node {id}"));
    node.worker().budgets().handle_headroom(Headroom::Exhausted);
    check(node, format!("the log of node {id} is full"));
}
