//! Simulates the control planes of a cluster: all copies of the catalog become equal, and damaged replicas are replaced, despite lost
//! messages, restarts and changes of leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    Addresses, BalancerSettings, CatalogCopy, CatalogDelta, ClusterSettings, ControlEffect,
    ControlPlane, FormationRecord, Gossip, GroupProgress, GroupReport, HeldReplica, LeaderState,
    MOVES_MAX, MembershipChange, NodeInfo, NodeName, ProposalId, ProposalOutcome, RawRecord,
    ReadsBy, Record, RecordUpdate,
};
use ringfort_placement::{Capacity, ReplicationFactor, ShardPlacement, Zone};
use ringfort_raft::{Change, Configuration, Guards};
use ringfort_types::random::Random;
use ringfort_types::{
    BootId, ClusterId, Epoch, FeatureLevel, GroupId, Incarnation, Monotonic, NodeId, NodeNumber,
    ReplicaId, Term, Version,
};

pub(super) const SHARDS: u32 = 12;
/// The index of the catalog's group.
const CATALOG: usize = 0;

pub(super) fn formation(nodes: u16) -> FormationRecord {
    let founder = |number: u16| NodeInfo {
        name: NodeName {
            id: NodeId::parse(&format!("n{number}")).unwrap(),
            incarnation: Incarnation(u128::from(number) + 1),
        },
        peer: format!("n{number}:7401"),
        client: format!("n{number}:7400"),
        zone: Zone::default(),
        capacity: Capacity::ONE,
    };
    let settings = ClusterSettings {
        shards: SHARDS,
        replication_factor: ReplicationFactor::new(3).unwrap(),
        heartbeat: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
        reads: ReadsBy::Lease,
        feature_level: FeatureLevel::FLOOR,
        balancer: BalancerSettings::default(),
        keyspace_events: 0,
    };
    FormationRecord::new(ClusterId(7), settings, (0..nodes).map(founder).collect()).unwrap()
}

/// The status of a node of the previous release, without warnings or tasks.
pub(crate) fn gossip(epoch: Epoch, boot: BootId, addresses: Option<Addresses>) -> Gossip {
    Gossip {
        epoch,
        boot,
        addresses,
        version: String::new(),
        warnings: Vec::new(),
        level: FeatureLevel::FLOOR,
        withheld: None,
        is_lease_configured: false,
        sync: Duration::ZERO,
        tasks: None,
    }
}

/// A simplified Raft group.
struct Group {
    configuration: Configuration,
    term: Term,
    leader: ReplicaId,
    damaged: BTreeSet<ReplicaId>,
    /// The replicas that nodes hold.
    held: BTreeMap<NodeNumber, ReplicaId>,
    /// The number of voters.
    size: usize,
}

impl Group {
    fn sound(&self) -> Vec<ReplicaId> {
        let voters = self.configuration.voters().iter().copied();
        voters.filter(|voter| !self.damaged.contains(voter)).collect()
    }

    fn has(&self, replica: ReplicaId) -> bool {
        self.held.get(&replica.node()) == Some(&replica)
    }
}

struct Node {
    control: ControlPlane,
    boot: BootId,
    /// The configured addresses of the node.
    addresses: Addresses,
    /// The number of commands that the node's replica of the catalog has applied, or `None` if it has no replica.
    applied: Option<usize>,
}

enum Message {
    Gossip(Epoch, BootId, Addresses),
    Delta(CatalogDelta),
    Report(GroupReport),
    ChangeMembers(MembershipChange),
    Proposed(ProposalId, ProposalOutcome),
    Recorded(NodeNumber, String, Option<BootId>),
}

fn place(host: &str) -> Addresses {
    Addresses { peer: format!("{host}:7401"), client: format!("{host}:7400") }
}

