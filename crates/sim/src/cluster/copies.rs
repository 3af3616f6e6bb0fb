//! Checks that changes of the members lose no copy: a group never has fewer voters than before and after a change, a
//! majority of them has everything that is committed, and a replica is deleted only after its group has removed it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringfort_cluster::control::ClusterMap;
use ringfort_raft::Configuration;
use ringfort_types::{GroupId, Index, ReplicaId};

use super::Run;
use super::mix::MILLI;
use super::node::ClusterNode;
use super::report::Violation;

/// The copies of all groups.
#[derive(Debug, Default)]
pub(super) struct Copies {
    groups: BTreeMap<GroupId, GroupCopies>,
    /// Replicas that were deleted since the last check.
    deleted: Vec<(GroupId, ReplicaId)>,
    /// The newest map of a process that has ended. The catalog's leader may have acted on it before any check saw it.
    map_of_ended: Option<Arc<ClusterMap>>,
}

#[derive(Debug, Default)]
struct GroupCopies {
    /// The replicas that exist, and up to which index their logs are durable.
    durable: BTreeMap<ReplicaId, Index>,
    /// The highest known commit index.
    commit: Index,
    /// The newest final configuration that is committed.
    configuration: Configuration,
    /// The fewest nodes that should have held the group since that configuration was committed.
    desired: usize,
    /// Since when the group has had too few voters.
    short_since: Option<u64>,
}

/// A group with too few voters for longer than this has lost them by a change.
const SHORT_MAX: u64 = 200 * MILLI;

impl Copies {
    /// Notes the replicas of a process.
    pub(super) fn note(&mut self, node: usize, process: &ClusterNode) {
        for (group, _, status) in process.members() {
            let copies = self.groups.entry(group).or_default();
            copies.commit = copies.commit.max(status.commit);
        }
        let held = process.held();
        for (group, copies) in &mut self.groups {
            let held = held.get(group).map(|held| held.replica);
            let is_gone = |replica: &ReplicaId| {
                usize::from(replica.node().0) == node && Some(*replica) != held
            };
            let gone = copies.durable.extract_if(.., |replica, _| is_gone(replica));
            self.deleted.extend(gone.map(|(replica, _)| (*group, replica)));
            if let (Some(held), Some(durable)) = (held, process.durable(*group)) {
                copies.durable.insert(held, durable);
            }
        }
    }

    /// Notes the map of a process that ends.
    pub(super) fn note_end(&mut self, map: &Arc<ClusterMap>) {
        if self.map_of_ended.as_ref().is_none_or(|known| known.epoch() < map.epoch()) {
            self.map_of_ended = Some(Arc::clone(map));
        }
    }

    /// Notes what a removed node has made durable. Until its group has replaced it, a leader with an old map may still count on it.
    pub(super) fn note_removed(&mut self, process: &ClusterNode) {
        for (group, held) in process.held() {
            let copies = self.groups.get_mut(&group);
            if let Some(known) = copies.and_then(|copies| copies.durable.get_mut(&held.replica)) {
                *known = process.durable(group).unwrap_or_default().max(*known);
            }
        }
    }
}

impl Run {
    pub(super) fn check_copies(&mut self) -> Result<(), Violation> {
        for node in 0..self.machines.len() {
            let Some(process) = self.machines[node].original() else { continue };
            if self.is_member(node) {
                self.members.note(process);
                self.copies.note(node, process);
            } else {
                self.copies.note_removed(process);
            }
        }
        let broken = |name, what| Err(Violation { name, what });
        for (group, replica) in std::mem::take(&mut self.copies.deleted) {
            let is_excused = self.machines[usize::from(replica.node().0)].damaged;
            let committed = self.members.committed(group);
            if committed.is_some_and(|known| known.contains(replica)) && !is_excused {
                let what = format!("replica {replica} of group {group}, a member of {committed:?}");
                return broken("only_removed_replicas_are_deleted", what);
            }
        }
        let maps = self.newest.map().into_iter().chain(&self.copies.map_of_ended);
        let Some(map) = maps.max_by_key(|map| map.epoch()).cloned() else { return Ok(()) };
        let is_damaged = self.machines.iter().any(|machine| machine.damaged);
        for (group, placed) in map.groups() {
            let Some(committed) = self.members.committed(group) else { continue };
            let Some(copies) = self.copies.groups.get_mut(&group) else { continue };
            let desired = placed.desired().nodes().len();
            copies.desired = copies.desired.min(desired);
            if !committed.is_joint() && *committed != copies.configuration {
                let (before, after) =
                    (copies.configuration.voters().len(), committed.voters().len());
                if after < before.min(copies.desired) {
                    copies.short_since = Some(self.now);
                }
                copies.configuration = committed.clone();
                copies.desired = desired;
            }
            if !committed.is_joint() && committed.voters().len() >= desired {
                copies.short_since = None;
            }
            if copies.short_since.is_some_and(|since| self.now - since > SHORT_MAX) {
                let what = format!("group {group} has only {committed}");
                return broken("changes_keep_copies", what);
            }
            let is_complete = |replica: &&ReplicaId| {
                copies.durable.get(replica).is_some_and(|durable| *durable >= copies.commit)
            };
            // The group leaves a joint configuration as soon as that is committed. From then on, the new half decides.
            let voters = committed.voters();
            let has_copies = 2 * voters.iter().filter(is_complete).count() > voters.len();
            if !has_copies && !is_damaged && copies.commit > Index(0) {
                let what = format!("group {group}, {committed}: {copies:?}");
                return broken("committed_entries_have_copies", what);
            }
        }
        Ok(())
    }
}
