//! Placement: owns the newest map of the cluster, and creates the replicas that it places on this worker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringfort_cluster::control::{ClusterMap, ReadsBy};
use ringfort_engine::Generation;
use ringfort_placement::ShardPlacement;
use ringfort_raft::{Reads, Settings};
use ringfort_request::redis::Events;
use ringfort_types::{Epoch, FeatureLevel, GroupId, Monotonic, NodeNumber, ReplicaId, ShardId};

use super::removal::UnnamedReplicas;
use super::table::Slot;
use crate::worker::{
    ClosedGroup, LEADERLESS_TIMEOUTS, LifecycleError, RESTORE_LOG, Worker, name_of, reason_of,
};

/// What a worker knows about the placement of all groups.
#[derive(Debug, Default)]
pub(in crate::worker) struct Placement {
    /// The newest map.
    map: Option<Arc<ClusterMap>>,
    /// The settings of Raft before the first map changed them.
    formed: Option<Settings>,
    /// A placement was received since the start.
    is_known: bool,
    /// A step of the map was not possible when the map came, and is tried again.
    due: bool,
    /// Replicas that are here and that the map does not name.
    pub(in crate::worker) unnamed: UnnamedReplicas,
    /// All other nodes of the cluster.
    nodes: BTreeSet<NodeNumber>,
    /// Epochs by which other nodes routed requests, where they differ from this worker's and the node's member has to know: the oldest for
    /// each node.
    epochs: BTreeMap<NodeNumber, Epoch>,
}

/// A replica that was created.
struct Made {
    replica: ReplicaId,
    /// An earlier replica of the group was here.
    replaces_other: bool,
}

impl Placement {
    pub(in crate::worker) fn map(&self) -> Option<&ClusterMap> {
        self.map.as_deref()
    }

    pub(in crate::worker) fn nodes(&self) -> &BTreeSet<NodeNumber> {
        &self.nodes
    }

    /// Makes the next tick try again what was not possible.
    pub(in crate::worker) fn retry(&mut self) {
        self.due = true;
    }

    /// Records the epoch by which another node routed a request; `own` is this worker's. A newer epoch always matters. An older one matters
    /// only if the request was misrouted, which the old map may explain.
    pub(in crate::worker) fn note_epoch(
        &mut self,
        from: NodeNumber,
        epoch: Epoch,
        own: Epoch,
        wrong: bool,
    ) {
        if epoch > own || (epoch < own && wrong) {
            let oldest = self.epochs.entry(from).or_insert(epoch);
            *oldest = epoch.min(*oldest);
        }
    }
}

impl Worker {
    /// Returns a node, and an epoch by which it routed requests, that this node's member has to know ([`crate::Member::handle_epoch`]).
    /// Each node is returned once until it sends another such request.
    pub fn poll_epoch_heard(&mut self) -> Option<(NodeNumber, Epoch)> {
        self.placement.epochs.pop_first()
    }

    /// The cluster's feature level, as far as this worker knows.
    pub(crate) fn active_level(&self) -> FeatureLevel {
        self.replicas.settings.levels.active
    }

