//! Whole lives of small clusters: nodes join, drain, fail, return and are removed while the replication factor
//! changes, and steps are carried out in any order in between.

use std::collections::BTreeMap;

use ringfort_placement::{
    DesiredNodes, MemberState, NextStep, Replica, ReplicationFactor, ShardPlacement, drain_problem,
    next_step, removal_report, target_catalog, target_placement,
};
use ringfort_types::random::Random;
use ringfort_types::{GroupId, NodeId, ReplicaId};

use crate::carry_out::check_step;
use crate::support::{World, factor, for_seeds, group, members};

const NODES_MAX: usize = 9;

/// A cluster with its catalog.
struct Journey {
    world: World,
    catalog: ShardPlacement,
}

impl Journey {
    fn new(random: &mut Random) -> Self {
        let nodes = random.pick(&["n0/z0", "n0/z0", "n0/z0 n1/z1", "n0/z0 n1/z1 n2/z2"]);
        let copies = random.pick(&[1, 3, 3, 5]);
        let shards = 1 + u32::try_from(random.index(12)).unwrap();
        let mut world = World::new(members(nodes), copies, shards);
        world.zones = random.pick(&[1, 3]);
        world.next_id = 1000;
        let mut catalog = group("n0", "n0");
        if world.nodes().len() > 2 {
            catalog = group("n0 n1 n2", "n0 n1 n2");
        }
        Self { world, catalog }
    }

    /// Computes the desired nodes, as the catalog's leader does after each change.
    fn retarget(&mut self) {
        self.world.placement.rebalance(&self.world.members, self.world.factor);
        let again = target_placement(&self.world.placement, &self.world.members, self.world.factor);
        assert_eq!(again, self.world.desired(), "the target is a fixed point");
        let desired = target_catalog(&self.catalog, &self.world.members);
        self.catalog = ShardPlacement::new(self.catalog.replicas().to_vec(), desired);
        assert_eq!(target_catalog(&self.catalog, &self.world.members), *self.catalog.desired());
        for shard in self.world.placement.shards() {
            let is_pair = shard.desired().nodes().len() == 2;
            assert!(!is_pair || self.world.factor.get() == 2 || shard.voters().count() > 1);
        }
    }

    fn groups(&self) -> Vec<GroupId> {
        let shards = (1..).take(self.world.placement.shards().len()).map(GroupId);
        std::iter::once(GroupId::CATALOG).chain(shards).collect()
    }

    fn group(&mut self, id: GroupId) -> &mut ShardPlacement {
        match id.shard() {
            Some(shard) => self.world.placement.shard_mut(shard).unwrap(),
            None => &mut self.catalog,
        }
    }

    /// Takes the next step of a group. Returns false if there is none at present.
    fn step(&mut self, id: GroupId) -> bool {
        let members = self.world.members.clone();
        self.world.next_id += 1;
        let next_id = ReplicaId(self.world.next_id);
        let group = self.group(id);
        let NextStep::Take(step) = next_step(group, &members) else { return false };
        let before = group.clone();
        group.apply(&step, next_id).unwrap();
        check_step(&members, &before, group);
        true
    }

    fn set_state(&mut self, node: &NodeId, state: Option<MemberState>) {
        let mut nodes = self.world.nodes();
        match state {
            Some(state) => {
                nodes.iter_mut().filter(|other| other.id == *node).for_each(|n| n.state = state);
            }
            None => nodes.retain(|other| other.id != *node),
        }
        self.world.set_members(nodes);
    }

    fn is_empty(&self, node: &NodeId) -> bool {
        let mut groups = self.world.placement.shards().iter().chain([&self.catalog]);
        groups.all(|group| group.replicas().iter().all(|replica| replica.node != *node))
    }

    fn can_be_removed(&self, node: &NodeId) -> bool {
        let World { placement, members, factor, .. } = &self.world;
        let report = removal_report(placement, &self.catalog, members, *factor, node);
        report.without_quorum.is_empty()
    }

