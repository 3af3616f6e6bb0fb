//! Schedules the steps in which leaders count the existing keys of Redis databases. Afterwards `DBSIZE` reads a counter.

use std::collections::BTreeSet;

use ringfort_replica::Replica;
use ringfort_types::{GroupId, Monotonic};

use crate::worker::Worker;

pub(in crate::worker) struct Counting {
    /// A shard with at most so many keys needs no counter, because one step lists them all.
    keys_max: usize,
    groups: BTreeSet<GroupId>,
    /// The groups whose Raft has refused a step since the last tick.
    refusing: BTreeSet<GroupId>,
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
}

/// Proposes the next steps. Returns whether a replica has to be polled again.
pub(in crate::worker) fn poll(worker: &mut Worker, now: Monotonic) -> bool {
    let Counting { keys_max, groups, refusing } = &mut worker.redis.counting;
    if groups.is_empty() || worker.disk.is_exhausted() {
        return false;
    }
    let (replicas, mut rows_left) =
        (&mut worker.replicas, worker.config.limits.listing_units_per_turn);
    groups.retain(|group| {
        replicas.get(*group).is_ok_and(|it| it.replica.has_to_count_database(*keys_max))
    });
    let mut has_proposed = false;
    for group in &*groups - &*refusing {
        let counted = worker.replicas.update(group, |open, engine| {
            (open.replica.count_database((engine, now), &mut rows_left), open.replica.is_refusing())
        });
        match counted {
            Ok((Ok(false), _)) | Err(_) => {}
            Ok((Ok(true), is_refused)) => {
                worker.redis.counting.refusing.extend(is_refused.then_some(group));
                worker.replicas.mark_dirty(group);
                has_proposed = true;
            }
            Ok((Err(error), _)) => drop(worker.stores().close(group, &error)),
        }
    }
    has_proposed
}
