//! Chooses what the operator asks for.

use ringfort_cluster::control::{ClusterMap, Command, MapMember, SettingsChange};
use ringfort_node::host::{MemberState, ReplicationFactor};
use ringfort_sim_disk::PowerLoss;
use ringfort_types::{FeatureLevel, NodeId};

use super::Run;
use super::queue::Event;
use super::report::Count;

impl Run {
    /// The next command, if any.
    pub(super) fn choose_command(&mut self) -> Option<Command> {
        self.add_absent_machines();
        let map = self.newest.map().cloned()?;
        if self.healed {
            return self.choose_to_settle(&map);
        }
        // A lost node is the most urgent.
        if let Some(lost) = self.lost_member(&map)
            && self.operator.random.one_in(2)
        {
            return Some(self.replace_or_remove(&lost));
        }
        if let Some(empty) = empty_member(&map)
            && self.operator.random.one_in(2)
        {
            return Some(self.remove(empty));
        }
        let active = map.members().filter(|member| member.state == MemberState::Active);
        let active: Vec<_> = active.collect();
        let random = &mut self.operator.random;
        match random.below(16) {
            0..5 if self.machines.len() < self.operator.machines_max => {
                Some(self.join(self.machines.len(), None))
            }
            5..8 if !active.is_empty() => {
                let member = active[random.index(active.len())];
                Some(Command::Drain(member.info.name.id.clone()))
            }
            8 => {
                let mut members = map.members();
                let draining = members.find(|member| member.state == MemberState::Draining)?;
                Some(Command::CancelDrain(draining.info.name.id.clone()))
            }
            9..12 => {
                let node = random.index(self.machines.len());
                match self.is_member(node) {
                    true => self.lose_for_good(node),
                    false => self.return_removed(node),
                }
                self.back_up();
                None
            }
            12..14 => {
                let factor = [1, 3, 3, 5][random.index(4)];
                let replication_factor = ReplicationFactor::new(factor).ok();
                let change = SettingsChange { replication_factor, ..SettingsChange::default() };
                Some(Command::Set(change))
            }
            14 => Some(pause(!map.settings().balancer.is_paused)),
            _ => {
                let moves_max = Some([0, 1, 2, 100][random.index(4)]);
                let change = SettingsChange { moves_max, ..SettingsChange::default() };
                Some(Command::Set(change))
            }
        }
    }

    /// In the second phase, the operator ends what would keep the cluster from settling.
    pub(super) fn choose_to_settle(&self, map: &ClusterMap) -> Option<Command> {
        let is_paused = map.settings().balancer.is_paused;
        let Some(lost) = self.lost_member(map) else { return is_paused.then(|| pause(false)) };
        // No node can be removed if none would be left that takes data.
        let mut others = map.members().filter(|member| !self.is_lost(member));
        let is_draining = |member: &MapMember| member.state == MemberState::Draining;
        Some(match others.next() {
            Some(first) if is_draining(first) && others.all(is_draining) => {
                Command::CancelDrain(first.info.name.id.clone())
            }
            _ => Command::Remove(lost),
        })
    }

    /// A member whose machine is lost for good.
    pub(super) fn lost_member(&self, map: &ClusterMap) -> Option<NodeId> {
        let mut members = map.members();
        members.find(|member| self.is_lost(member)).map(|member| member.info.name.id.clone())
    }

    fn is_lost(&self, member: &MapMember) -> bool {
        self.machines.get(usize::from(member.number.0)).is_none_or(|machine| machine.is_gone)
    }

    /// Takes down a machine for good if no group depends on it.
    fn lose_for_good(&mut self, node: usize) {
        if !self.is_member(node) || self.machines[node].is_gone || !self.may_lose(node) {
            return;
        }
        self.trace(|| format!("node {node} is lost for good"));
        self.machines[node].is_gone = true;
        self.end_process(node, true);
        self.totals.add(Count::MachinesLost, 1);
    }

