//! Schedules the steps in which leaders count the existing keys of Redis databases. Afterwards `DBSIZE` reads a counter.

use std::collections::BTreeSet;

use ringfort_replica::Replica;
use ringfort_types::GroupId;

use crate::worker::Replicas;

pub(in crate::worker) struct Counting {
    /// A shard with at most so many keys needs no counter, because one step lists them all.
    keys_max: usize,
    pub(super) groups: BTreeSet<GroupId>,
    /// The groups whose Raft has refused a step since the last tick.
    pub(super) refusing: BTreeSet<GroupId>,
}

impl Counting {
    pub(super) fn new(keys_max: usize) -> Self {
        Self { keys_max, groups: BTreeSet::new(), refusing: BTreeSet::new() }
    }

    /// Looks at a replica that has applied entries or has run programs.
    #[inline]
    pub(in crate::worker) fn note(&mut self, group: GroupId, replica: &Replica) {
        if replica.has_to_count_database(self.keys_max) {
            self.groups.insert(group);
        }
    }

    /// Returns whether a turn has work to do.
    pub(super) fn handle_tick(&mut self) -> bool {
        self.refusing.clear();
        !self.groups.is_empty()
    }

    /// The groups that take a step in this turn.
    pub(super) fn due(&mut self, replicas: &Replicas) -> BTreeSet<GroupId> {
        let has_to_count = |replica: &Replica| replica.has_to_count_database(self.keys_max);
        self.groups.retain(|group| replicas.replica(*group).is_some_and(has_to_count));
        &self.groups - &self.refusing
    }
}
