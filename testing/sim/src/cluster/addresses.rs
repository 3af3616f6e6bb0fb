//! The addresses of machines. A node dials the address in its map, and finds others through its seeds. Unlike a server, it asks them
//! only while it lacks a majority, or no rumor can come, so that the rest is left to gossip.

use ringfort_cluster::control::{Addresses, Record};
use ringfort_node::MemberInput;
use ringfort_types::NodeNumber;

use super::node::ClusterNode;
use super::report::Count;
use super::{Run, number};

impl Run {
    /// Whether a node's map has the address at which another one listens.
    pub(super) fn has_address(&self, node: usize, other: usize) -> bool {
        let process = self.machines[node].process.as_ref();
        let known = process.and_then(|process| process.map().member(number(other)));
        known.is_some_and(|known| known.info.peer == self.machines[other].info.peer)
    }

    /// A node has dialled another one at an old address. It may find the new one by a name that lists all nodes.
    pub(super) fn ask_seeds(&mut self, node: usize, other: usize) {
        let machine = &self.machines[node];
        let Some(process) = machine.process.as_ref().filter(|_| !machine.paused) else { return };
        let members = || process.map().members().map(|member| usize::from(member.number.0));
        let reached = members().filter(|to| *to == node || self.network.is_up(node, *to)).count();
        let is_cut = self.is_cut(node, other);
        let has_rumors = !self.knows_nobody(other);
        if has_rumors && 2 * reached > members().count() || is_cut || !self.random.one_in(4) {
            return;
        }
        let Some(boot) = self.machines[other].process.as_ref().map(ClusterNode::boot) else {
            return;
        };
        let info = self.machines[other].info.clone();
        let now = self.machines[node].clock.at(self.now);
        if let Some(process) = &mut self.machines[node].process {
            let addresses = Addresses { peer: info.peer, client: info.client };
            process.handle_member(now, MemberInput::Discovered(info.name, boot, addresses));
            self.totals.add(Count::Discoveries, 1);
        }
    }

    /// Whether a node runs, and its map has no other member of the present cluster. So no member learns its address by gossip.
    fn knows_nobody(&self, node: usize) -> bool {
        self.machines[node].process.as_ref().is_some_and(|process| {
            let mut known = process.map().members().map(|member| usize::from(member.number.0));
            !known.any(|other| other != node && self.is_member(other))
        })
    }

    /// Delivers the introduction of a node to another one, if a connection can be made.
    pub(super) fn introduce(&mut self, node: usize, other: usize, records: Vec<Record>) {
        if !self.has_address(node, other) || self.is_cut(node, other) {
            return;
        }
        let name = self.machines[node].info.name.clone();
        let machine = &mut self.machines[other];
        let now = machine.clock.at(self.now);
        if let Some(process) = machine.process.as_mut().filter(|_| !machine.paused) {
            process.handle_member(now, MemberInput::Introduction(number(node), name, records));
        }
    }

    pub(super) fn is_cut(&self, node: usize, other: usize) -> bool {
        self.network.is_partitioned(node, other) || self.network.is_partitioned(other, node)
    }

    /// Tells a node which process of another one answers at an address.
    pub(super) fn probe_address(&mut self, node: usize, probed: NodeNumber, address: &str) {
        let machine = self.machines.get(usize::from(probed.0));
        let there = machine.filter(|machine| machine.info.peer == address);
        let answered = there.and_then(|machine| machine.process.as_ref()).map(ClusterNode::boot);
        let now = self.machines[node].clock.at(self.now);
        if let Some(process) = &mut self.machines[node].process {
            process.handle_member(now, MemberInput::Probed(probed, address.to_owned(), answered));
        }
    }
}
