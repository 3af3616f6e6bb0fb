//! Gives the leaderships of a slow node to faster ones. This part owns what the node's member has said about slow nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{GroupId, Monotonic, NodeNumber};

use super::Worker;
use crate::health::SlowNodes;

/// A tick begins at most this many transfers.
const TRANSFERS_PER_TICK: usize = 64;
/// A group is not transferred again within this time: it accepts no writes while a transfer fails.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The slow nodes, and the recent transfers.
#[derive(Debug, Default)]
pub(super) struct Shedding {
    pub(super) nodes: SlowNodes,
    /// When each group was transferred, and to which node.
    begun: BTreeMap<GroupId, (Monotonic, NodeNumber)>,
}

impl<W> Worker<W> {
    /// Sets which nodes are slow.
    pub fn handle_slow_nodes(&mut self, nodes: SlowNodes) {
        self.leaders.shedding.nodes = nodes;
    }

    /// Transfers the groups that this node leads, if it has successors. Each goes to the one that has received the fewest.
    pub(super) fn tick_shed(&mut self, now: Monotonic) {
        let shedding = &mut self.leaders.shedding;
        shedding.begun.retain(|_, (at, _)| now.since(*at) < RETRY_AFTER);
        if shedding.nodes.successors.is_empty() {
            return;
        }
        let staying = shedding.nodes.successors.iter().filter(|of| !self.disk.peers.stops(**of));
        let mut received: BTreeMap<_, usize> = staying.map(|node| (*node, 0)).collect();
        for (_, node) in shedding.begun.values() {
            received.entry(*node).and_modify(|count| *count += 1);
        }
        let mut left = TRANSFERS_PER_TICK;
        for group in self.replicas.groups().to_vec() {
            let Ok(open) = self.replicas.get(group) else { continue };
            if left == 0
                || !open.replica.leads()
                || self.leaders.shedding.begun.contains_key(&group)
            {
                continue;
            }
            let voters = open.replica.configuration().voters().iter().copied();
            let able = voters
                .filter(|voter| received.contains_key(&voter.node()))
                .filter(|voter| self.follows((group, *voter)));
            if let Some(voter) = able.min_by_key(|voter| received[&voter.node()])
                && self.transfer(now, group, voter)
            {
                self.leaders.shedding.begun.insert(group, (now, voter.node()));
                received.entry(voter.node()).and_modify(|count| *count += 1);
                left -= 1;
            }
        }
    }
}
