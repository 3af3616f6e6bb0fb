//! What the control plane learns about other nodes: signs of life, statuses, epochs and addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{BootId, Epoch, Monotonic, NodeNumber};

use super::super::catalog::Record;
use super::super::commands::Liveness;
use super::super::effect::ControlEffect;
use super::super::formation_record::{Addresses, NodeName};
use super::super::introduction;
use super::super::liveness::Verdict;
use super::super::peers::{Gossip, PeerStatus, Synchronize};
use super::ControlPlane;
use crate::room::NodeRoom;

/// A node that has sent nothing for this long may have moved to another address.
const SILENT_AFTER: Duration = Duration::from_secs(3);

impl ControlPlane {
    /// What another node last announced about itself. `None` if this process has not heard from it.
    #[must_use]
    pub fn peer_status(&self, node: NodeNumber) -> Option<&PeerStatus> {
        self.peers.status(node)
    }

    /// When the latest frame of another node arrived.
    #[must_use]
    pub fn heard(&self, node: NodeNumber) -> Option<Monotonic> {
        self.peers.signs.heard(node)
    }

    /// What the failure detector says about another node, and since when.
    #[must_use]
    pub fn verdict(&self, node: NodeNumber) -> Option<(Verdict, Monotonic)> {
        self.peers.signs.verdict(node)
    }

    /// How much longer another node may be down before its replicas are rebuilt. `None`: for ever.
    #[must_use]
    pub fn time_to_repair(&self, node: NodeNumber) -> Option<Duration> {
        self.absences.time_left(&self.map, node)
    }

    /// Sets the room of the nodes for which it is known. From the first call on, no replica moves to other nodes than these.
    pub fn set_rooms(&mut self, rooms: BTreeMap<NodeNumber, NodeRoom>) {
        self.reconciler.set_rooms(rooms);
    }

    /// The other nodes that run, and have not announced this epoch or a later one.
    #[must_use]
    pub fn nodes_before(&self, now: Monotonic, epoch: Epoch) -> Vec<NodeNumber> {
        let lags = |node: &NodeNumber| {
            self.peers.signs.liveness(now, *node, true) == Liveness::Alive
                && self.peers.status(*node).is_none_or(|status| status.epoch < epoch)
        };
        let members = self.map.members().map(|member| member.number);
        members.filter(|node| *node != self.me).filter(lags).collect()
    }

    /// Notes that a frame of another node has arrived. Without a failure detector, only its status counts.
    pub fn handle_heard(&mut self, now: Monotonic, from: NodeNumber) {
        if self.peers.has_detector {
            self.peers.signs.handle_heard(now, from);
        }
    }

    /// The failure detector spreads this node's status from now on.
    pub fn handle_detector_started(&mut self) {
        self.peers.has_detector = true;
    }

    /// Handles a change of what the failure detector says about another node.
    pub fn handle_verdict(&mut self, now: Monotonic, node: NodeNumber, verdict: Verdict) {
        self.peers.signs.handle_verdict(now, node, verdict);
    }

    /// Handles gossip from another node.
    pub fn handle_gossip(&mut self, now: Monotonic, from: NodeNumber, gossip: Gossip) {
        if !self.is_other_member(from) {
            return;
        }
        self.peers.signs.handle_heard(now, from);
        let epoch = gossip.epoch;
        if let Some(tasks) = &gossip.tasks {
            self.known_tasks = (now, tasks.clone());
            self.announced_leader = Some(from);
        }
        self.handle_rumor(now, from, gossip);
        self.handle_epoch(now, from, epoch);
    }

    /// Handles the gossip of a node, which another one may have passed on.
    pub fn handle_rumor(&mut self, now: Monotonic, node: NodeNumber, gossip: Gossip) {
        if !self.is_other_member(node) {
            return;
        }
        if let Some(addresses) = gossip.addresses.clone() {
            self.announce(now, node, gossip.boot, addresses);
        }
        self.peers.handle_gossip(now, node, gossip);
    }

    /// Handles the epoch of another node's map, from its gossip or from a request that it routed. If one of
    /// the two nodes lacks records, this sends or requests them, but not again within a short time.
    pub fn handle_epoch(&mut self, now: Monotonic, from: NodeNumber, epoch: Epoch) {
        if !self.is_other_member(from) {
            return;
        }
        let own = self.catalog.epoch();
        match self.peers.compare_epochs(now, from, epoch, own) {
            Some(Synchronize::Send) => {
                let delta = self.catalog.delta_since(epoch);
                self.effects.push_back(ControlEffect::Delta { to: from, delta });
            }
            Some(Synchronize::Request) => {
                self.effects.push_back(ControlEffect::Gossip { to: from, epoch: own });
            }
            None => {}
        }
    }

    /// Handles an address that a node gave while seeds were contacted. This matters only if all nodes have
    /// moved. It is ignored if the node gossips: then a process on a copy of its data directory may have
    /// given the address.
    pub fn handle_discovered(
        &mut self,
        now: Monotonic,
        name: &NodeName,
        boot: BootId,
        addresses: Addresses,
    ) {
        let member = self.map.members().find(|member| member.info.name == *name);
        let Some(node) = member.map(|member| member.number) else { return };
        if node != self.me && !self.peers.signs.heard_within(now, node, SILENT_AFTER) {
            self.announce(now, node, boot, addresses);
        }
    }

    /// The records with which this node introduces itself. `None` if it is a founder or no member.
    #[must_use]
    pub fn introduction(&self) -> Option<Vec<Record>> {
        let name = &self.map.member(self.me)?.info.name;
        let has_joined = self.formation.number_of(name).is_none();
        has_joined.then(|| introduction::records_of(&self.catalog, name))
    }

    /// Handles the introduction of a node of this cluster. It is ignored if the node is known.
    pub fn handle_introduction(
        &mut self,
        now: Monotonic,
        from: (NodeNumber, &NodeName),
        records: Vec<Record>,
    ) {
        if let Some(delta) = introduction::delta_of(&self.catalog, from, records) {
            self.handle_delta(now, from.0, delta);
        }
    }

    /// Handles the result of a [`ControlEffect::ProbeAddress`]: the boot id of the process that answered, if
    /// one did.
    pub fn handle_probed(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        address: &str,
        answered: Option<BootId>,
    ) {
        self.announced.handle_probed(now, node, address, answered, &self.catalog);
        self.reconcile(now);
    }
}
