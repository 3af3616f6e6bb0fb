//! Gives the leaderships of a slow node to faster ones, and those of a node with a full disk to nodes with space. This part owns since
//! when the disk is full.
//!
//! | this node | hands a group to a replica that is caught up, on a node |
//! | --- | --- |
//! | is slow | that is clearly faster |
//! | refuses puts | that has space for puts |
//! | refuses deletes too | that has space for puts, or else for deletes |
//!
//! Without such a node the leader stays. A node that is only mildly slow also finishes a long snapshot first.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{GroupId, Monotonic, NodeNumber};

use super::transfers::Transfers;

/// A tick begins at most this many transfers.
const TRANSFERS_PER_TICK: usize = 64;
/// A group is not transferred again within this time: it accepts no writes while a transfer fails.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Leaders leave a disk that is still, or again, full after this time. A flush takes space for a moment, and equal disks fill up together.
const FULL_FOR: Duration = Duration::from_secs(1);
/// A full disk is forgotten when it has had space for this long.
const FULL_FORGOTTEN_AFTER: Duration = Duration::from_secs(5);

/// The state of the disk, and the recent transfers.
#[derive(Debug, Default)]
pub(in crate::worker) struct Shedding {
    /// When the disk was first and last seen full.
    full: Option<(Monotonic, Monotonic)>,
    /// When each group was transferred, and to which node.
    begun: BTreeMap<GroupId, (Monotonic, NodeNumber)>,
}

impl Shedding {
    /// Notes whether the disk is full. Returns whether leaders should leave it.
    fn handle_disk(&mut self, now: Monotonic, is_full: bool) -> bool {
        self.full = self.full.filter(|(_, last)| now.since(*last) < FULL_FORGOTTEN_AFTER);
        if !is_full {
            return false;
        }
        let first = self.full.map_or(now, |(first, _)| first);
        self.full = Some((first, now));
        now.since(first) >= FULL_FOR
    }
}

impl Transfers<'_> {
    /// Transfers the groups that this node leads, if it has successors. Among equally good ones, each goes to the one that has received the
    /// fewest.
    pub(in crate::worker) fn tick_shed(&mut self, shedding: &mut Shedding, now: Monotonic) {
        // A node that evicts has little space at any time, and makes more.
        let makes_room = self.disk.eviction.is_on() && !self.disk.headroom().is_short();
        let is_full = self.disk.is_full(self.now) && !makes_room;
        let nodes = &self.leaders.slow_nodes;
        let is_full = shedding.handle_disk(now, is_full);
        shedding.begun.retain(|_, (at, _)| now.since(*at) < RETRY_AFTER);
        if !is_full && nodes.successors.is_empty() {
            return;
        }
        let mut received = BTreeMap::<NodeNumber, usize>::new();
        for (_, node) in shedding.begun.values() {
            *received.entry(*node).or_default() += 1;
        }
        let mut left = TRANSFERS_PER_TICK;
        for group in self.replicas.groups().to_vec() {
            let Ok(open) = self.replicas.get(group) else { continue };

            if left == 0 || !open.replica.leads() || shedding.begun.contains_key(&group) {
                continue;
            }
            if !is_full && !nodes.is_urgent && open.replica.raft().is_feeding_peer() {
                continue;
            }
            let voters = open.replica.raft().configuration().voters().iter().copied();
            let able = voters
                .filter(|voter| self.is_successor(voter.node(), group, is_full))
                .filter(|voter| self.follows(group, *voter));
            let drawbacks = |node: NodeNumber| {
                let is_slow = nodes.slow.contains(&node);
                (
                    !self.has_disk_space(node, group),
                    is_slow,
                    self.leader_rank(node),
                    received.get(&node).copied(),
                )
            };
            if let Some(voter) = able.min_by_key(|voter| drawbacks(voter.node()))
                && self.transfer(now, group, voter)
            {
                shedding.begun.insert(group, (now, voter.node()));
                *received.entry(voter.node()).or_default() += 1;
                left -= 1;
            }
        }
    }

    /// Whether another node would accept the puts of a group as its leader.
    pub(super) fn has_disk_space(&self, node: NodeNumber, group: GroupId) -> bool {
        let needed = self.disk.peers.needed(self.now);
        // The first figure is unlimited if the node's memory is full too.
        self.disk.peers.of(node, group) >= needed
            && self.disk.rooms.of(node).is_none_or(|room| room.free_on_disk() >= needed)
    }

    /// Whether a node would lead a group better than this one. `is_full`: leaders should leave this node's disk.
    fn is_successor(&self, node: NodeNumber, group: GroupId, is_full: bool) -> bool {
        let disk = self.disk;
        if node == self.config.node || disk.peers.stops(node) {
            return false;
        }
        let takes_deletes = || !disk.rooms.has_full_log(node) && !disk.peers.is_silent(node);
        let takes_more =
            || self.has_disk_space(node, group) || disk.is_exhausted() && takes_deletes();
        self.leaders.slow_nodes.successors.contains(&node) || is_full && takes_more()
    }
}