struct World {
    seed: u64,
    random: Random,
    now: Monotonic,
    formation: FormationRecord,
    nodes: Vec<Node>,
    /// The groups, starting with the catalog's.
    groups: Vec<Group>,
    /// The catalog, and the changes of each applied command.
    history: Vec<Vec<RawRecord>>,
    catalog: BTreeMap<Bytes, Version>,
    revision: u64,
    messages: Vec<(usize, usize, Message)>,
    loss: u64,
    delay: u64,
    /// A node that has failed permanently.
    dead: Option<usize>,
    ids: BTreeSet<ReplicaId>,
    replaced: u64,
    moves: u64,
    learners_damaged: u64,
    healed: u64,
    removed: u64,
    conflicts: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let formation = formation(3 + random.below(4) as u16);
        let voters = formation.catalog_voters();
        let node = |number: usize| Node {
            control: ControlPlane::new(NodeNumber(number as u16), formation.clone(), None).unwrap(),
            boot: BootId(number as u128),
            addresses: place(&format!("n{number}")),
            applied: voters.iter().any(|voter| usize::from(voter.node().0) == number).then_some(0),
        };
        let nodes = (0..formation.founders.len()).map(node).collect();
        let placement = formation.placement();
        let group = |voters: Vec<ReplicaId>| {
            let configuration = Configuration::initial(voters);
            let leader = configuration.voters()[0];
            let term = Term(1);
            let held = configuration.voters().iter().map(|id| (id.node(), *id)).collect();
            let size = configuration.voters().len();
            Group { configuration, term, leader, damaged: BTreeSet::new(), held, size }
        };
        let of_shard = |shard: &ShardPlacement| shard.voters().map(|voter| voter.id).collect();
        let of_shards = placement.shards().iter().map(of_shard);
        let groups = std::iter::once(voters.clone()).chain(of_shards).map(group).collect();
        Self {
            seed,
            random,
            now: Monotonic(1),
            formation,
            nodes,
            groups,
            history: Vec::new(),
            catalog: BTreeMap::new(),
            revision: 0,
            messages: Vec::new(),
            loss: 20,
            delay: 20,
            dead: None,
            ids: BTreeSet::new(),
            replaced: 0,
            moves: 0,
            learners_damaged: 0,
            healed: 0,
            removed: 0,
            conflicts: 0,
        }
    }

    fn run(&mut self) {
        self.elect(CATALOG);
        for _ in 0..600 {
            self.step();
            if self.random.percent(30) {
                self.harm();
            }
        }
        (self.loss, self.delay) = (0, 0);
        for _ in 0..1500 {
            self.step();
        }
        self.check_end();
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(20);
        for node in 0..self.nodes.len() {
            if self.dead == Some(node) {
                continue;
            }
            if self.random.percent(50) {
                self.apply_some(node);
            }
            self.make_learners(node);
            self.report(node);
            let now = self.now;
            self.nodes[node].control.handle_tick(now);
            self.drain(node);
        }
        for _ in 0..self.messages.len() {
            let next = self.random.below(self.messages.len() as u64) as usize;
            let (from, to, message) = self.messages.swap_remove(next);
            let own = matches!(message, Message::Proposed(..));
            if self.random.percent(self.delay) {
                self.messages.push((from, to, message));
            } else if own || !self.random.percent(self.loss) {
                self.deliver(from, to, message);
            }
        }
        // A group without a leader makes no progress.
        let is_led = |group: &&Group| self.dead != Some(usize::from(group.leader.node().0));
        let shards = self.groups.iter().skip(1).filter(is_led);
        let learners = shards.flat_map(|group| group.configuration.learners().iter());
        let mut moving = vec![0; self.nodes.len()];
        for learner in learners {
            moving[usize::from(learner.id.node().0)] += 1;
        }
        // If a replica is repaired, its group may still add the requested learner, which is then removed.
        let strays = self.healed as usize;
        assert!(moving.iter().all(|moving| *moving <= MOVES_MAX + strays), "seed {}", self.seed);
    }

    fn harm(&mut self) {
        let group = match self.random.below(4) {
            0 => CATALOG,
            _ => self.random.below(u64::from(SHARDS) + 1) as usize,
        };
        match self.random.below(12) {
            0..3 => self.damage(group),
            3 => self.damage_learner(group),
            10.. => self.heal(group),
            4..8 => self.elect(group),
            _ => {
                let node = self.random.below(self.nodes.len() as u64) as usize;
                self.restart(node);
            }
        }
    }

    /// Damages replicas of a minority of voters.
    fn damage(&mut self, at: usize) {
        let pick = self.random.below(9) as usize;
        let group = &mut self.groups[at];
        let sound = group.sound();
        if 2 * (sound.len() - 1) > group.configuration.voters().len() {
            let lost = sound[pick % sound.len()];
            group.damaged.insert(lost);
            if group.leader == lost {
                self.elect(at);
            }
        }
    }

    /// Damages a replica that is replacing a damaged one.
    fn damage_learner(&mut self, at: usize) {
        let group = &mut self.groups[at];
        let learners = group.configuration.learners().iter().map(|learner| learner.id);
        let made: Vec<_> = learners.filter(|id| group.has(*id)).collect();
        let before = group.damaged.len();
        group.damaged.extend(made);
        self.learners_damaged += (group.damaged.len() - before) as u64;
    }

    /// A damaged replica becomes readable again after a restart.
    fn heal(&mut self, at: usize) {
        let group = &mut self.groups[at];
        let healed = group.damaged.iter().copied().find(|id| group.has(*id));
        if let Some(id) = healed {
            group.damaged.remove(&id);
            self.healed += 1;
        }
    }

    /// Creates and removes replicas according to the map, like a node's worker.
    fn make_learners(&mut self, node: usize) {
        let node = NodeNumber(node as u16);
        let map = Arc::clone(self.nodes[usize::from(node.0)].control.map());
        for (at, placement) in map.groups() {
            let group = &mut self.groups[at.0 as usize];
            let learner = placement.learners().find(|learner| learner.id.node() == node);
            let held = group.held.get(&node).copied().unwrap_or_default();
            let Some(learner) = learner.filter(|learner| learner.id > held) else { continue };
            let is_removed = placement.replicas().iter().all(|replica| replica.id != held);
            if !is_removed && !group.damaged.contains(&held) {
                continue;
            }
            if is_removed {
                let is_member = group.configuration.members().contains(&held);
                assert!(!is_member, "seed {}: {held} was removed too early", self.seed);
                self.removed += u64::from(held > ReplicaId(0));
            }
            if self.random.percent(30) {
                group.held.insert(node, learner.id);
                if at == GroupId::CATALOG {
                    self.nodes[usize::from(node.0)].applied = Some(0);
                }
            }
        }
    }

    fn elect(&mut self, at: usize) {
        let pick = self.random.below(9) as usize;
        let before = self.catalog_leader();
        let group = &mut self.groups[at];
        let sound = group.sound();
        group.leader = sound[pick % sound.len()];
        group.term.0 += 1;
        if at == CATALOG {
            let (now, leader) = (self.now, self.catalog_leader());
            self.nodes[before].control.handle_catalog_role(now, false);
            while self.apply_some(leader) {}
            self.nodes[leader].control.handle_catalog_role(now, true);
            self.drain(leader);
        }
    }

    fn catalog_leader(&self) -> usize {
        usize::from(self.groups[CATALOG].leader.node().0)
    }

    /// Restarts a node, with or without its catalog cache.
    fn restart(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        let bytes = this.control.catalog().encode();
        let cached = self.random.percent(50).then(|| CatalogCopy::decode(&bytes).unwrap());
        let number = NodeNumber(node as u16);
        this.control = ControlPlane::new(number, self.formation.clone(), cached).unwrap();
        this.boot.0 += 1 << 64;
        if self.random.percent(30) {
            this.addresses = place(&format!("place-{}", self.random.below(100)));
            self.moves += 1;
        }
        this.control.handle_own_addresses(self.now, this.boot, this.addresses.clone());
        if let Some(applied) = this.applied.as_mut() {
            *applied = 0;
        }
        if self.catalog_leader() == node {
            self.elect(CATALOG);
        }
    }

    fn apply_some(&mut self, node: usize) -> bool {
        let catalog = &self.groups[CATALOG];
        let held = catalog.held.get(&NodeNumber(node as u16));
        if held.is_none_or(|held| catalog.damaged.contains(held)) {
            return false;
        }
        let this = &mut self.nodes[node];
        let Some(applied) = this.applied.as_mut().filter(|applied| **applied < self.history.len())
        else {
            return false;
        };
        let records = self.history[*applied].iter().cloned();
        let records = records.map(|raw| Record::try_from(raw).unwrap()).collect();
        *applied += 1;
        this.control.handle_catalog_records(self.now, records).unwrap();
        true
    }

    fn report(&mut self, node: usize) {
        for (at, group) in (0..).map(GroupId).zip(&self.groups) {
            let report = group.held.get(&NodeNumber(node as u16)).map(|replica| {
                let held =
                    HeldReplica { replica: *replica, quarantined: group.damaged.contains(replica) };
                let leading = (group.leader == *replica).then(|| LeaderState {
                    term: group.term,
                    configuration: group.configuration.clone(),
                    progress: GroupProgress::default(),
                });
                GroupReport { group: at, held, leading }
            });
            self.nodes[node].control.handle_local(self.now, at, report);
        }
    }

    fn drain(&mut self, from: usize) {
        while let Some(effect) = self.nodes[from].control.poll_effect() {
            let (to, message) = match effect {
                ControlEffect::Gossip { to, epoch } => {
                    let node = &self.nodes[from];
                    (to, Message::Gossip(epoch, node.boot, node.addresses.clone()))
                }
                ControlEffect::Delta { to, delta } => {
                    let sent = ringfort_proto::peer::CatalogDelta::from(&delta);
                    (to, Message::Delta(sent.try_into().unwrap()))
                }
                ControlEffect::Report { to, report } => {
                    let sent = ringfort_proto::cluster::GroupReport::from(&report);
                    (to, Message::Report(sent.try_into().unwrap()))
                }
                ControlEffect::ChangeMembers { to, change } => {
                    let sent = ringfort_proto::cluster::MembershipChange::from(&change);
                    (to, Message::ChangeMembers(sent.try_into().unwrap()))
                }
                ControlEffect::Propose { id, updates } => {
                    let how = self.propose(from, &updates);
                    (NodeNumber(from as u16), Message::Proposed(id, how))
                }
                ControlEffect::ProbeAddress { node, address } => {
                    let asked = &self.nodes[usize::from(node.0)];
                    let answers = (asked.addresses.peer == address).then_some(asked.boot);
                    (NodeNumber(from as u16), Message::Recorded(node, address, answers))
                }
                ControlEffect::CatalogError(finding) | ControlEffect::Stop(finding) => {
                    panic!("seed {}: {finding}", self.seed)
                }
                ControlEffect::Map(map) => {
                    assert!(map.epoch() <= self.nodes[from].control.map().epoch());
                    continue;
                }
                // No command is submitted here.
                ControlEffect::SaveCatalog
                | ControlEffect::Command { .. }
                | ControlEffect::AnswerCommand { .. }
                | ControlEffect::Message(_)
                | ControlEffect::CommandEnded { .. } => continue,
            };
            self.messages.push((from, usize::from(to.0), message));
        }
    }

    fn propose(&mut self, from: usize, updates: &[RecordUpdate]) -> ProposalOutcome {
        if from != self.catalog_leader() || self.random.percent(10) {
            return ProposalOutcome::Unknown;
        }
        let stands = |update: &RecordUpdate| {
            let key = Bytes::from(update.key.to_string());
            self.catalog.get(&key).copied().unwrap_or_default() == update.version
        };
        if !updates.iter().all(stands) {
            self.conflicts += 1;
            return ProposalOutcome::Conflict;
        }
        let mut changed = Vec::new();
        for update in updates {
            self.revision += 1;
            let (key, version) = (Bytes::from(update.key.to_string()), Version(self.revision));
            self.catalog.insert(key.clone(), version);
            changed.push(RawRecord { key, version, value: update.value.encode() });
        }
        self.history.push(changed);
        if self.random.percent(10) { ProposalOutcome::Unknown } else { ProposalOutcome::Applied }
    }

    fn deliver(&mut self, from: usize, to: usize, message: Message) {
        let (now, sender) = (self.now, NodeNumber(from as u16));
        let control = &mut self.nodes[to].control;
        match message {
            Message::Gossip(epoch, boot, addresses) => {
                control.handle_gossip(now, sender, gossip(epoch, boot, Some(addresses)));
            }
            Message::Delta(delta) => control.handle_delta(now, sender, delta),
            Message::Report(report) => control.handle_report(now, sender, report),
            Message::Proposed(id, how) => control.handle_proposed(now, id, how),
            Message::Recorded(node, address, answers) => {
                control.handle_probed(now, node, &address, answers);
            }
            Message::ChangeMembers(change) => self.change_members(to, &change),
        }
        self.drain(to);
    }

    fn change_members(&mut self, to: usize, change: &MembershipChange) {
        let group = &mut self.groups[change.group.0 as usize];
        let leads = usize::from(group.leader.node().0) == to && self.dead != Some(to);
        if !leads || group.configuration != change.configuration {
            return;
        }
        if matches!(change.changes[..], [Change::Promote(_), ..]) && self.random.percent(70) {
            return; // It has not caught up.
        }
        let Ok(joint) = group.configuration.begin(&change.changes, Guards::default()) else {
            return;
        };
        match change.changes[0] {
            Change::AddLearner(learner) => {
                assert!(
                    self.ids.insert(learner.id),
                    "seed {}: a replica id was assigned twice",
                    self.seed
                );
            }
            // A learner that is damaged or was never created does not catch up.
            Change::Promote(id) if group.damaged.contains(&id) || !group.has(id) => return,
            Change::Promote(_) => self.replaced += 1,
            Change::Remove(_) => {}
        }
        group.configuration = joint.leave();
        assert!(
            group.configuration.voters().len() <= group.size,
            "seed {}: it has too many voters",
            self.seed
        );
        let members = group.configuration.members();
        group.damaged.retain(|id| members.contains(id));
        if !members.contains(&group.leader) {
            self.elect(change.group.0 as usize);
        }
    }

    fn check_end(&self) {
        let seed = self.seed;
        let newest = self.nodes[self.catalog_leader()].control.catalog();
        for node in &self.nodes {
            assert_eq!(node.control.catalog(), newest, "seed {seed}: copies differ");
            for (number, other) in (0..).map(NodeNumber).zip(&self.nodes) {
                let known = &node.control.map().member(number).unwrap().info;
                assert_eq!(
                    known.addresses(),
                    other.addresses,
                    "seed {seed}: the addresses of node {number}"
                );
            }
        }
        let map = newest.map().unwrap();
        assert_eq!(
            map.members().collect::<Vec<_>>(),
            self.nodes[0].control.map().members().collect::<Vec<_>>()
        );
        for (at, group) in (0..).map(GroupId).zip(&self.groups) {
            assert!(group.damaged.is_empty(), "seed {seed}: group {at} is still damaged");
            let record = newest.group(at).unwrap().1;
            let ids: BTreeSet<_> = record.replicas.iter().map(|replica| replica.id).collect();
            let members: BTreeSet<_> = group.configuration.members().into_iter().collect();
            assert_eq!(
                ids, members,
                "seed {seed}: the record of group {at} differs from its configuration"
            );
            assert_eq!((record.pending, record.age()), (None, group.configuration.age()));
            assert!(record.replicas.iter().all(|replica| !replica.quarantined));
            assert!(members.iter().all(|id| group.has(*id)), "seed {seed}: group {at}");
        }
    }
}