    /// Starts the machine of a removed node again, with the disk as it was.
    fn return_removed(&mut self, node: usize) {
        if std::mem::take(&mut self.machines[node].is_gone) {
            self.trace(|| format!("node {node} returns"));
            self.queue.push(self.now + 1, Event::Start { node });
        }
    }

    /// Starts the machines of removed nodes again: all of them with the disks as they were, or one with an old backup.
    ///
    /// An old disk has forgotten votes and entries, so that only the other nodes can know that it must not take part.
    /// Together with another removed node it could be a majority of a group that neither has seen change. No protocol
    /// can prevent that, so the others stay down.
    pub(super) fn return_all_removed(&mut self) {
        let removed: Vec<_> =
            (0..self.machines.len()).filter(|node| !self.is_member(*node)).collect();
        let has_backup = |node: &&usize| self.machines[**node].backup.is_some();
        let backups: Vec<_> = removed.iter().filter(has_backup).copied().collect();
        if backups.is_empty() || self.operator.random.one_in(3) {
            removed.into_iter().for_each(|node| self.return_removed(node));
            return;
        }
        for node in removed {
            self.machines[node].is_gone = true;
            self.end_process(node, true);
        }
        let node = backups[self.operator.random.index(backups.len())];
        if let Some((disk, tables)) = self.machines[node].backup.take() {
            self.trace(|| format!("node {node} gets an old backup"));
            (self.machines[node].disk, self.machines[node].tables) = (disk, tables);
            self.return_removed(node);
        }
    }

    /// Copies the disk of a random node. A node that is the only one with some shard would later serve its backup
    /// without asking any other, so it gets none.
    fn back_up(&mut self) {
        let node = self.operator.random.index(self.machines.len());
        let machine = &mut self.machines[node];
        let Some(process) = &machine.process else { return };
        let is_alone = process.members().any(|(_, committed, status)| {
            committed.voters().len() == 1 || status.configuration.voters().len() == 1
        });
        if !is_alone {
            let mut disk = machine.disk.clone();
            disk.heal();
            disk.power_loss(PowerLoss::Any);
            machine.backup = Some((disk, machine.tables.copy()));
        }
    }

    /// Removes a lost node, or replaces it by a new one, which may have the same id.
    fn replace_or_remove(&mut self, lost: &NodeId) -> Command {
        let has_room = self.machines.len() < self.operator.machines_max;
        if !has_room || self.operator.random.one_in(2) {
            return Command::Remove(lost.clone());
        }
        let same = lost.as_str().trim_start_matches('n').parse().unwrap_or(0);
        let name = if self.operator.random.one_in(2) { same } else { self.machines.len() };
        self.join(name, Some(lost.clone()))
    }

    fn join(&mut self, name: usize, replaces: Option<NodeId>) -> Command {
        let node = self.new_node(name);
        Command::Join { node, replaces, level: FeatureLevel::NEWEST }
    }

    /// Stops an empty node and removes it. The cluster refuses that until the node has been silent for a while.
    fn remove(&mut self, (node, id): (usize, NodeId)) -> Command {
        self.machines[node].is_gone = true;
        self.end_process(node, false);
        Command::Remove(id)
    }
}

/// A drained node without replicas.
fn empty_member(map: &ClusterMap) -> Option<(usize, NodeId)> {
    let holds = |member: &MapMember| {
        let mut replicas = map.groups().flat_map(|(_, placement)| placement.replicas());
        replicas.any(|replica| replica.id.node() == member.number)
    };
    let mut members = map.members();
    let empty = members.find(|member| member.state == MemberState::Draining && !holds(member))?;
    Some((empty.number.0.into(), empty.info.name.id.clone()))
}

fn pause(is_paused: bool) -> Command {
    let is_balancer_paused = Some(is_paused);
    Command::Set(SettingsChange { is_balancer_paused, ..SettingsChange::default() })
}
