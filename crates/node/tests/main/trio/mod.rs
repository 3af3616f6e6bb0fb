//! Several nodes, each with its log and worker on a simulated disk, and the frames between them.

mod backlog;
mod batch_order;
mod batching;
mod disk_space;
mod downtime;
mod install;
mod leadership_transfer;
mod lifecycle;
mod listings;
mod lost_files;
mod memory;
mod overwrites;
mod pace;
mod padding;
mod placement;
mod quarantine;
mod quotas;
mod random;
mod slow_disk;
mod slow_links;
mod spills;
mod staging;
mod stale_reads;
mod term_checks;
mod traces;
mod without_leases;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{CreatedGroups, InitialGroup, InitialGroups};
use ringfort_node::ShardSummary;
use ringfort_node::WorkerLimits;
use ringfort_node::host::Settings;
use ringfort_proto::peer::{Frame, consensus::Body};
use ringfort_raft::{Configuration, Reads};
use ringfort_request::{Condition, Identity, Operation, RequestResult, Write};
use ringfort_sim_disk::{PowerLoss, SimDisk};
use ringfort_sim_node::{SimNode, SimNodeOptions};
use ringfort_types::{
    FeatureLevel, GroupId, Index, Key, Levels, Monotonic, NodeNumber, ReplicaId, ShardId,
};

use crate::feature_levels::NEW;
use crate::support::{Requests, context, options, shard_of};

/// The shards with three replicas, of the four shards that keys are divided into.
const SHARDS: [ShardId; 2] = [ShardId(0), ShardId(1)];

/// Changes a frame in transit. Returns whether it is delivered.
type Tamper = Box<dyn FnMut(NodeNumber, NodeNumber, &mut Frame) -> bool>;

struct Trio {
    raft: Settings,
    nodes: Vec<Option<SimNode>>,
    disks: Vec<Option<SimDisk>>,
    network: VecDeque<(NodeNumber, NodeNumber, Frame)>,
    now: Monotonic,
    /// Nodes that are cut off from the others.
    cut_off: BTreeSet<u16>,
    tamper: Option<Tamper>,
    /// A node whose state was changed on purpose, and is not compared.
    forged: Option<u16>,
    /// The state hash of each group at each index, from the first node that had it.
    states: BTreeMap<(GroupId, u64), u128>,
    /// The last applied entry of each replica whose state was compared.
    seen: BTreeMap<(u16, GroupId), Option<Index>>,
    writes: u64,
    /// Writes without an answer.
    asked: BTreeMap<u64, Key>,
    /// Keys whose writes were acknowledged.
    answered: Vec<Key>,
    answers: BTreeMap<u64, RequestResult>,
}

fn replica(counter: u64, node: u16) -> ReplicaId {
    ReplicaId::new(counter, NodeNumber(node))
}

fn initial_groups(node: u16, nodes: u16) -> InitialGroups {
    let voters: Vec<_> = (0..nodes).map(|node| replica(1, node)).collect();
    let configuration = Configuration::initial(voters);
    let group = |shard| {
        let replica = replica(1, node);
        let initial = InitialGroup { replica, configuration: configuration.clone() };
        (GroupId::of_shard(shard), initial)
    };
    SHARDS.into_iter().map(group).collect()
}

/// Short logs in memory, so that a follower that lags gets a snapshot, in several chunks.
fn settings() -> Settings {
    Settings { trailing_bytes: 0, snapshot_chunk_bytes: 4096, ..Settings::default() }
}

fn node_options(node: u16, created_groups: CreatedGroups) -> SimNodeOptions {
    SimNodeOptions {
        node: NodeNumber(node),
        initial_groups: Arc::new(initial_groups(node, 3)),
        raft: settings(),
        levels: Levels { active: FeatureLevel::FLOOR, known: NEW },
        ..options(created_groups)
    }
}

impl Trio {
    fn new(seed: u64) -> Self {
        Self::reading(seed, Reads::Lease)
    }

    /// With leases or with read index for reads.
    fn reading(seed: u64, reads: Reads) -> Self {
        Self::of(seed, Settings { reads, ..settings() })
    }

    /// With groups that quiesce after this time without requests.
    fn quiescing(seed: u64, quiesce_after: Duration) -> Self {
        Self::of(seed, Settings { quiesce_after, ..settings() })
    }

    fn of(seed: u64, raft: Settings) -> Self {
        Self::limited(seed, raft, WorkerLimits::default())
    }

    /// With other limits until a node starts again.
    fn limited(seed: u64, raft: Settings, limits: WorkerLimits) -> Self {
        Self::at_level(seed, raft, limits, FeatureLevel::FLOOR)
    }