/// `RINGFORT_SEEDS` sets the number of seeds, and `RINGFORT_SEED` repeats a single one.
#[test]
fn damaged_replicas_are_replaced_and_catalog_copies_become_equal() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("RINGFORT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGFORT_SEEDS").unwrap_or(10),
    };
    let (mut replaced, mut conflicts, mut moves, mut learners) = (0, 0, 0, 0);
    let (mut healed, mut removed) = (0, 0);
    for seed in seeds.clone() {
        let mut world = World::new(seed);
        world.run();
        replaced += world.replaced;
        conflicts += world.conflicts;
        moves += world.moves;
        learners += world.learners_damaged;
        healed += world.healed;
        removed += world.removed;
    }
    let count = seeds.end - seeds.start;
    println!(
        "{count} seeds: {replaced} replaced, {learners} damaged on the way, {healed} well again, {removed} removed, \
         {conflicts} conflicts, {moves} moves of a node"
    );
    assert!(count < 10 || (replaced > 0 && conflicts > 0 && moves > 0 && learners > 0));
    assert!(count < 10 || (healed > 0 && removed > 0));
}

/// Replacements on a failed node never finish. They must not use up the limit of concurrent replacements, or damaged replicas of other
/// nodes would not be replaced.
#[test]
fn replacements_on_a_failed_node_do_not_block_other_nodes() {
    let mut world = (0..).map(World::new).find(|world| world.nodes.len() == 6).unwrap();
    (world.loss, world.delay) = (0, 0);
    world.elect(CATALOG);
    for _ in 0..50 {
        world.step();
    }
    let dead = world.nodes.iter().position(|node| node.applied.is_none()).unwrap();
    let on_it = |group: &Group| group.held.get(&NodeNumber(dead as u16)).copied();
    let (its, others): (Vec<_>, Vec<_>) =
        (1..world.groups.len()).partition(|at| on_it(&world.groups[*at]).is_some());
    assert!(its.len() >= MOVES_MAX, "{its:?}");
    for at in its {
        let lost = on_it(&world.groups[at]).unwrap();
        world.groups[at].damaged.insert(lost);
        world.elect(at);
    }
    // It reports its damaged replicas, and fails before any of them is replaced.
    world.dead = Some(dead);
    for _ in 0..100 {
        world.report(dead);
        let now = world.now;
        world.nodes[dead].control.handle_tick(now);
        world.drain(dead);
        world.step();
    }
    let waiting = world.groups.iter().filter(|group| !group.configuration.learners().is_empty());
    assert_eq!(waiting.count(), MOVES_MAX);
    let at = others[0];
    world.damage(at);
    for _ in 0..1000 {
        world.step();
    }
    assert!(world.groups[at].damaged.is_empty(), "its replica was not replaced");
}

