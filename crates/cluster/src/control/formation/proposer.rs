//! The proposer: which node proposes a cluster, which nodes the record contains, and when it is decided.

use std::collections::BTreeMap;

use ringfort_types::{ClusterId, NodeId, join_names};

use super::super::formation_record::{FormationRecord, NodeInfo, NodeName};
use super::contacts::{KnownNode, PRESENT_FOR};
use super::message::{Grant, RequestKind};
use super::{Formation, FormationState};

/// The nodes that a record would contain now.
struct Candidates {
    founders: BTreeMap<NodeName, NodeInfo>,
    /// A node id that two nodes use, with their addresses. No record is made then.
    duplicate: Option<(NodeId, String, String)>,
}

impl Formation {
    /// Takes the next step, if one is possible.
    pub(super) fn advance(&mut self) {
        if self.persisting.is_some() || self.state.formed.is_some() {
            return;
        }
        if self.other_cluster.is_some() {
            // Give up the own formation. The nodes that granted it learn this when they contact this node.
            if self.own_formation().is_some() {
                self.persist(FormationState::default(), None);
            }
            return;
        }
        if self.is_proposer() {
            self.contacts.add_passed_on(self.now);
        }
        match &self.state.grant {
            None if self.is_proposer() && self.can_begin() => self.begin(),
            Some(grant) if self.is_own(grant) => self.propose(),
            _ => {}
        }
    }

    /// The request to send to an address. `None` if there is nothing to ask or to tell.
    pub(super) fn request_for(&self, address: &str) -> Option<RequestKind> {
        let contact = self.contacts.all().find(|(known, _)| *known == address)?.1;
        if let Some(record) = &self.state.formed {
            let hello = contact.wants_hello.then_some(RequestKind::Hello);
            let founder = record.founders.iter().find(|founder| founder.peer == *address);
            let is_own = contact.name.as_ref() == Some(self.me());
            if is_own || (!contact.is_seed && founder.is_none()) {
                return hello;
            }
            let name = contact.name.as_ref().or(founder.map(|founder| &founder.name));
            return match name {
                Some(name) if self.informed.contains(name) || record.number_of(name).is_none() => {
                    hello
                }
                Some(_) => Some(RequestKind::Decided(record.clone())),
                None => Some(RequestKind::Hello),
            };
        }
        if contact.name.as_ref() == Some(self.me()) {
            return None;
        }
        if self.can_join(contact.name.as_ref()) {
            return Some(RequestKind::Join(self.join_request()));
        }
        let own = self.own_formation().filter(|_| self.persisting.is_none());
        let record = own.and_then(|own| self.record_of(own.cluster_id, self.candidates()));
        let needs_grant = |record: &FormationRecord| {
            let founder = record.founders.iter().find(|founder| founder.peer == *address);
            founder.is_some_and(|founder| {
                founder.name != *self.me() && !self.granted.contains(&founder.name)
            })
        };
        Some(record.filter(needs_grant).map_or(RequestKind::Hello, RequestKind::Propose))
    }

    /// What a node without a foreign grant waits for.
    pub(super) fn waiting_for_others(&self) -> String {
        let silent: Vec<_> = self
            .contacts
            .seeds()
            .filter(|(_, seed)| seed.name.is_none())
            .map(|(address, _)| address.as_str())
            .collect();
        if !silent.is_empty() {
            return format!(
                "Waiting for an answer from {}: all nodes of cluster.seeds must run.",
                join_names(&silent, "and")
            );
        }
        if let Some(waiting) = self.waiting_for_dns() {
            return waiting;
        }
        if !self.is_proposer() {
            return match self.lowest_seed().filter(|name| *name != self.me()) {
                Some(lowest) => format!(
                    "Waiting for node {} to form the cluster. If its cluster.bootstrap_expect is 0, run `ringfort cluster init`.",
                    lowest.id
                ),
                None if self.lowest_seed().is_none() && self.discovery.has_dns_seeds() => {
                    "Waiting for `ringfort cluster init`: seeds in DNS form no cluster by themselves, and none of their nodes has one.".into()
                }
                None => {
                    "Waiting for `ringfort cluster init`: cluster.bootstrap_expect is 0.".into()
                }
            };
        }
        let candidates = self.candidates();
        if let Some((id, one, other)) = candidates.duplicate {
            return format!(
                "The node id {id} is used at {one} and at {other}. Give one of the two nodes another node.id."
            );
        }
        let expected = self.expected();
        if candidates.founders.len() < expected {
            return format!(
                "Waiting for more nodes: {} of {expected} are present (cluster.bootstrap_expect).",
                candidates.founders.len()
            );
        }
        let missing = candidates
            .founders
            .keys()
            .filter(|name| **name != *self.me() && !self.has_granted(name));
        let missing: Vec<_> = missing.map(|name| name.id.as_str()).collect();
        format!("Waiting for {} to agree to form the cluster.", join_names(&missing, "and"))
    }

    fn has_granted(&self, name: &NodeName) -> bool {
        self.granted.contains(name)
    }

    /// The number of nodes that form a cluster.
    fn expected(&self) -> usize {
        usize::try_from(self.config.bootstrap_expect.max(1)).unwrap_or(usize::MAX)
    }

