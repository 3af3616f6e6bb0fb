//! The [room](crate::room) of the nodes that receive replicas: which moves may begin, which have to stop, and what the others wait for.
//!
//! Nodes announce their room once a second, and a move shows in it only as its data arrives. So each move has a *promise* of its whole size
//! until it is complete and the receiver has announced again.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_placement::{Fit, Role};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use super::super::catalog::GroupRecord;
use super::super::cluster_map::ClusterMap;
use super::super::report::GroupProgress;
use crate::room::{Lack, NodeRoom, Resource};

/// Data that has arrived shows in the receiver's room within this time.
const SHOWS_AFTER: Duration = Duration::from_secs(2);
/// A node whose moves were stopped receives nothing for this long. Its room is back at once, and the same move would fill it again.
const PAUSE_AFTER_STOP: Duration = Duration::from_secs(15);

/// A shard waits for a desired node that lacks room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::control) struct Shortage {
    pub(in crate::control) node: NodeNumber,
    pub(in crate::control) lack: Lack,
}

impl Shortage {
    /// The shortage as a sentence.
    pub(in crate::control) fn describe(&self, map: &ClusterMap) -> String {
        let node = map.name_of(self.node).map_or_default(|id| id.to_string());
        let why = match self.lack.bytes {
            Some(bytes) => {
                format!("it needs {} MiB more for the next one", bytes.div_ceil(1 << 20))
            }
            None => "a move was stopped before the node was full".to_owned(),
        };
        format!("node {node} has too little {} for its replicas: {why}", self.lack.resource)
    }
}

/// What is known about the room of receivers.
#[derive(Clone, Debug, Default)]
pub(super) struct Receivers {
    /// The nodes whose room is known. `None`: the host measures nothing, and every replica fits.
    rooms: Option<BTreeMap<NodeNumber, NodeRoom>>,
    /// The size of each move, and when it was last seen incomplete.
    promises: BTreeMap<(NodeNumber, GroupId), (u64, Monotonic)>,
    /// What each node with stopped moves had used up, and when.
    stopped: BTreeMap<NodeNumber, (Resource, Monotonic)>,
    shortages: BTreeMap<GroupId, Shortage>,
    /// When each node last had a shortage.
    reported: BTreeMap<NodeNumber, Monotonic>,
}

impl Receivers {
    pub(super) fn set_rooms(&mut self, rooms: BTreeMap<NodeNumber, NodeRoom>) {
        self.rooms = Some(rooms);
    }

    /// What a group waited for in the last pass.
    pub(super) fn shortage(&self, group: GroupId) -> Option<Shortage> {
        self.shortages.get(&group).copied()
    }

    /// Looks at the shards that have leaders, at the start of a pass. Returns shortages of nodes that have had none lately.
    pub(super) fn observe(
        &mut self,
        now: Monotonic,
        shards: &[(GroupId, &GroupRecord, &GroupProgress)],
    ) -> Vec<Shortage> {
        self.promises.retain(|_, (_, at)| now.since(*at) < SHOWS_AFTER);
        self.stopped.retain(|_, (_, at)| now.since(*at) < PAUSE_AFTER_STOP);
        self.reported.retain(|_, at| now.since(*at) < PAUSE_AFTER_STOP);
        for (group, record, progress) in shards {
            for id in new_replicas(record) {
                if !progress.learners.iter().any(|learner| learner.id == id && learner.follows) {
                    self.promise(now, id.node(), *group, progress);
                    if !record.desired.contains(&id.node()) {
                        self.extend_pauses(now, record);
                    }
                }
                if let Some(resource) = self.room(id.node()).and_then(|room| room.used_up()) {
                    self.stopped.insert(id.node(), (resource, now));
                }
            }
        }
        let shortage = |(group, record, progress): &(GroupId, &GroupRecord, &GroupProgress)| {
            let mut missing = record.desired.iter().filter(|node| !holds(record, **node));
            missing.find_map(|&node| {
                Some((*group, Shortage { node, lack: self.lack(node, record, progress)? }))
            })
        };
        self.shortages = shards.iter().filter_map(shortage).collect();
        let shortages = self.shortages.values().copied();
        shortages.filter(|shortage| self.reported.insert(shortage.node, now).is_none()).collect()
    }