/// A shard with one replica on a stopped node and a damaged one on another has no majority, so it cannot replace the damaged replica. Such
/// shards must not use up the limit of concurrent replacements of the node.
#[test]
fn shards_without_a_majority_do_not_block_other_shards() {
    let mut world = (0..).map(World::new).find(|world| world.nodes.len() == 4).unwrap();
    (world.loss, world.delay) = (0, 0);
    world.elect(CATALOG);
    for _ in 0..50 {
        world.step();
    }
    let dead = world.nodes.iter().position(|node| node.applied.is_none()).unwrap();
    let is_on = |group: &Group, node: usize| group.held.contains_key(&NodeNumber(node as u16));
    let shards = (1..world.groups.len()).filter(|at| is_on(&world.groups[*at], 0));
    let (stuck, others): (Vec<_>, Vec<_>) = shards.partition(|at| is_on(&world.groups[*at], dead));
    assert!(stuck.len() > MOVES_MAX && !others.is_empty(), "{stuck:?} {others:?}");
    let lose = |world: &mut World, at: usize| {
        let lost = world.groups[at].held[&NodeNumber(0)];
        world.groups[at].damaged.insert(lost);
        world.elect(at);
    };
    let moving = |world: &World| {
        let has_learner = |at: &&usize| !world.groups[**at].configuration.learners().is_empty();
        stuck.iter().filter(has_learner).count()
    };
    for at in &stuck {
        lose(&mut world, *at);
        // It fails while it leads all of them, and no other replica can be elected.
        while usize::from(world.groups[*at].leader.node().0) != dead {
            world.elect(*at);
        }
    }
    while moving(&world) < MOVES_MAX {
        world.step();
    }
    world.dead = Some(dead);
    for at in &others {
        lose(&mut world, *at);
    }
    for _ in 0..2000 {
        world.step();
    }
    let is_whole = |at: &usize| world.groups[*at].damaged.is_empty();
    assert!(others.iter().all(is_whole), "a shard with a majority was not repaired");
    // The others keep waiting, so that not all replacements start at once when the node returns.
    let catalog = world.nodes[world.catalog_leader()].control.catalog();
    let has_begun = |at: &&usize| {
        let record = catalog.group(GroupId(**at as u32)).unwrap().1;
        record.pending.is_some() || record.replicas.len() > world.groups[**at].size
    };
    assert_eq!(stuck.iter().filter(has_begun).count(), MOVES_MAX);
}

/// A copy of a node's data directory contacts the seeds too. Other nodes must keep using the address of the original node.
#[test]
fn the_address_of_a_contact_is_used_only_without_gossip() {
    let formation = formation(3);
    let name = formation.founders[1].name.clone();
    let mut control = ControlPlane::new(NodeNumber(0), formation, None).unwrap();
    let at =
        |control: &ControlPlane| control.map().member(NodeNumber(1)).unwrap().info.peer.clone();
    let gossip = gossip(Epoch(0), BootId(1), Some(place("n1")));
    let seconds = |seconds| Monotonic(1) + Duration::from_secs(seconds);
    control.handle_gossip(seconds(0), NodeNumber(1), gossip);
    control.handle_discovered(seconds(1), &name, BootId(2), place("copy"));
    assert_eq!(at(&control), place("n1").peer);
    control.handle_discovered(seconds(10), &name, BootId(2), place("elsewhere"));
    assert_eq!(at(&control), place("elsewhere").peer);
}
