//! What the catalog should contain: the feature level, and the desired nodes of each group.

use std::collections::BTreeSet;

use ringfort_placement::{
    DesiredNodes, MemberState, Members, Placement, target_catalog, target_placement,
};
use ringfort_types::{FeatureLevel, GroupId, NodeNumber, ShardId};

use super::super::catalog::{
    CatalogCopy, GroupRecord, NodeRecord, NodeState, RecordKey, RecordValue,
};
use super::super::cluster_map::ClusterMap;
use super::super::commands::{Liveness, NodeLife};
use super::super::effect::RecordUpdate;
use super::super::floor;
use super::super::upgrade::is_lease_configured;
use super::records::group_update;

/// Raises the feature level when all nodes are known to support the next one, or when a majority has to lift the cluster to the floor.
pub(super) fn next_level(
    catalog: &CatalogCopy,
    map: &ClusterMap,
    life: &dyn Fn(NodeNumber) -> NodeLife,
) -> Option<RecordUpdate> {
    let (version, RecordValue::Settings(settings)) = catalog.get(RecordKey::Settings)? else {
        return None;
    };
    // A node that does not run may come back with the version that it had before.
    let mut levels = map.members().map(|member| {
        let life = life(member.number);
        life.level.filter(|_| life.liveness == Liveness::Alive)
    });
    let common = levels.try_fold(FeatureLevel::NEWEST, |common, level| Some(common.min(level?)));
    let common = common.or_else(|| floor::level_of_majority(map, life))?;
    if common <= settings.feature_level {
        return None;
    }
    let settings = settings.raised_to(common, is_lease_configured(map, life));
    Some(RecordUpdate { key: RecordKey::Settings, version, value: RecordValue::Settings(settings) })
}

/// The records to be written so that each group has its desired nodes.
pub(super) fn placement_updates(
    catalog: &CatalogCopy,
    map: &ClusterMap,
    members: &Members,
) -> Vec<RecordUpdate> {
    let placement = Placement::new(map.shards().to_vec());
    let shards = target_placement(&placement, members, map.settings().replication_factor);
    let of_catalog = (GroupId::CATALOG, desired_for_catalog(map));
    let shards = (0..).map(|shard| GroupId::of_shard(ShardId(shard))).zip(shards);
    let updates = std::iter::once(of_catalog).chain(shards).filter_map(|(group, desired)| {
        let (_, record) = catalog.group(group)?;
        let is_same = map.group(group).is_some_and(|placement| *placement.desired() == desired);
        let desired = numbers(map, &desired);
        let record = GroupRecord { desired, ..record.clone() };
        if is_same { None } else { group_update(catalog, group, record) }
    });
    updates.collect()
}

/// The nodes that should hold the catalog. A node that is given up loses its place to another node. The catalog gets fewer voters
/// only if it then tolerates more failures: with three live ones of five, but not with four.
fn desired_for_catalog(map: &ClusterMap) -> DesiredNodes {
    let vacated = map.vacated();
    let target = |replaced: &BTreeSet<NodeNumber>| {
        let members = map.members_as(|member| match member.number {
            node if replaced.contains(&node) => MemberState::Draining,
            node if vacated.contains(&node) => MemberState::Down,
            _ => member.state,
        });
        target_catalog(map.catalog(), &members)
    };
    let mut replaced = BTreeSet::new();
    let mut desired = target(&replaced);
    for node in &vacated {
        replaced.insert(*node);
        let without = target(&replaced);
        if without.nodes().len() < desired.nodes().len() {
            replaced.remove(node);
        } else {
            desired = without;
        }
    }
    let tolerated = |desired: &DesiredNodes| {
        let nodes = numbers(map, desired);
        let live = nodes.iter().filter(|node| !vacated.contains(node)).count();
        live.saturating_sub(nodes.len() / 2 + 1)
    };
    let smaller = target(&vacated);
    if tolerated(&smaller) > tolerated(&desired) { smaller } else { desired }
}

fn numbers(map: &ClusterMap, desired: &DesiredNodes) -> Vec<NodeNumber> {
    let members = desired.nodes().iter().filter_map(|id| map.member_by_id(id));
    members.map(|member| member.number).collect()
}

/// The records of joining nodes that hold everything that they should hold.
pub(super) fn arrivals(catalog: &CatalogCopy, map: &ClusterMap) -> Vec<RecordUpdate> {
    let active = map.members().filter(|member| member.state == MemberState::Active);
    let has_enough = active.count() > map.settings().replication_factor.get();
    let has_arrived = |number: NodeNumber| {
        let groups = map.groups().filter_map(|(group, _)| Some(catalog.group(group)?.1));
        let mut desired = groups.filter(|record| record.desired.contains(&number)).peekable();
        // A second node that waits for a third holds nothing yet. With more nodes than replicas, some never hold anything.
        (has_enough || desired.peek().is_some())
            && desired.all(|record| record.has_voter_on(number))
    };
    let joining = map.members().filter(|member| member.is_joining && !member.is_given_up);
    let arrived = joining.filter(|member| has_arrived(member.number)).filter_map(|member| {
        let (version, record) = catalog.node(member.number)?;
        let record = NodeRecord { state: NodeState::ACTIVE, ..record.clone() };
        let (key, value) = (RecordKey::Node(member.number), RecordValue::Node(record));
        Some(RecordUpdate { key, version, value })
    });
    arrived.collect()
}