    /// Handles a newer map of the cluster.
    pub fn handle_map(&mut self, map: &Arc<ClusterMap>) {
        crate::worker::quotas::define(self, map.quotas());
        let is_first = !self.placement.is_known;
        let earlier = self.placement.map.replace(Arc::clone(map));
        // Only a map in which nothing but replicas has moved shares placements with an earlier one.
        if let Some(earlier) = earlier
            && map.groups().zip(earlier.groups()).any(|((_, new), (_, old))| new.is_copy_of(old))
        {
            return self.handle_moves(map, &earlier);
        }
        self.placement.due = false;
        self.set_proposal_header(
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
        let done = self.handle_placement(GroupId::CATALOG, map.catalog(), is_first);
        self.report_placed(GroupId::CATALOG, done, true);
    }

    /// Handles the groups whose placement has changed since an earlier map.
    fn handle_moves(&mut self, map: &ClusterMap, earlier: &ClusterMap) {
        self.forwarder.handle_map(map.epoch(), map.shards());
        self.forwarder.due = true;
        for ((group, new), (_, old)) in map.groups().zip(earlier.groups()) {
            if !new.is_copy_of(old) {
                let done = self.handle_placement(group, new, false);
                self.report_placed(group, done, true);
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

    /// Makes all replicas of this worker, and those created later, put this feature level and these keyspace events into their entries.
    /// The level never falls, even if an older map arrives later.
    fn set_proposal_header(&mut self, active: FeatureLevel, events: Events) {
        self.replicas.settings.keyspace_events = events;
        let levels = &mut self.replicas.settings.levels;
        let rises = active > levels.active;
        levels.active = levels.active.max(active);
        for group in self.replicas.groups().to_vec() {
            if let Ok(open) = self.replicas.get_mut(group) {
                open.replica.raise_level(active);
                if active >= FeatureLevel::TERM_CHECKS {
                    open.replica.allow_term_checks();
                }
                open.replica.set_keyspace_events(events);
                // A quiescent follower asks for its leader's clock only in a poll.
                if rises {
                    self.replicas.mark_dirty(group);
                }
            }
        }
    }

    /// Tries again the steps of the map that were not possible before.
    pub(in crate::worker) fn tick_map(&mut self) {
        if !std::mem::take(&mut self.placement.due) {
            return;
        }
        if let Some(map) = self.placement.map.clone() {
            for (group, placement) in map.groups() {
                let done = self.handle_placement(group, placement, false);
                self.report_placed(group, done, false);
            }
        }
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
            let done = self.handle_placement(group, placement, is_first);
            self.report_placed(group, done, true);
        }
    }

    /// Reports the replica that was created, or why none could be. With `news` false, a reason that was reported before is not repeated.
    fn report_placed(
        &mut self,
        group: GroupId,
        done: Result<Option<Made>, LifecycleError>,
        news: bool,
    ) {
        let name = name_of(group);
        match done {
            // That a node receives a shard is no news. That it lost one was.
            Ok(Some(made)) if made.replaces_other => {
                let made = made.replica;
                self.messages.push_back(format!("{name}: replica {made} is created again"));
            }
            Err(LifecycleError::UnderWay(_)) => self.placement.due = true,
            Err(error) if news => self.messages.push_back(format!("{name}: {error}")),
            Ok(_) | Err(_) => {}
        }
    }

    /// Handles the newest placement of a group. `is_first` means that none was known since the start. Returns the replica that is created,
    /// if any.
    fn handle_placement(
        &mut self,
        group: GroupId,
        placement: &ShardPlacement,
        is_first: bool,
    ) -> Result<Option<Made>, LifecycleError> {
        if !self.owns(group) {
            return Ok(None);
        }
        self.note_placement(group, placement);
        let node = self.config.node;
        let mut here = placement.replicas().iter().filter(|replica| replica.id.node() == node);
        if let Ok(open) = self.replicas.get(group) {
            let (held, is_blank) = (open.replica.id(), open.replica.configuration().is_blank());
            let voter = here.clone().filter(|replica| replica.is_voter()).map(|replica| replica.id);
            // A damaged log can bring an earlier replica back. Ids rise, so a later voter was here.
            if voter.max().is_some_and(|voter| voter > held || voter == held && is_blank) {
                drop(self.close_for(group, "the replica that voted here is lost".into()));
            }
        }
        let lost = here.clone().find(|replica| replica.is_voter()).map(|voter| voter.id);
        if let (None, Some(replica)) = (self.replicas.slot(group), lost) {
            // A founder knows its groups from the formation. A node that joined learns here that its log has lost one.
            let quarantined = placement.voters().count() > 1;
            let reason = reason_of(quarantined, "its log is missing", RESTORE_LOG);
            let (in_log, generation) = (false, Generation(0));
            let closed = ClosedGroup { replica, reason, quarantined, in_log, generation };
            self.add_closed_group(group, closed);
            // The same placement may name the learner that replaces it.
            let made = self.handle_placement(group, placement, is_first)?;
            return made.map(Some).ok_or(LifecycleError::NotHere(replica));
        }
        if let Some(Slot::Closed(closed)) = self.replicas.slot_mut(group)
            && !closed.quarantined
            && here.clone().any(|replica| replica.id == closed.replica)
            && placement.voters().any(|voter| voter.id != closed.replica)
        {
            closed.quarantine();
            self.replicas.wake(group);
        }
        if let Some(Slot::Closed(closed)) = self.replicas.slot_mut(group)
            && closed.quarantined
        {
            // A voter that the map names here is lost. So is a learner named before this start: it may have become a voter since.
            let lost = here.clone().filter(|replica| is_first || replica.is_voter());
            let lost = lost.map(|replica| replica.id).max().unwrap_or_default();
            closed.replica = closed.replica.max(lost);
        }
        let Some(learner) = here.find(|replica| !replica.is_voter()) else { return Ok(None) };
        let learner = learner.id;
        let held = self.replicas.slot(group).map_or(ReplicaId(0), Slot::replica);
        if held >= learner {
            return Ok(None);
        }
        // Ids rise. If the placement names a newer learner and not the replica that is here, the group has removed that replica.
        let is_member = placement.replicas().iter().any(|replica| replica.id == held);
        let replaces_other = held > ReplicaId(0);
        self.make_replica(group, learner, !is_member)
            .map(|()| Some(Made { replica: learner, replaces_other }))
    }
}

/// Gives all replicas, and those created later, the timeouts and the way of reading that the cluster has set.
pub(in crate::worker) fn tick_timing(worker: &mut Worker, now: Monotonic) {
    let Some(map) = worker.placement.map() else { return };
    let (timing, reads) = (map.sites().timing, raft_reads(map.settings().reads));
    let raft = &mut worker.replicas.settings.raft;
    let formed = *worker.placement.formed.get_or_insert(*raft);
    let timed = timing
        .map_or(formed, |timing| formed.with_timing(timing.heartbeat, timing.election_timeout));
    let new = Settings { reads, ..timed };
    if new == *raft {
        return;
    }
    *raft = new;
    worker.forwarder.set_leaderless_max(new.election_timeout * LEADERLESS_TIMEOUTS);
    for group in worker.replicas.groups().to_vec() {
        if let Ok(open) = worker.replicas.get_mut(group) {
            open.replica.set_timing(now, &new);
        }
    }
}

fn raft_reads(reads: ReadsBy) -> Reads {
    if reads == ReadsBy::Lease { Reads::Lease } else { Reads::Index }
}