    /// Damages a replica on the node if its group keeps its quorum.
    fn damage(&mut self, random: &mut Random, node: &NodeId) -> &'static str {
        let World { placement, members, factor, .. } = &self.world;
        let lost = removal_report(placement, &self.catalog, members, *factor, node).without_quorum;
        let id = random.pick(&self.groups());
        let group = self.group(id);
        let on_node = |replica: &&Replica| replica.node == *node && !replica.quarantined;
        let replica = group.replicas().iter().find(on_node).map(|replica| replica.id);
        match replica.filter(|_| !lost.contains(&id)) {
            Some(replica) if group.quarantine(replica) => "damage",
            _ => "nothing",
        }
    }

    /// Changes one thing, if the state of the cluster permits it. Returns what it was.
    fn change(&mut self, random: &mut Random) -> &'static str {
        let nodes = self.world.nodes();
        let chosen = random.pick(&nodes);
        let node = &chosen.id;
        match (random.index(8), chosen.state) {
            (0 | 1, _) if nodes.len() < NODES_MAX => {
                self.world.join(random);
                "join"
            }
            (2, _) => {
                self.world.factor = factor(random.pick(&[1, 3, 5]));
                "replication factor"
            }
            (3, MemberState::Active)
                if drain_problem(&self.world.members, self.world.factor, node).is_none() =>
            {
                self.set_state(node, Some(MemberState::Draining));
                "drain"
            }
            (3, MemberState::Draining) => {
                self.set_state(node, Some(MemberState::Active));
                "cancelled drain"
            }
            (4, MemberState::Draining) if self.is_empty(node) => {
                self.set_state(node, None);
                "left"
            }
            (5, MemberState::Active) => {
                self.set_state(node, Some(MemberState::Down));
                "down"
            }
            (3..=5, MemberState::Down) => {
                self.set_state(node, Some(MemberState::Active));
                "up"
            }
            (6, MemberState::Down) if self.can_be_removed(node) => {
                self.set_state(node, None);
                "removal"
            }
            (7, _) => self.damage(random, node),
            _ => "nothing",
        }
    }

    /// Takes steps until all groups are settled. Each may take only as many as its replicas require.
    fn settle(&mut self, random: &mut Random) {
        let mut open = self.groups();
        let limit =
            |group: &ShardPlacement| 1 + group.replicas().len() + 2 * group.desired().nodes().len();
        let mut left = BTreeMap::new();
        for id in &open {
            left.insert(*id, limit(self.group(*id)));
        }
        while !open.is_empty() {
            let chosen = random.index(open.len());
            let id = open[chosen];
            if self.step(id) {
                let left = left.get_mut(&id).unwrap();
                *left = left.checked_sub(1).expect("the number of steps is limited");
            } else {
                open.swap_remove(chosen);
            }
        }
        let members = self.world.members.clone();
        for id in self.groups() {
            let group = self.group(id);
            assert_eq!(next_step(group, &members), NextStep::Settled, "{group:?} {members:?}");
            let held = group.replicas().iter().map(|replica| replica.node.clone());
            assert_eq!(DesiredNodes::new(held), *group.desired());
            assert!(group.replicas().iter().all(Replica::is_voter));
        }
    }
}

#[test]
fn every_journey_is_safe_and_ends_in_the_target() {
    let mut happened = BTreeMap::new();
    for_seeds(150, |mut random| {
        let mut journey = Journey::new(&mut random);
        for _ in 0..20 {
            *happened.entry(journey.change(&mut random)).or_insert(0) += 1;
            journey.retarget();
            let groups = journey.groups();
            for _ in 0..random.index(4 * groups.len()) {
                journey.step(random.pick(&groups));
            }
        }
        for node in journey.world.nodes() {
            if node.state == MemberState::Down {
                journey.set_state(&node.id, Some(MemberState::Active));
            }
        }
        journey.retarget();
        journey.settle(&mut random);
        let settled = (journey.world.desired(), journey.catalog.clone());
        journey.retarget();
        assert_eq!((journey.world.desired(), journey.catalog.clone()), settled);
        journey.world.check_spread();
        for node in journey.world.nodes() {
            assert!(node.state != MemberState::Draining || journey.is_empty(&node.id), "{node:?}");
        }
    });
    println!("{happened:?}");
    assert!(happened.len() == 10, "{happened:?}");
}

/// From one node to five and back, with all groups at random points of their way.
#[test]
fn one_node_becomes_five_and_one_again() {
    for_seeds(60, |mut random| {
        let mut journey = Journey::new(&mut random);
        journey.world = World::new(members("n0"), 5, 8);
        journey.world.next_id = 1000;
        journey.catalog = group("n0", "n0");
        let names: Vec<_> = (1..5)
            .map(|_| {
                let node = journey.world.join(&mut random);
                journey.retarget();
                let groups = journey.groups();
                for _ in 0..random.index(30) {
                    journey.step(random.pick(&groups));
                }
                node
            })
            .collect();
        journey.settle(&mut random);
        assert!(journey.groups().iter().all(|id| journey.group(*id).voters().count() == 5));
        journey.world.factor = ReplicationFactor::new(1).unwrap();
        for node in names {
            assert_eq!(drain_problem(&journey.world.members, journey.world.factor, &node), None);
            journey.set_state(&node, Some(MemberState::Draining));
            journey.retarget();
            let groups = journey.groups();
            for _ in 0..random.index(30) {
                journey.step(random.pick(&groups));
            }
        }
        journey.settle(&mut random);
        assert!(journey.groups().iter().all(|id| journey.group(*id).voters().count() == 1));
    });
}
