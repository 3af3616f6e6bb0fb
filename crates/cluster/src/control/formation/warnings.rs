//! Messages for the operator: what is wrong, what the node waits for, and what to do.

use std::time::Duration;

use ringfort_types::{ClusterId, Monotonic};

use super::super::formation_record::{FormationRecord, NodeInfo, NodeName};
use super::{Formation, FormationEffect, contacts};

/// A delay of this length is reported.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// The maximum number of warnings. They are remembered, so that each is emitted once.
const WARNINGS_MAX: usize = 256;

impl Formation {
    /// What this node waits for, as a sentence. Empty if it belongs to a cluster.
    #[must_use]
    pub fn waiting_for(&self) -> String {
        if self.state.formed.is_some() {
            return String::new();
        }
        if let Some(cluster) = &self.other_cluster {
            return self.refusal.as_ref().unwrap_or(cluster).clone();
        }
        match &self.state.grant {
            Some(grant) if !self.is_own(grant) => format!(
                "Waiting for node {} at {} to form cluster {}. This node has agreed.",
                grant.proposer.id, grant.peer, grant.cluster_id
            ),
            _ => self.waiting_for_others(),
        }
    }

    pub(super) fn warn(&mut self, warning: String) {
        if self.warned.len() < WARNINGS_MAX && self.warned.insert(warning.clone()) {
            self.effects.push_back(FormationEffect::Warning(warning));
        }
    }

    /// Warns of silent addresses and of the reason why no cluster is formed, if this lasts too long.
    pub(super) fn warn_of_delays(&mut self, now: Monotonic) {
        let is_late = self.since.is_some_and(|since| now.since(since) >= WARN_AFTER);
        if self.state.formed.is_some() || !is_late {
            return;
        }
        let is_silent = |(address, contact): &(&String, &contacts::Contact)| {
            // This node does not contact itself after it has found its own address.
            // DNS may have many outdated addresses.
            !contact.is_hint
                && contact.name.as_ref() != Some(self.me())
                && self.contacts.silent_for(address, now) >= WARN_AFTER
        };
        let silent: Vec<_> =
            self.contacts.all().filter(is_silent).map(|(address, _)| address.clone()).collect();
        for address in silent {
            self.warn(format!(
                "{address} has not answered for {} s. Start the node there, or correct cluster.seeds or the node's listen.advertise_peer.",
                WARN_AFTER.as_secs()
            ));
        }
        self.warn(self.waiting_for());
    }

    /// Stores and reports that another cluster exists. This node then forms none.
    pub(super) fn note_other_cluster(&mut self, description: String) {
        self.warn(description.clone());
        self.other_cluster = Some(description);
    }

    /// Stores that a cluster exists which this node asks to join. That is no reason to warn, unless it lasts.
    fn note_cluster_to_join(&mut self, description: String) {
        if self.other_cluster.is_none() {
            self.effects.push_back(FormationEffect::Notice(description.clone()));
        }
        self.other_cluster = Some(description);
    }

    /// Another node belongs to a cluster.
    pub(super) fn note_cluster_of(&mut self, node: &NodeInfo, cluster_id: ClusterId) {
        self.note_cluster_to_join(format!(
            "Node {} at {} belongs to cluster {cluster_id}. This node forms no other cluster, and asks to join that one.",
            node.name.id, node.peer
        ));
    }

    /// Another node sent the record of a cluster that does not contain this node.
    pub(super) fn note_cluster_without_me(&mut self, record: &FormationRecord, sender: &NodeInfo) {
        let cluster_id = record.cluster_id;
        match record.founder(&self.me().id) {
            Some(_) => self.note_other_cluster(other_incarnation(cluster_id, &self.config.me)),
            None => self.note_cluster_to_join(format!(
                "Cluster {cluster_id}, found at {}, was formed without this node, which asks to join it.",
                sender.peer
            )),
        }
    }

    /// Two nodes belong to different clusters and contact each other.
    pub(super) fn warn_of_wrong_cluster(
        &mut self,
        node: &NodeInfo,
        theirs: ClusterId,
        own: ClusterId,
    ) {
        self.warn(format!(
            "Node {} at {} belongs to cluster {theirs}, and this node to {own}. One of the two has the wrong cluster.seeds, or the data directory of another cluster.",
            node.name.id, node.peer
        ));
    }

    /// A message names another node than its connection proves. The warning does not contain that name, because it
    /// can be any text. Returns the warning.
    pub(super) fn warn_of_wrong_name(&mut self, from: &NodeName) -> String {
        let warning = format!(
            "Node {} sent a message in the name of another node or data directory. The message was refused.",
            from.id
        );
        self.warn(warning.clone());
        warning
    }

    /// Describes another process with this node's id. `is_copy`: it also has the same incarnation.
    pub(super) fn duplicate_node(&self, is_copy: bool, other: &str) -> String {
        let (id, own) = (&self.me().id, &self.config.me.peer);
        if is_copy {
            format!(
                "Node {id} runs at {own} and at {other}, on copies of one data directory. Stop one of them, and empty its data directory."
            )
        } else {
            format!(
                "The node id {id} is used at {own} and at {other}, with different data directories. Give one of the two nodes another node.id."
            )
        }
    }

    /// Describes why this node cannot join a cluster whose record names it.
    pub(super) fn outdated_directory(&self, record: &FormationRecord, sender: &NodeInfo) -> String {
        let agreed = match &self.state.grant {
            Some(grant) => format!("has agreed to form cluster {}", grant.cluster_id),
            None => "has agreed to form no cluster".into(),
        };
        format!(
            "Cluster {} at {} contains this node, but this node {agreed}: its data directory is an old copy. Start the node with the newest one. If that is lost, empty the directory and start with `--replace {}`.",
            record.cluster_id,
            sender.peer,
            self.me().id
        )
    }
}

/// Describes a node that has the id of a founder and another data directory.
pub(super) fn other_incarnation(cluster_id: ClusterId, node: &NodeInfo) -> String {
    format!(
        "Node {id} at {peer} has another data directory than the one that cluster {cluster_id} knows: its disk was wiped or replaced, or a second node has node.id = {id}. Start the node with its original data directory. If that directory is permanently lost, start with `--replace {id}`.",
        id = node.name.id,
        peer = node.peer
    )
}