    /// The seed with the lowest id, of those that have responded.
    fn lowest_seed(&self) -> Option<&NodeName> {
        self.contacts.seeds().filter_map(|(_, seed)| seed.name.as_ref()).min()
    }

    /// Whether this node is the one that proposes a cluster.
    fn is_proposer(&self) -> bool {
        if self.is_init_requested || self.own_formation().is_some() {
            return true;
        }
        let is_alone = self.config.seeds.is_empty();
        self.config.bootstrap_expect > 0 && (is_alone || self.lowest_seed() == Some(self.me()))
    }

    /// Whether a formation can begin: every seed has responded, names are resolved, every address was contacted, enough
    /// nodes are present, and no seed has granted another formation.
    fn can_begin(&self) -> bool {
        let candidates = self.candidates();
        self.contacts.seeds().all(|(_, seed)| seed.name.is_some())
            && self.waiting_for_dns().is_none()
            && self.contacts.all().all(|(_, contact)| contact.is_tried)
            && candidates.duplicate.is_none()
            && candidates.founders.len() >= self.expected()
            && self.other_seeds().all(|name| {
                self.contacts.node(name).is_none_or(|node| node.introduction.grant.is_none())
            })
    }

    /// Begins a formation: this node grants it to itself, durably.
    fn begin(&mut self) {
        let cluster_id = ClusterId(self.random.bits());
        let (proposer, peer) = (self.me().clone(), self.config.me.peer.clone());
        let grant = Some(Grant { cluster_id, proposer, peer });
        self.persist(FormationState { grant, ..FormationState::default() }, None);
    }

    /// Decides the formation if all founders have granted it. Otherwise makes sure that all of them are contacted.
    fn propose(&mut self) {
        let Some(own) = self.own_formation() else { return };
        let candidates = self.candidates();
        if let Some((id, one, other)) = candidates.duplicate {
            self.warn(format!(
                "The node id {id} is used at {one} and at {other}, with different data directories. No cluster is formed until one of the two nodes has another node.id, or is stopped."
            ));
            return;
        }
        let is_enough = candidates.founders.len() >= self.expected();
        let record = self.record_of(own.cluster_id, candidates);
        let Some(record) = record.filter(|_| is_enough) else { return };
        let others = || record.founders.iter().filter(|founder| founder.name != *self.me());
        let has_all_seeds = self.contacts.seeds().all(|(_, seed)| {
            seed.name.as_ref().is_some_and(|name| record.number_of(name).is_some())
        });
        if has_all_seeds && others().all(|founder| self.has_granted(&founder.name)) {
            let grant = self.state.grant.clone();
            self.persist(FormationState { grant, formed: Some(record), joined: None }, None);
            return;
        }
        let addresses: Vec<_> = others().map(|founder| founder.peer.clone()).collect();
        for address in addresses {
            self.contacts.add(&address, self.now);
        }
    }

    fn other_seeds(&self) -> impl Iterator<Item = &NodeName> {
        let seeds = self.contacts.seeds().filter_map(|(_, seed)| seed.name.as_ref());
        seeds.filter(|name| **name != *self.me())
    }

    fn record_of(&self, cluster_id: ClusterId, candidates: Candidates) -> Option<FormationRecord> {
        if candidates.duplicate.is_some() {
            return None;
        }
        let founders = candidates.founders.into_values().collect();
        FormationRecord::new(cluster_id, self.config.settings, founders).ok()
    }

    /// This node, every seed, and all other known nodes that are present and available.
    fn candidates(&self) -> Candidates {
        let now = self.now;
        let is_seed = |node: &KnownNode| {
            let name = &node.introduction.node.name;
            self.other_seeds().any(|seed| seed == name)
        };
        let has_granted = |node: &KnownNode| self.has_granted(&node.introduction.node.name);
        let is_considered =
            |node: &&KnownNode| node.is_present(now) || has_granted(node) || is_seed(node);
        let mut candidates = Candidates { founders: BTreeMap::new(), duplicate: None };
        let me = &self.config.me;
        candidates.founders.insert(me.name.clone(), me.clone());
        for known in self.contacts.nodes().filter(is_considered) {
            let node = &known.introduction.node;
            if known.introduction.cluster_id.is_some() && !is_seed(known) {
                continue;
            }
            let other = self.contacts.nodes().find(|other| {
                let other_name = &other.introduction.node.name;
                other_name.id == node.name.id && *other_name != node.name && is_considered(other)
            });
            match other {
                // The absent one existed before the node's disk was wiped.
                Some(other) if other.is_present(now) && !known.is_present(now) => continue,
                Some(other) if other.is_present(now) => {
                    let (one, other) = (node.peer.clone(), other.introduction.node.peer.clone());
                    candidates.duplicate = Some((node.name.id.clone(), one, other));
                }
                _ => {}
            }
            let is_silent = self.contacts.silent_for(&node.peer, now) >= PRESENT_FOR;
            if is_seed(known) || has_granted(known) || !(known.has_refused(now) || is_silent) {
                candidates.founders.insert(node.name.clone(), node.clone());
            }
        }
        candidates
    }
}
