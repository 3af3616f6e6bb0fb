//! Keeps nodes whose files were deleted from acknowledging writes. Owns which nodes those are.
//!
//! The log of such a node still takes entries, but a restart would not find them.
//!
//! | this node | a group whose other voters are a majority | any other group |
//! | --- | --- | --- |
//! | has lost files, and leads | refuses writes | refuses writes |
//! | has lost files, and follows | drops entries | takes the entries of a leader that refuses writes |
//! | has its files, and leads | accepts writes | refuses writes |
//!
//! A group that refuses writes still commits the entries that reads and backups need, so a backup can save what is in memory.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_raft::{Configuration, Guards, quorum_value};
use ringfort_types::{NodeNumber, ReplicaId};

/// The nodes that have lost files.
#[derive(Debug, Default)]
pub(in crate::worker) struct LostFiles {
    /// This node, if it is one of them.
    own: Option<NodeNumber>,
    /// Those that each other node has announced, if there are any. Only what a node says about itself counts for this node's writes.
    announced: BTreeMap<NodeNumber, BTreeSet<NodeNumber>>,
}

impl LostFiles {
    pub(in crate::worker) fn is_own(&self) -> bool {
        self.own.is_some()
    }

    pub(super) fn handle_own(&mut self, me: NodeNumber) {
        self.own = Some(me);
    }

    /// Handles an announcement. Returns whether this node's own announcement has changed.
    pub(super) fn handle_announced(&mut self, from: NodeNumber, nodes: &[u32]) -> bool {
        let before = self.contains(from);
        let nodes = nodes.iter().filter_map(|node| (*node).try_into().ok().map(NodeNumber));
        match BTreeSet::from_iter(nodes) {
            nodes if nodes.is_empty() => self.announced.remove(&from),
            nodes => self.announced.insert(from, nodes),
        };
        before != self.contains(from)
    }

    /// Forgets all other nodes than these.
    pub(super) fn retain(&mut self, nodes: &BTreeSet<NodeNumber>) {
        self.announced.retain(|node, _| nodes.contains(node));
    }

    /// All nodes that are known to have lost files.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeNumber> {
        self.announced.keys().copied().filter(|node| self.contains(*node)).chain(self.own)
    }

    /// Whether this node, as the leader of a group, refuses writes.
    #[inline]
    pub(super) fn refuses_writes(&self, configuration: &Configuration) -> bool {
        self.is_own()
            || !self.announced.is_empty() && lacks_quorum(configuration, |node| self.contains(node))
    }

    /// Whether this node takes the entries of a group from its leader.
    pub(in crate::worker) fn takes_entries(
        &self,
        leader: NodeNumber,
        configuration: &Configuration,
    ) -> bool {
        let is_refusing =
            |known: &BTreeSet<_>| lacks_quorum(configuration, |it| known.contains(&it));
        !self.is_own() || self.announced.get(&leader).is_some_and(is_refusing)
    }

    fn contains(&self, node: NodeNumber) -> bool {
        self.announced.get(&node).is_some_and(|nodes| nodes.contains(&node))
    }
}

fn lacks_quorum(configuration: &Configuration, has_lost: impl Fn(NodeNumber) -> bool) -> bool {
    let has_files = |id: ReplicaId| !has_lost(id.node());
    quorum_value(configuration, Guards::default(), has_files) == Some(false)
}