    /// With another active level until a node starts again.
    fn at_level(seed: u64, raft: Settings, limits: WorkerLimits, level: FeatureLevel) -> Self {
        let mut trio = Self {
            raft,
            nodes: Vec::new(),
            disks: Vec::new(),
            network: VecDeque::new(),
            now: Monotonic(1_000_000_000),
            cut_off: BTreeSet::new(),
            tamper: None,
            forged: None,
            states: BTreeMap::new(),
            seen: BTreeMap::new(),
            writes: 0,
            asked: BTreeMap::new(),
            answered: Vec::new(),
            answers: BTreeMap::new(),
        };
        for node in 0..3 {
            let disk = SimDisk::new(seed * 16 + u64::from(node));
            let mut options = node_options(node, CreatedGroups::None);
            (options.raft, options.limits, options.levels.active) = (raft, limits, level);
            let mut started = SimNode::start(disk, options, trio.now).unwrap();
            started.settle().unwrap();
            assert!(started.has_groups());
            trio.nodes.push(Some(started));
            trio.disks.push(None);
        }
        trio
    }

    fn node(&mut self, node: u16) -> &mut SimNode {
        self.nodes[usize::from(node)].as_mut().unwrap()
    }

    fn look(&self, node: u16) -> &SimNode {
        self.nodes[usize::from(node)].as_ref().unwrap()
    }

    fn running(&self) -> Vec<u16> {
        (0..3).filter(|node| self.nodes[usize::from(*node)].is_some()).collect()
    }

    fn summary(&self, node: u16, shard: ShardId) -> Option<ShardSummary> {
        self.look(node).look().shards().into_iter().find(|summary| summary.shard == shard)
    }

    /// Kills a node's process. Its disk stays.
    fn kill(&mut self, node: u16) -> &mut SimDisk {
        let mut disk = self.nodes[usize::from(node)].take().unwrap().into_disk();
        disk.process_crash();
        self.disks[usize::from(node)].insert(disk)
    }

    /// A power loss of one node.
    fn lose_power(&mut self, node: u16, pattern: PowerLoss) -> &mut SimDisk {
        let mut disk = self.nodes[usize::from(node)].take().unwrap().into_disk();
        disk.power_loss(pattern);
        self.disks[usize::from(node)].insert(disk)
    }

    fn start(&mut self, node: u16) {
        let disk = self.disks[usize::from(node)].take().unwrap();
        let mut options = node_options(node, CreatedGroups::All);
        options.raft = self.raft;
        self.seen.retain(|(seen, _), _| *seen != node);
        let mut started = SimNode::start(disk, options, self.now).unwrap();
        started.pass(Duration::ZERO).unwrap();
        self.nodes[usize::from(node)] = Some(started);
    }

    /// Collects a node's frames and answers, and compares its states.
    fn collect(&mut self, node: u16) {
        let from = NodeNumber(node);
        let started = self.nodes[usize::from(node)].as_mut().unwrap();
        while let Some((to, _, frame)) = started.poll_frame() {
            self.network.push_back((from, to, frame));
        }
        for (id, response) in std::mem::take(&mut started.answers) {
            if let Some(key) = self.asked.remove(&id)
                && response.is_ok()
            {
                self.answered.push(key);
            }
            self.answers.insert(id, response);
        }
        for shard in SHARDS {
            let group = GroupId::of_shard(shard);
            let summary = started.look().shards().into_iter().find(|known| known.shard == shard);
            let applied = summary.and_then(|summary| Some(summary.status?.raft.applied));
            let is_known = self.seen.insert((node, group), applied) == Some(applied);
            if is_known || self.forged == Some(node) {
                continue;
            }
            if let Some((applied, hash)) = started.look().applied_state(group) {
                let known = *self.states.entry((group, applied.index.0)).or_insert(hash);
                assert_eq!(known, hash, "node {node} has another state of {group} at {applied:?}");
            }
        }
    }

    /// Delivers the oldest frame. Returns whether there was one.
    fn deliver(&mut self) -> bool {
        let Some((from, to, mut frame)) = self.network.pop_front() else { return false };
        let lost = self.cut_off.contains(&from.0) || self.cut_off.contains(&to.0);
        let tampered = self.tamper.as_mut().is_none_or(|tamper| tamper(from, to, &mut frame));
        let now = self.now;
        if let Some(Some(node)) = self.nodes.get_mut(usize::from(to.0))
            && !lost
            && tampered
        {
            node.worker().handle_frame(now, from, frame);
        }
        true
    }

