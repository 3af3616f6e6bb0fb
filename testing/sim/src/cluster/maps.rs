//! Checks the nodes' maps. The newest map and the replicas' own configurations name the replicas of a shard; in the end
//! they agree on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringfort_cluster::control::{ClusterMap, HeldReplica, MapMember};
use ringfort_node::host::MemberState;
use ringfort_placement::{DesiredNodes, Replica, ShardPlacement};
use ringfort_types::{GroupId, NodeNumber, ReplicaId};

use super::Run;
use super::report::Count;

/// The newest map of any node.
#[derive(Debug, Default)]
pub(super) struct NewestMap(Option<Arc<ClusterMap>>);

impl NewestMap {
    pub(super) fn map(&self) -> Option<&Arc<ClusterMap>> {
        self.0.as_ref()
    }
}

impl Run {
    /// Counts the changes since the last known map.
    pub(super) fn count_map_changes(&mut self) {
        let maps: Vec<_> = self.maps().map(|(_, map)| Arc::clone(map)).collect();
        if maps.windows(2).any(|pair| pair[0].epoch() != pair[1].epoch()) {
            self.totals.add(Count::EpochsDiffered, 1);
        }
        let Some(newest) = maps.into_iter().max_by_key(|map| map.epoch()) else { return };
        let NewestMap(known) = &self.newest;
        if known.as_ref().is_some_and(|known| known.epoch() >= newest.epoch()) {
            return;
        }
        if let Some(known) = known {
            let (before, after) = (known.vacated(), newest.vacated());
            self.totals.add(Count::GivenUpNodes, after.difference(&before).count() as u64);
            let holds = |node: &&NodeNumber| {
                let mut voters = newest.groups().flat_map(|(_, placed)| placed.voters());
                newest.member(**node).is_some() && voters.any(|voter| voter.id.node() == **node)
            };
            self.totals
                .add(Count::RepairsStopped, before.difference(&after).filter(holds).count() as u64);
            for ((_, before), (_, after)) in known.groups().zip(newest.groups()) {
                let (held, holds) = (voters(before), voters(after));
                self.totals.add(Count::Promoted, holds.difference(&held).count() as u64);
                self.totals.add(Count::Replaced, held.difference(&holds).count() as u64);
                let is_new = |replica: &&ReplicaId| {
                    held.iter().all(|before| before.node() != replica.node())
                };
                self.totals.add(Count::Moves, holds.iter().filter(is_new).count() as u64);
                let is_well = |replica: &&Replica| {
                    let now = after.replica(replica.id);
                    replica.quarantined && now.is_some_and(|now| !now.quarantined)
                };
                let well = before.replicas().iter().filter(is_well).count();
                self.totals.add(Count::WellAgain, well as u64);
            }
        }
        // Each applied record increases the epoch by one.
        self.totals.set(Count::CatalogRecords, newest.epoch().0);
        self.newest = NewestMap(Some(newest));
    }

    fn maps(&self) -> impl Iterator<Item = (usize, &Arc<ClusterMap>)> {
        let processes = self.machines.iter().map(|machine| machine.process.as_ref());
        processes.enumerate().filter_map(|(node, process)| Some((node, process?.map())))
    }

    /// Whether a damaged node is complete again: its latest start found everything, and its replicas vote.
    pub(super) fn is_whole(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let has_all = machine.found_all && !machine.tables.is_damaged();
        let Some(process) = machine.process.as_ref().filter(|_| has_all) else { return false };
        let is_closed = process.shards().iter().any(|summary| summary.closed.is_some());
        if is_closed || process.catalog_damage().is_some() {
            return false;
        }
        let votes = |(group, held): (GroupId, HeldReplica)| {
            let configuration = process.configuration(group);
            configuration.is_some_and(|known| known.is_voter(held.replica))
        };
        // A new replica in place of a damaged one may be removed again before it votes.
        let held = process.held();
        self.groups_with_vote(node).iter().all(|group| held.contains_key(group))
            && held.into_iter().all(votes)
    }

