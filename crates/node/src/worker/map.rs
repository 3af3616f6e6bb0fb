//! Passes a new map of the cluster to the parts that depend on the map. This file owns no state.

use std::sync::Arc;

use ringfort_cluster::control::{ClusterMap, ReadsBy};
use ringfort_placement::ShardPlacement;
use ringfort_raft::{Reads, Settings};
use ringfort_request::redis::Events;
use ringfort_types::{Epoch, GroupId, Monotonic, NodeNumber, ShardId};

use super::{LEADERLESS_TIMEOUTS, Worker};

impl Worker {
    /// Returns a node, and an epoch by which it routed requests, that this node's member has to know ([`crate::Member::handle_epoch`]).
    /// Each node is returned once until it sends another such request.
    pub fn poll_epoch_heard(&mut self) -> Option<(NodeNumber, Epoch)> {
        self.placement.epochs.pop_first()
    }

    /// Handles a newer map of the cluster.
    pub fn handle_map(&mut self, map: &Arc<ClusterMap>) {
        if self.quotas.define(map.quotas(), self.config.shards) {
            self.redis.set_quotas(Arc::clone(map.quotas()));
            for group in self.replicas.groups().to_vec() {
                let Ok(open) = self.replicas.get_mut(group) else { continue };
                open.replica.mark_usage_changed();
                self.count_usage(group, std::iter::empty());
            }
        }
        let is_first = !self.placement.is_known;
        let earlier = self.placement.map.replace(Arc::clone(map));
        // Only a map in which nothing but replicas has moved shares placements with an earlier one.
        if let Some(earlier) = earlier
            && map.groups().zip(earlier.groups()).any(|((_, new), (_, old))| new.is_copy_of(old))
        {
            return self.handle_moves(map, &earlier);
        }
        self.placement.due = false;
        self.replicas.set_proposal_header(
            map.settings().feature_level,
            Events(map.settings().keyspace_events),
        );
        self.snapshot_rate.set_rate(match map.settings().balancer.bytes_per_second {
            0 => self.config.snapshot_bytes_per_second,
            of_node => (of_node / u64::from(self.config.workers)).max(1),
        });
        self.handle_placements(map.epoch(), map.shards());
        // Members that hold no shard are nodes as well.
        let members = map.members().map(|member| member.number);
        self.placement.nodes.extend(members.filter(|number| *number != self.config.node));
        self.stores().place(GroupId::CATALOG, map.catalog(), is_first, true);
    }

    /// Handles the groups whose placement has changed since an earlier map.
    fn handle_moves(&mut self, map: &ClusterMap, earlier: &ClusterMap) {
        self.forwarder.handle_map(map.epoch(), map.shards());
        self.forwarder.due = true;
        for ((group, new), (_, old)) in map.groups().zip(earlier.groups()) {
            if !new.is_copy_of(old) {
                self.stores().place(group, new, false, true);
            }
        }
        // A removed node is expected until its last replica is replaced.
        let holds = |node: &NodeNumber| {
            map.shards()
                .iter()
                .flat_map(ShardPlacement::replicas)
                .any(|replica| replica.id.node() == *node)
        };
        self.placement.nodes.retain(|node| map.member(*node).is_some() || holds(node));
    }

    /// Handles a newer map's placements of shards, in order.
    pub fn handle_placements(&mut self, epoch: Epoch, shards: &[ShardPlacement]) {
        self.forwarder.handle_map(epoch, shards);
        let holders = shards.iter().flat_map(ShardPlacement::replicas);
        self.placement.nodes = holders.map(|replica| replica.id.node()).collect();
        self.placement.nodes.remove(&self.config.node);
        self.forwarder.due = true;
        let is_first = !std::mem::replace(&mut self.placement.is_known, true);
        for (shard, placement) in (0..).map(ShardId).zip(shards) {
            let group = GroupId::of_shard(shard);
            self.stores().place(group, placement, is_first, true);
        }
    }

    /// Gives all replicas, and those created later, the timeouts and the way of reading that the cluster has set.
    pub(in crate::worker) fn tick_timing(&mut self, now: Monotonic) {
        let Some(map) = self.placement.map() else { return };
        let (timing, reads) = (map.sites().timing, raft_reads(map.settings().reads));
        let raft = &mut self.replicas.settings.raft;
        let formed = *self.placement.formed.get_or_insert(*raft);
        let timed = timing
            .map_or(formed, |timing| formed.with_timing(timing.heartbeat, timing.election_timeout));
        let new = Settings { reads, ..timed };
        if new == *raft {
            return;
        }
        *raft = new;
        self.forwarder.set_leaderless_max(new.election_timeout * LEADERLESS_TIMEOUTS);
        for group in self.replicas.groups().to_vec() {
            if let Ok(open) = self.replicas.get_mut(group) {
                open.replica.set_timing(now, &new);
            }
        }
    }
}

fn raft_reads(reads: ReadsBy) -> Reads {
    if reads == ReadsBy::Lease { Reads::Lease } else { Reads::Index }
}
