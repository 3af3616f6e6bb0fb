//! Checks what the nodes think of each other once the faults have ended, and when a node is lost.

use ringfort_placement::{MemberState, Placement, ShardPlacement, target_placement};
use ringfort_status::{ConditionView, NodeState};
use ringfort_types::FeatureLevel;

use super::mix::SECOND;
use super::node::ClusterNode;
use super::report::{Count, Violation};
use super::{Run, number};

/// A lost node is down on all others after this time, on their own clocks.
pub(super) const DOWN_WITHIN: u64 = 5 * SECOND;

impl Run {
    /// The members whose processes run.
    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        let runs = |node: &usize| self.machines[*node].process.is_some() && self.is_member(*node);
        (0..self.machines.len()).filter(runs)
    }

    /// The conditions of all nodes as one node shows them, from gossip alone.
    pub(super) fn conditions(&self, node: usize) -> Vec<ConditionView> {
        let machine = &self.machines[node];
        let member = machine.process.as_ref().map(ClusterNode::member);
        member.map_or(Vec::new(), |member| member.conditions(machine.clock.at(self.now), |_| true))
    }

    /// The condition of a node as another one shows it.
    pub(super) fn condition(&self, node: usize, of: usize) -> Option<ConditionView> {
        let id = &self.machines[of].info.name.id;
        self.conditions(node).into_iter().find(|condition| condition.node == id.as_str())
    }

    /// Checks that all machines run at the newest feature level. The catalog then has a leader, which has heard from all nodes.
    pub(super) fn is_upgraded(&self) -> Result<(), String> {
        (0..self.machines.len()).try_for_each(|node| self.has_newest_level(node))
    }

    /// Checks that the running members do.
    pub(super) fn members_are_upgraded(&self) -> Result<(), String> {
        self.running().try_for_each(|node| self.has_newest_level(node))
    }

    fn has_newest_level(&self, node: usize) -> Result<(), String> {
        let process = self.machines[node].process.as_ref();
        match process.map(|process| process.map().settings().feature_level) {
            Some(FeatureLevel::NEWEST) => Ok(()),
            level => Err(format!("node {node} is at {level:?}")),
        }
    }

    /// Checks that no node takes a running one for failed, and that all have its address.
    pub(super) fn opinions_agree(&self) -> Result<(), String> {
        let running: Vec<_> = self.running().collect();
        for &node in &running {
            let Some(process) = &self.machines[node].process else { continue };
            let conditions = self.conditions(node);
            for &other in &running {
                let id = &self.machines[other].info.name.id;
                let shown = conditions.iter().find(|condition| condition.node == id.as_str());
                if shown.is_none_or(|shown| shown.state.is_silent()) {
                    return Err(format!("node {node} shows node {other} as {shown:?}"));
                }
                if process.map().member(number(other)).is_some_and(|member| member.is_given_up) {
                    return Err(format!("node {other} is given up"));
                }
                if !self.has_address(node, other) {
                    return Err(format!("node {node} lacks the address of node {other}"));
                }
            }
        }
        Ok(())
    }

    /// Checks that the desired nodes of the shards are those that placement would choose now.
    pub(super) fn placement_is_final(&self) -> Result<(), String> {
        let map = self.newest.map().ok_or("no map is known")?;
        let placement = Placement::new(map.shards().to_vec());
        let factor = map.settings().replication_factor;
        let target = target_placement(&placement, &map.placement_members(), factor);
        match map.shards().iter().map(ShardPlacement::desired).eq(&target) {
            true => Ok(()),
            false => Err(format!("the shards should be on {target:?}")),
        }
    }

    /// Checks that all running nodes show a node as down.
    pub(super) fn all_show_down(&self, lost: usize) -> Result<(), String> {
        self.running().try_for_each(|node| match self.condition(node, lost) {
            Some(shown) if shown.state == NodeState::Down => Ok(()),
            shown => Err(format!("node {node} shows node {lost} as {shown:?}")),
        })
    }

    /// Checks that no group has a replica on a node.
    pub(super) fn holds_nothing(&self, node: usize) -> Result<(), String> {
        let map = self.newest.map().ok_or("no map is known")?;
        let mut replicas = map.groups().flat_map(|(_, placed)| placed.replicas());
        match replicas.find(|replica| usize::from(replica.id.node().0) == node) {
            Some(replica) => Err(format!("{replica:?} is there")),
            None => Ok(()),
        }
    }

    /// Checks that no shard has a replica on a node. The catalog keeps one on a dead node if no other can take it.
    pub(super) fn holds_no_shard(&self, node: usize) -> Result<(), String> {
        let map = self.newest.map().ok_or("no map is known")?;
        let mut replicas = map.shards().iter().flat_map(ShardPlacement::replicas);
        match replicas.find(|replica| replica.id.node() == number(node)) {
            Some(replica) => Err(format!("{replica:?} is there")),
            None => Ok(()),
        }
    }

    /// Waits until all nodes have noticed that one has just been lost.
    pub(super) fn await_detection(&mut self, lost: usize) -> Result<(), Violation> {
        let drift = DOWN_WITHIN / 1_000_000 * self.mix.drift;
        let deadline = self.now + DOWN_WITHIN + drift;
        let noticed = self.run_until(deadline, |run| run.all_show_down(lost));
        noticed.map_err(|violation| Violation { name: "lost_nodes_are_noticed", ..violation })
    }

    /// Waits until the replicas of a lost node are rebuilt, if the seed has short repairs and enough nodes.
    pub(super) fn await_repair(&mut self, lost: usize, deadline: u64) -> Result<(), Violation> {
        let Some(map) = self.newest.map() else { return Ok(()) };
        let others = map.placement_members();
        let others = others.as_slice().iter().filter(|member| {
            member.state == MemberState::Active && member.id != self.machines[lost].info.name.id
        });
        let has_room = others.count() >= map.settings().replication_factor.get();
        if map.settings().balancer.repair_after_ms.is_none() || !has_room {
            return Ok(());
        }
        self.run_with_snapshots_until(deadline, |run| run.holds_no_shard(lost))?;
        self.totals.add(Count::NodesRebuilt, 1);
        Ok(())
    }
}