    /// Runs disks and frames until nothing is left to do, without advancing the time.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            let mut busy = false;
            for node in self.running() {
                while self.node(node).step().unwrap() {
                    busy = true;
                }
                self.collect(node);
            }
            for _ in 0..self.network.len() {
                busy |= self.deliver();
            }
            if !busy {
                return;
            }
        }
        panic!("the nodes never come to rest");
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        for node in self.running() {
            let now = self.now;
            let started = self.node(node);
            started.now = now;
            started.pass(Duration::ZERO).unwrap();
        }
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..1000 {
            self.settle();
            if holds(self) {
                return;
            }
            self.pass(Duration::from_millis(20));
        }
        panic!("it never happens that {what}:\n{}", self.describe());
    }

    /// The state of all shards on all nodes, for failure messages.
    fn describe(&self) -> String {
        let mut text = String::new();
        for node in self.running() {
            for summary in self.look(node).look().shards() {
                let ShardSummary { shard, replica, leads, closed, status, .. } = summary;
                let raft = status.map(|status| {
                    let raft = status.raft;
                    let (term, commit, last) = (raft.term, raft.commit, raft.last);
                    let (applied, durable) = (raft.applied, raft.durable);
                    let sending: Vec<_> =
                        raft.peers.iter().map(|peer| (peer.id, peer.state.clone())).collect();
                    format!(
                        "term {term} commit {commit} last {last} applied {applied} durable {durable} lost {} {} {sending:?}",
                        raft.lost, raft.configuration
                    )
                });
                text += &format!(
                    "node {node} shard {shard} replica {replica} leads {leads} {closed:?} {raft:?}\n"
                );
            }
        }
        text
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.settle();
            self.pass(Duration::from_millis(20));
        }
        self.settle();
    }

    fn leader(&self, shard: ShardId) -> Option<u16> {
        let leads = |node: &u16| {
            let summary = self.summary(*node, shard);
            let leads = summary.filter(|summary| summary.leads);
            leads.and_then(|summary| summary.status).map(|status| status.raft.term)
        };
        let heard = self.running().into_iter().filter(|node| !self.cut_off.contains(node));
        heard.filter_map(|node| leads(&node).map(|term| (term, node))).max().map(|(_, node)| node)
    }

    /// A node that believes that it leads, even if it is cut off.
    fn claimed_leader(&self, shard: ShardId) -> Option<u16> {
        let leads = |node: &u16| self.summary(*node, shard).is_some_and(|summary| summary.leads);
        self.running().into_iter().find(leads)
    }

    fn elect(&mut self, shard: ShardId) -> u16 {
        self.until("the shard has a leader", |trio| {
            let status = trio.leader(shard).and_then(|node| trio.summary(node, shard)?.status);
            status.is_some_and(|status| status.raft.applied == status.raft.last)
        });
        self.leader(shard).unwrap()
    }

    /// Writes this many bytes to a shard, and waits for the acknowledgement.
    fn write(&mut self, shard: ShardId, bytes: usize) {
        let leader = self.elect(shard);
        let name = |number: u64| Key::new(format!("key-{number}")).unwrap();
        let key = (self.writes * 100..).map(name).find(|key| shard_of(key) == shard).unwrap();
        self.writes += 1;
        let id = self.writes;
        let value = Bytes::from(vec![id as u8; bytes]);
        let operation =
            Operation::Put { key: key.clone(), value, ttl: None, condition: Condition::Always };
        let now = self.now;
        let write = Write { operation, identity: Identity::None };
        self.asked.insert(id, key.clone());
        self.node(leader).worker().write(now, &context(now), &write, id).unwrap();
        self.settle();
        assert_eq!(self.answered.last(), Some(&key));
    }

    /// Cuts off an up-to-date follower, and writes more to the first shard than the log keeps for it, so that it needs a snapshot.
    fn leave_behind(&mut self, node: u16) {
        self.cut_off = [node].into();
        self.run(Duration::from_secs(3));
        self.cut_off.clear();
        for shard in SHARDS {
            assert_ne!(self.elect(shard), node, "it was cut off for longer than a leader may be");
            self.check_equal(shard, &[0, 1, 2]);
            // In any case there is now something to flush.
            self.check_equal(shard, &[0, 1, 2]);
        }
        self.cut_off = [node].into();
        for _ in 0..10 {
            self.write(SHARDS[0], 2000);
        }
    }

    /// The commit index of the first shard's leader.
    fn leader_commit(&self) -> ringfort_types::Index {
        let leader = self.leader(SHARDS[0]).unwrap();
        self.summary(leader, SHARDS[0]).unwrap().status.unwrap().raft.commit
    }

    /// The open replicas of a shard must have the same state.
    fn check_equal(&mut self, shard: ShardId, nodes: &[u16]) {
        let group = GroupId::of_shard(shard);
        let nodes = nodes.to_vec();
        self.write(shard, 10);
        self.until("all have applied the same", |trio| {
            let state = |node: &u16| trio.look(*node).look().applied_state(group);
            let states: Vec<_> = nodes.iter().map(state).collect();
            states[0].is_some() && states.windows(2).all(|pair| pair[0] == pair[1])
        });
    }
}

/// Whether a frame has a vote or an acknowledgement of a group, which only a healthy replica may send.
fn promises(frame: &Frame, group: GroupId) -> bool {
    frame.consensus.iter().filter(|message| message.group == group.0).any(|message| match &message
        .body
    {
        Some(Body::PreVoteAnswer(answer)) => answer.granted,
        Some(Body::VoteAnswer(answer)) => answer.granted,
        Some(Body::AppendAck(_) | Body::HeartbeatAck(_) | Body::PreVote(_) | Body::Vote(_)) => true,
        _ => false,
    })
}