    /// Whether a shard fits on a node. Promises only rank the nodes: a move that has to wait for others needs no stand-in yet.
    pub(super) fn fit(
        &self,
        node: NodeNumber,
        record: &GroupRecord,
        progress: &GroupProgress,
    ) -> Fit {
        if self.lack(node, record, progress).is_some() {
            return Fit::Lacks;
        }
        if receives(record, node) {
            return Fit::Begun;
        }
        let left = |room: NodeRoom| Fit::Room(room.free().saturating_sub(self.promised(node)));
        self.room(node).map_or(Fit::Unknown, left)
    }

    /// Whether a move may begin beside those under way.
    pub(super) fn admits(&self, node: NodeNumber, progress: &GroupProgress) -> bool {
        let fits = |room: NodeRoom| room.lack(progress, self.promised(node)).is_none();
        self.room(node).is_some_and(fits)
    }

    /// Keeps room for a move.
    pub(super) fn promise(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        group: GroupId,
        progress: &GroupProgress,
    ) {
        self.promises.insert((node, group), (progress.room_bytes, now));
    }

    /// Keeps the stopped nodes of a shard waiting while a stand-in receives it. Its unfinished copy would be discarded for them.
    fn extend_pauses(&mut self, now: Monotonic, record: &GroupRecord) {
        for node in record.desired.iter().filter(|node| !holds(record, **node)) {
            self.stopped.entry(*node).and_modify(|(_, at)| *at = now);
        }
    }

    fn lack(
        &self,
        node: NodeNumber,
        record: &GroupRecord,
        progress: &GroupProgress,
    ) -> Option<Lack> {
        let before = || self.room(node)?.lack(progress, 0);
        match (self.stopped.get(&node), receives(record, node)) {
            (Some((resource, _)), _) => Some(Lack { resource: *resource, bytes: None }),
            (None, true) => None,
            (None, false) => before(),
        }
    }

    fn room(&self, node: NodeNumber) -> Option<NodeRoom> {
        self.rooms.as_ref().map_or(Some(NodeRoom::UNLIMITED), |rooms| rooms.get(&node).copied())
    }

    fn promised(&self, node: NodeNumber) -> u64 {
        let promises = self.promises.range((node, GroupId(0))..=(node, GroupId(u32::MAX)));
        promises.fold(0, |sum, (_, (bytes, _))| sum.saturating_add(*bytes))
    }
}

/// The learners, also a pending one, on nodes that have no voter.
fn new_replicas(record: &GroupRecord) -> impl Iterator<Item = ReplicaId> {
    let all = record.replicas.iter().map(|replica| replica.id);
    all.chain(record.pending.map(|pending| pending.id)).filter(|id| !holds(record, id.node()))
}

fn receives(record: &GroupRecord, node: NodeNumber) -> bool {
    new_replicas(record).any(|id| id.node() == node)
}

/// Whether a node has a voter, even a damaged one.
fn holds(record: &GroupRecord, node: NodeNumber) -> bool {
    let mut replicas = record.replicas.iter();
    replicas.any(|replica| replica.role == Role::Voter && replica.id.node() == node)
}

#[cfg(test)]
mod tests {
    use super::super::super::catalog::PendingLearner;
    use super::*;

    #[test]
    fn a_stopped_node_waits_until_its_stand_in_has_the_shard() {
        let (stopped, stand_in) = (NodeNumber(1), NodeNumber(2));
        let pending = Some(PendingLearner { id: ReplicaId::new(7, stand_in), replaces: None });
        let record = GroupRecord { desired: vec![stopped], pending, ..GroupRecord::default() };
        let progress = GroupProgress::default();
        let mut receivers = Receivers::default();
        receivers.stopped.insert(stopped, (Resource::Memory, Monotonic(0)));
        let at = |seconds| Monotonic(0) + Duration::from_secs(seconds);
        for seconds in 0..60 {
            receivers.observe(at(seconds), &[(GroupId(1), &record, &progress)]);
            assert_eq!(receivers.fit(stopped, &record, &progress), Fit::Lacks);
        }
        receivers.observe(at(80), &[]);
        assert_ne!(receivers.fit(stopped, &record, &progress), Fit::Lacks);
    }
}
