//! Transfers leadership to other nodes before this one stops, so that no request has to wait for an election. It owns no state.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringfort_raft::{Change, Guards, PeerStatus, ReplicationState};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use super::transfers::Transfers;

impl Transfers<'_> {
    pub(in crate::worker) fn hand_over(
        &mut self,
        now: Monotonic,
        reachable: impl Fn(NodeNumber) -> bool,
    ) -> usize {
        let mut transferred: BTreeMap<NodeNumber, usize> = BTreeMap::new();
        let mut left = 0;
        for group in self.replicas.groups().to_vec() {
            let Some(transferee) = self.transferee(group, &reachable, &transferred) else {
                continue;
            };
            left += 1;
            // A transfer is refused if one is under way already.
            if self.transfer(now, group, transferee) {
                *transferred.entry(transferee.node()).or_default() += 1;
            }
        }
        left
    }

    /// The voter that takes over before these changes remove this node's replica, which leads the group. `None` if it stays, or if no voter
    /// that stays has everything that is committed.
    pub(in crate::worker) fn successor(
        &self,
        group: GroupId,
        changes: &[Change],
    ) -> Option<ReplicaId> {
        let replica = &self.replicas.get(group).ok()?.replica;
        let next = replica.raft().configuration().begin(changes, Guards::default()).ok()?.leave();
        if next.is_voter(replica.id()) {
            return None;
        }
        let raft = replica.status().raft;
        let has_all = |peer: &PeerStatus| {
            peer.state == ReplicationState::Replicate && peer.matched >= raft.commit
        };
        let is_ready = |change: &Change| match change {
            Change::Promote(id) => raft.peers.iter().any(|peer| peer.id == *id && has_all(peer)),
            _ => true,
        };
        // Until then nothing changes, and a new leader would have to begin with the learner again.
        if !changes.iter().all(is_ready) {
            return None;
        }
        let follows = |peer: &&PeerStatus| {
            has_all(peer)
                && next.is_voter(peer.id)
                && raft.configuration.is_voter(peer.id)
                && !self.disk.peers.is_silent(peer.id.node())
        };
        let rank = |peer: &&PeerStatus| (Reverse(self.leader_rank(peer.id.node())), peer.matched);
        raft.peers.iter().filter(follows).max_by_key(rank).map(|peer| peer.id)
    }

    /// The voter that a group should be transferred to; `None` if this node does not lead the group, or no other voter can be reached.
    fn transferee(
        &self,
        group: GroupId,
        reachable: &impl Fn(NodeNumber) -> bool,
        transferred: &BTreeMap<NodeNumber, usize>,
    ) -> Option<ReplicaId> {
        let open = self.replicas.get(group).ok().filter(|open| open.replica.leads())?;
        let status = open.replica.status().raft;
        let voters = status
            .peers
            .iter()
            .filter(|peer| status.configuration.is_voter(peer.id) && reachable(peer.id.node()));
        let got = |node| transferred.get(&node).copied().unwrap_or_default();
        let rank = |peer: &&PeerStatus| {
            let node = peer.id.node();
            let is_well =
                !self.leaders.slow_nodes.slow.contains(&node) && self.has_disk_space(node, group);
            let is_ready = is_well && peer.matched >= status.commit;
            (is_ready.then(|| Reverse(self.leader_rank(node))), peer.matched, Reverse(got(node)))
        };
        voters.max_by_key(rank).map(|peer| peer.id)
    }
}
