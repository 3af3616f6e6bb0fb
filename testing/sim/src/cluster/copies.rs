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
    /// The newest map that any process has had after a turn. The catalog's leader acts on maps that last less than a check's interval.
    map: Option<Arc<ClusterMap>>,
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
    /// The fewest by the maps since the last check. A configuration may have been committed at any time in between.
    desired_lately: Option<usize>,
    /// Since when the group has had too few voters.
    short_since: Option<u64>,
}

/// A group with too few voters for longer than this has lost them by a change.
const SHORT_MAX: u64 = 200 * MILLI;

impl GroupCopies {
    /// Notes how many nodes a new map desires.
    fn note_desired(&mut self, nodes: usize) {
        self.desired_lately = Some(self.desired_lately.map_or(nodes, |fewest| fewest.min(nodes)));
    }

    /// Whether a change has cost the group voters that it still lacks. `desired` is the present number.
    fn is_short(&mut self, now: u64, committed: &Configuration, desired: usize) -> bool {
        let lately = self.desired_lately.replace(desired).unwrap_or(desired);
        self.desired = self.desired.min(lately);
        if !committed.is_joint() && *committed != self.configuration {
            let (before, after) = (self.configuration.voters().len(), committed.voters().len());
            if after < before.min(self.desired) {
                self.short_since = Some(now);
            }
            (self.configuration, self.desired) = (committed.clone(), lately);
        }
        if !committed.is_joint() && committed.voters().len() >= desired {
            self.short_since = None;
        }
        self.short_since.is_some_and(|since| now - since > SHORT_MAX)
    }
}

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

    /// Notes the map of a process after a turn.
    pub(super) fn note_map(&mut self, map: &Arc<ClusterMap>) {
        if self.map.as_ref().is_some_and(|known| known.epoch() >= map.epoch()) {
            return;
        }
        self.map = Some(Arc::clone(map));
        for (group, placed) in map.groups() {
            if let Some(copies) = self.groups.get_mut(&group) {
                copies.note_desired(placed.desired().nodes().len());
            }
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
        let Some(map) = self.copies.map.clone() else { return Ok(()) };
        let is_damaged = self.machines.iter().any(|machine| machine.damaged);
        for (group, placed) in map.groups() {
            let Some(committed) = self.members.committed(group) else { continue };
            let Some(copies) = self.copies.groups.get_mut(&group) else { continue };
            if copies.is_short(self.now, committed, placed.desired().nodes().len()) {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a group of four voters, notes these desired numbers, and says whether it may have three voters while five are desired.
    fn may_shrink(desired_in_between: &[usize]) -> bool {
        let of = |voters: u64| {
            let ids = (1..=voters).map(ReplicaId).collect();
            Configuration::new(ids, Vec::new(), Vec::new(), ReplicaId(4)).unwrap()
        };
        let mut copies = GroupCopies::default();
        assert!(!copies.is_short(0, &of(4), 5));
        desired_in_between.iter().for_each(|nodes| copies.note_desired(*nodes));
        assert!(!copies.is_short(100 * MILLI, &of(3), 5), "a learner may be about to vote");
        !copies.is_short(200 * MILLI + SHORT_MAX, &of(3), 5)
    }

    #[test]
    fn a_map_that_no_check_sees_justifies_a_removal() {
        assert!(may_shrink(&[3, 5]));
        assert!(!may_shrink(&[4, 5]));
        assert!(!may_shrink(&[]));
    }
}
