//! Random clusters, and checks that hold for all of them.

use std::collections::BTreeMap;

use ringfort_placement::{
    Capacity, DesiredNodes, Member, MemberState, Members, Placement, Replica, ReplicationFactor,
    Role, ShardPlacement, Share, Zone, fair_shares,
};
use ringfort_types::random::Random;
use ringfort_types::{NodeId, ReplicaId};

/// Prints how to run a seed again if the test fails.
struct Seed(u64);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with RINGFORT_SEED={}", self.0);
        }
    }
}

/// Runs a test with `RINGFORT_SEED`, or `RINGFORT_SEEDS` seeds, `seeds` by default.
pub(crate) fn for_seeds(seeds: u64, mut test: impl FnMut(Random)) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let range = match number("RINGFORT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGFORT_SEEDS").unwrap_or(seeds),
    };
    for seed in range {
        let _says = Seed(seed);
        test(Random::new(seed));
    }
}

pub(crate) fn id(name: impl std::fmt::Display) -> NodeId {
    NodeId::parse(&name.to_string()).unwrap()
}

pub(crate) fn factor(copies: usize) -> ReplicationFactor {
    ReplicationFactor::new(u8::try_from(copies).unwrap()).unwrap()
}

/// A member from a text: `a`, `a/zone`, with `*300` for a capacity, `!` for down and `-` for draining at the end.
pub(crate) fn member(text: &str) -> Member {
    let (text, state) = match text.strip_suffix(['!', '-']) {
        Some(rest) if text.ends_with('!') => (rest, MemberState::Down),
        Some(rest) => (rest, MemberState::Draining),
        None => (text, MemberState::Active),
    };
    let (text, hundredths) = text.split_once('*').unwrap_or((text, "100"));
    let (name, zone) = text.split_once('/').unwrap_or((text, ""));
    let capacity = Capacity::from_hundredths(hundredths.parse().unwrap()).unwrap();
    Member { id: id(name), zone: Zone(zone.into()), capacity, state }
}

pub(crate) fn members(text: &str) -> Members {
    Members::new(text.split_whitespace().map(member)).unwrap()
}

/// A group from the nodes with a voter, and the desired nodes.
pub(crate) fn group(voters: &str, desired: &str) -> ShardPlacement {
    let voter = |(number, node)| Replica {
        id: ReplicaId(number),
        node: id(node),
        role: Role::Voter,
        quarantined: false,
    };
    let desired = DesiredNodes::new(desired.split_whitespace().map(id));
    ShardPlacement::new((1..).zip(voters.split_whitespace()).map(voter).collect(), desired)
}

/// A cluster that grows and shrinks.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) members: Members,
    pub(crate) factor: ReplicationFactor,
    pub(crate) placement: Placement,
    pub(crate) next_id: u64,
    pub(crate) named: usize,
    pub(crate) zones: usize,
    weighted: bool,
}

impl World {
    pub(crate) fn new(members: Members, copies: usize, shards: u32) -> Self {
        let factor = factor(copies);
        let mut next_id = 0;
        let next = |_: &NodeId| {
            next_id += 1;
            ReplicaId(next_id)
        };
        let placement = Placement::initial(shards, &members, factor, next).unwrap();
        let named = members.as_slice().len();
        Self { members, factor, placement, next_id, named, zones: 1, weighted: false }
    }

    /// 1 to 50 nodes in 1 to 6 zones, with equal capacities or not, 1 to `shards_max` shards.
    pub(crate) fn random(random: &mut Random, shards_max: usize) -> Self {
        let nodes = 1 + random.pick(&[4, 12, 50]).min(1 + random.index(50));
        let zones = random.pick(&[1, 1, 2, 3, 4, 6]);
        let weighted = random.index(3) == 0;
        let made: Vec<_> =
            (0..nodes.min(50)).map(|n| new_member(random, n, zones, weighted)).collect();
        let bits = random.index(shards_max.ilog2() as usize + 1);
        let shards = (1 << bits) + random.index(1 << bits);
        let copies = random.pick(&[1, 2, 3, 3, 3, 5, 9]);
        let shards = u32::try_from(shards.min(shards_max)).unwrap();
        let world = Self::new(Members::new(made).unwrap(), copies, shards);
        Self { zones, weighted, ..world }
    }

    pub(crate) fn nodes(&self) -> Vec<Member> {
        self.members.as_slice().to_vec()
    }

    pub(crate) fn set_members(&mut self, members: Vec<Member>) {
        self.members = Members::new(members).unwrap();
        self.placement.rebalance(&self.members, self.factor);
    }

    /// A new node joins.
    pub(crate) fn join(&mut self, random: &mut Random) -> NodeId {
        let member = new_member(random, self.named, self.zones, self.weighted);
        self.named += 1;
        let mut nodes = self.nodes();
        nodes.push(member.clone());
        self.set_members(nodes);
        member.id
    }

