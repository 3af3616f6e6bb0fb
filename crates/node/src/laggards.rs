//! Finds the nodes with voters that need a snapshot, receive one, or lack the entries after one. Until such a voter has caught up, its shard
//! survives one failure less than its placement suggests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_types::{Monotonic, NodeNumber, ShardId};

use crate::worker::ShardSummary;

/// A former leader still names the laggards of its shard for this long. By then, all nodes have heard about them from the new leader.
const HANDED_OVER_FOR: Duration = Duration::from_secs(3);

/// The lagging nodes that each worker has seen at its last two looks.
///
/// A node counts if it was seen at both: a new leader does not know at first how far its followers are. A node that is down stays unknown and
/// therefore counts, so it is known as lagging before it returns.
#[derive(Debug, Default)]
pub struct Laggards(BTreeMap<usize, Looks>);

#[derive(Debug, Default)]
struct Looks {
    before: BTreeSet<NodeNumber>,
    last: BTreeSet<NodeNumber>,
    /// The shards that the worker led at its last look.
    led: BTreeSet<ShardId>,
    /// When this node, as the leader of each shard, last knew which voters lag.
    examined: BTreeMap<ShardId, Monotonic>,
    /// When each voter was last seen lagging by this node as its leader.
    seen: BTreeMap<(ShardId, NodeNumber), Monotonic>,
}

impl Laggards {
    /// Takes a look at the shards of a worker.
    pub fn handle_shards(&mut self, now: Monotonic, worker: usize, shards: &[ShardSummary]) {
        let looks = self.0.entry(worker).or_default();
        let led = BTreeSet::from_iter(shards.iter().filter(|it| it.leads).map(|it| it.shard));
        looks
            .seen
            .retain(|(shard, _), at| now.since(*at) < HANDED_OVER_FOR && !led.contains(shard));
        for (shard, status) in shards.iter().filter_map(|it| Some((it.shard, it.status.as_ref()?)))
        {
            let peers = status.raft.peers.iter();
            let voters = peers.filter(|peer| status.raft.configuration.is_voter(peer.id));
            let flushed = (status.base.generation > 0).then_some(status.base.applied.index);
            let behind = voters.filter(|peer| peer.is_far_behind || Some(peer.matched) < flushed);
            looks.seen.extend(behind.map(|peer| ((shard, peer.id.node()), now)));
        }
        let nodes = looks.seen.keys().map(|(_, node)| *node).collect();
        looks.before = std::mem::replace(&mut looks.last, nodes);
        looks.examined.retain(|_, at| now.since(*at) < HANDED_OVER_FOR);
        let suspected = BTreeSet::from_iter(looks.seen.keys().map(|(shard, _)| *shard));
        let known = led.iter().filter(|it| looks.led.contains(it) || !suspected.contains(it));
        looks.examined.extend(known.map(|shard| (*shard, now)));
        looks.led = led;
    }

    /// The shards whose lagging voters are among [`Self::nodes`].
    #[must_use]
    pub fn examined(&self) -> BTreeSet<ShardId> {
        self.0.values().flat_map(|looks| looks.examined.keys()).copied().collect()
    }

    /// The lagging nodes.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<NodeNumber> {
        self.0.values().flat_map(|looks| looks.before.intersection(&looks.last)).copied().collect()
    }
}