    /// Checks that all nodes have the same map, that the replicas and their ids match it, and that configurations and
    /// states are equal. Returns the first difference.
    pub(super) fn replicas_agree(&self) -> Result<(), String> {
        let maps: Vec<_> = self.maps().filter(|(node, _)| self.is_member(*node)).collect();
        let newest = maps.iter().max_by_key(|(_, map)| map.epoch());
        let Some((_, newest)) = newest else { return Err("no node is up".into()) };
        for (node, map) in &maps {
            if *map != *newest {
                let (held, newest) = (map.epoch(), newest.epoch());
                return Err(format!(
                    "node {node} has a map of epoch {held}, the newest is {newest}"
                ));
            }
        }
        let held: Vec<_> =
            self.machines.iter().map(|machine| Some(machine.process.as_ref()?.held())).collect();
        newest.groups().try_for_each(|(group, placed)| self.group_agrees(group, placed, &held))
    }

    fn group_agrees(
        &self,
        group: GroupId,
        placed: &ShardPlacement,
        held: &[Option<BTreeMap<GroupId, HeldReplica>>],
    ) -> Result<(), String> {
        let (placed, desired) = (placed.replicas(), placed.desired());
        if placed.iter().any(|replica| replica.quarantined || !replica.is_voter()) {
            return Err(format!("group {group} is not settled: {placed:?}"));
        }
        let nodes = DesiredNodes::new(placed.iter().map(|replica| replica.node.clone()));
        // If no node is active, the group stays where it is.
        let is_active = |member: &MapMember| member.state == MemberState::Active;
        let has_active = self.newest.map().is_some_and(|map| map.members().any(is_active));
        let has_left = placed.iter().any(|replica| !self.is_member(replica.id.node().0.into()));
        if has_active && (nodes != *desired || has_left) {
            return Err(format!("group {group} is on {nodes:?}, not on {desired:?}"));
        }
        let wanted: BTreeSet<_> = placed.iter().map(|replica| replica.id).collect();
        let mut seen = Vec::new();
        // Removed nodes hear nothing more, and keep what they have.
        for (node, held) in held.iter().enumerate().filter(|(node, _)| self.is_member(*node)) {
            let placed = wanted.iter().find(|replica| usize::from(replica.node().0) == node);
            let Some(held) = held else {
                if placed.is_some() && !self.machines[node].damaged {
                    return Err(format!("node {node} is not up"));
                }
                continue;
            };
            let held = held.get(&group).map(|held| held.replica);
            if held.as_ref() != placed {
                return Err(format!("group {group}: node {node} has {held:?}, not {placed:?}"));
            }
            let Some(process) = self.machines[node].process.as_ref().filter(|_| held.is_some())
            else {
                continue;
            };
            let Some(configuration) = process.configuration(group) else {
                return Err(format!("group {group} is not open on node {node}"));
            };
            let own: BTreeSet<_> = configuration.voters().iter().copied().collect();
            if configuration.is_joint() || !configuration.learners().is_empty() || own != wanted {
                return Err(format!(
                    "group {group} on node {node}: {configuration}, not {wanted:?}"
                ));
            }
            let applied = process.applied(group);
            seen.push((applied, node));
        }
        let what = format!("replicas of group {group}");
        // Hashing a state costs as much as the store is large.
        same(&what, &seen)?;
        let state = |node: usize| self.machines[node].process.as_ref()?.state(group);
        let states: Vec<_> = seen.iter().map(|(_, node)| (state(*node), *node)).collect();
        same(&what, &states)
    }
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, seen: &[(T, usize)]) -> Result<(), String> {
    match seen.windows(2).any(|pair| pair[0].0 != pair[1].0) {
        true => Err(format!("{what} differ: {seen:?}")),
        false => Ok(()),
    }
}

fn voters(placement: &ShardPlacement) -> BTreeSet<ReplicaId> {
    placement.voters().map(|replica| replica.id).collect()
}