    /// Puts all replicas on their desired nodes, as after all steps.
    pub(crate) fn settle(&mut self) {
        self.set_all_desired(self.desired());
    }

    /// Puts the replicas of each shard on these nodes.
    pub(crate) fn set_replicas(&mut self, shards: &[&str]) {
        let desired = |nodes: &&str| DesiredNodes::new(nodes.split_whitespace().map(id));
        self.set_all_desired(shards.iter().map(desired).collect());
    }

    fn set_all_desired(&mut self, desired: Vec<DesiredNodes>) {
        let mut voter = |node: &NodeId| {
            self.next_id += 1;
            let (id, node) = (ReplicaId(self.next_id), node.clone());
            Replica { id, node, role: Role::Voter, quarantined: false }
        };
        let settled = desired.into_iter().map(|desired| {
            ShardPlacement::new(desired.nodes().iter().map(&mut voter).collect(), desired)
        });
        self.placement = Placement::new(settled.collect());
    }

    pub(crate) fn desired(&self) -> Vec<DesiredNodes> {
        self.placement.shards().iter().map(|shard| shard.desired().clone()).collect()
    }

    /// Nodes that can hold replicas.
    pub(crate) fn able(&self) -> Vec<&Member> {
        let able = |member: &&Member| member.state != MemberState::Draining;
        self.members.as_slice().iter().filter(able).collect()
    }

    pub(crate) fn shares(&self) -> BTreeMap<NodeId, Share> {
        let able = self.able();
        let mut zones: Vec<_> = able.iter().map(|member| &member.zone).collect();
        zones.sort();
        zones.dedup();
        let zone = |member: &Member| zones.iter().position(|zone| **zone == member.zone).unwrap();
        let nodes: Vec<_> =
            able.iter().map(|member| Some((member.capacity, zone(member)))).collect();
        let shares = fair_shares(&nodes, self.factor.get(), self.placement.shards().len());
        able.iter().map(|member| member.id.clone()).zip(shares).collect()
    }

    /// The number of replicas that each node should hold.
    pub(crate) fn counts(&self) -> BTreeMap<NodeId, u64> {
        let mut counts: BTreeMap<_, _> =
            self.able().iter().map(|member| (member.id.clone(), 0)).collect();
        for desired in self.desired() {
            for node in desired.nodes() {
                *counts.get_mut(node).unwrap() += 1;
            }
        }
        counts
    }

    /// Checks that each shard has as many desired nodes as possible, in an optimal spread over zones.
    pub(crate) fn check_spread(&self) {
        let mut sizes: BTreeMap<&Zone, usize> = BTreeMap::new();
        for member in self.able() {
            *sizes.entry(&member.zone).or_default() += 1;
        }
        let able = self.able().len();
        for (shard, placement) in self.placement.shards().iter().enumerate() {
            let desired = placement.desired();
            let waits = self.factor.get() > 2 && able == 2 && placement.voters().count() == 1;
            let copies = if waits { 1 } else { self.factor.get().min(able) };
            let best = fewest_pairs(sizes.values().copied(), copies);
            assert_eq!(desired.nodes().len(), copies, "shard {shard}: {desired:?}");
            let mut held: BTreeMap<&Zone, usize> = BTreeMap::new();
            for node in desired.nodes() {
                *held.entry(&self.members.get(node).unwrap().zone).or_default() += 1;
            }
            let pairs: usize = held.values().map(|count| count * (count - 1) / 2).sum();
            assert_eq!(pairs, best, "shard {shard}: {desired:?}");
        }
    }

    /// Nodes above their bound, each by how much.
    pub(crate) fn over_bound(&self) -> Vec<(NodeId, u64)> {
        let shares = self.shares();
        let over = |(node, count): (NodeId, u64)| {
            let bound = shares[&node].bound();
            (count > bound).then(|| (node, count - bound))
        };
        self.counts().into_iter().filter_map(over).collect()
    }
}

fn new_member(random: &mut Random, number: usize, zones: usize, weighted: bool) -> Member {
    let capacity = if weighted { random.pick(&[50, 100, 100, 150, 200, 400]) } else { 100 };
    Member {
        id: id(format!("n{number}")),
        zone: Zone(format!("z{}", random.index(zones)).into()),
        capacity: Capacity::from_hundredths(capacity).unwrap(),
        state: MemberState::Active,
    }
}

/// The fewest pairs of replicas in one zone, one replica at a time where it adds fewest.
fn fewest_pairs(sizes: impl Iterator<Item = usize>, copies: usize) -> usize {
    let mut costs: Vec<usize> = sizes.flat_map(|size| 0..size).collect();
    costs.sort_unstable();
    costs.iter().take(copies).sum()
}
