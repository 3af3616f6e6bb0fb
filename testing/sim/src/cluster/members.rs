//! Knows which replicas vote in each group, or may vote soon, also while their processes are down. Faults that lose data
//! spare a majority of them.

use std::collections::BTreeMap;

use ringfort_placement::ShardPlacement;
use ringfort_raft::{Configuration, ConfigurationAge};
use ringfort_types::{GroupId, ReplicaId, ShardId};

use super::Run;
use super::machine::Machine;
use super::node::ClusterNode;

/// The members of all groups.
#[derive(Debug, Default)]
pub(super) struct Members(BTreeMap<GroupId, Known>);

#[derive(Debug, Default)]
struct Known {
    /// The newest committed configuration.
    committed: Configuration,
    /// Newer ones. Each of them may be committed or rolled back.
    later: Vec<Configuration>,
}

impl Members {
    /// Notes what the replicas of a process know.
    pub(super) fn note(&mut self, process: &ClusterNode) {
        for (group, committed, status) in process.members() {
            if committed.is_blank() {
                continue;
            }
            let known = self.0.entry(group).or_default();
            if known.committed.is_blank() || order(committed) > order(&known.committed) {
                known.committed = committed.clone();
            }
            let newest = order(&known.committed);
            known.later.retain(|later| order(later) > newest);
            let effective = status.configuration;
            if order(&effective) > newest && !known.later.contains(&effective) {
                known.later.push(effective);
            }
        }
    }

    /// The newest committed configuration of a group.
    pub(super) fn committed(&self, group: GroupId) -> Option<&Configuration> {
        self.0.get(&group).map(|known| &known.committed)
    }

    /// Whether a group has a replica on a node. The map follows the configuration, so it may still name a replica that
    /// the group has removed. A node that starts then misses it for a moment.
    pub(super) fn has_member(&mut self, machines: &[Machine], group: GroupId, node: usize) -> bool {
        machines.iter().filter_map(|machine| machine.process.as_ref()).for_each(|of| self.note(of));
        let is_here = |replica: ReplicaId| usize::from(replica.node().0) == node;
        self.committed(group).is_none_or(|known| known.members().into_iter().any(is_here))
    }

    /// All sets of voters of which a majority may have to agree, now or soon.
    fn halves(&self) -> impl Iterator<Item = &[ReplicaId]> {
        let configurations =
            self.0.values().flat_map(|known| std::iter::once(&known.committed).chain(&known.later));
        let halves = configurations.flat_map(|known| [known.voters(), known.outgoing()]);
        halves.filter(|half| !half.is_empty())
    }
}

/// Orders the configurations of a group. A joint one comes before the final one that follows it.
pub(super) fn order(configuration: &Configuration) -> (ConfigurationAge, bool) {
    (configuration.age(), !configuration.is_joint())
}

impl Run {
    /// Whether every group keeps a majority of complete replicas if this node loses its data.
    pub(super) fn may_lose(&mut self, node: usize) -> bool {
        if self.machines[node].runs_copy {
            return false;
        }
        for machine in &self.machines {
            if let Some(process) = &machine.process {
                self.members.note(process);
            }
        }
        let is_lost = |replica: &&ReplicaId| {
            let at = usize::from(replica.node().0);
            // Other nodes do not let a removed one take part.
            at == node
                || !self.is_member(at)
                || self.machines.get(at).is_none_or(|machine| machine.damaged || machine.is_gone)
        };
        let concerned =
            |half: &&[ReplicaId]| half.iter().any(|replica| usize::from(replica.node().0) == node);
        let mut halves = self.members.halves().filter(concerned);
        halves.all(|half| half.iter().filter(is_lost).count() <= (half.len() - 1) / 2)
    }

    /// The nodes that have a voter of a shard, according to the newest map.
    pub(super) fn holders(&self, shard: ShardId) -> impl Iterator<Item = usize> + use<> {
        let placed = self.newest.map().and_then(|map| map.shard(shard));
        let nodes: Vec<_> = match placed {
            Some(placed) => placed.voters().map(|voter| voter.id.node().0.into()).collect(),
            None => self.mix.formed.holders[shard.0 as usize].clone(),
        };
        nodes.into_iter()
    }

    /// The groups in which a node votes, according to the newest map.
    pub(super) fn groups_with_vote(&self, node: usize) -> Vec<GroupId> {
        let Some(map) = self.newest.map() else {
            return self.initial_groups[node].keys().copied().collect();
        };
        let votes = |placed: &ShardPlacement| {
            placed.voters().any(|voter| usize::from(voter.id.node().0) == node)
        };
        map.groups().filter(|(_, placed)| votes(placed)).map(|(group, _)| group).collect()
    }

    /// After the faults, only the members. A long run leaves many more removed nodes, and waiting for each would use up the time to heal.
    pub(super) fn nodes_to_try(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|node| !self.healed || self.is_member(*node)).collect()
    }

    /// Whether a node belongs to the cluster, according to the newest map.
    pub(super) fn is_member(&self, node: usize) -> bool {
        self.newest.map().is_none_or(|map| map.member(super::number(node)).is_some())
    }
}
