//! Finds the nodes with voters that lack entries which their leaders have flushed. Such a voter usually needs a snapshot, and until then its
//! shard survives one failure less than its placement suggests.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_types::NodeNumber;

use crate::worker::ShardSummary;

/// The lagging nodes that each worker has seen at its last two looks.
///
/// A node counts if it was seen at both: a new leader does not know at first how far its followers are. A node that is down stays unknown and
/// therefore counts, so it is known as lagging before it returns.
#[derive(Debug, Default)]
pub struct Laggards(BTreeMap<usize, [BTreeSet<NodeNumber>; 2]>);

impl Laggards {
    /// Takes a look at the shards of a worker.
    pub fn handle_shards(&mut self, worker: usize, shards: &[ShardSummary]) {
        let mut seen = BTreeSet::new();
        let statuses = shards.iter().filter_map(|shard| shard.status.as_ref());
        for status in statuses.filter(|status| status.base.generation > 0) {
            let peers = status.raft.peers.iter();
            let voters = peers.filter(|peer| status.raft.configuration.is_voter(peer.id));
            let behind = voters.filter(|peer| peer.matched < status.base.applied.index);
            seen.extend(behind.map(|peer| peer.id.node()));
        }
        let [before, last] = self.0.entry(worker).or_default();
        *before = std::mem::replace(last, seen);
    }

    /// The lagging nodes.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<NodeNumber> {
        self.0.values().flat_map(|[before, last]| before.intersection(last)).copied().collect()
    }
}
