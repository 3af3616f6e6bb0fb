//! The budget and the results of the work for quotas in one turn of a worker.

use ringfort_engine::StorageEngine;
use ringfort_replica::{MachineError, Replica};
use ringfort_types::{GroupId, Monotonic, ShardId};

use crate::worker::Replicas;

pub(super) struct Turn<'a> {
    pub(super) now: Monotonic,
    pub(super) replicas: &'a mut Replicas,
    /// The number of records that counts and hands may still read.
    pub(super) rows_left: usize,
    pub(super) has_proposed: bool,
    /// The shards whose Raft groups have refused a proposal since the last tick.
    pub(super) refusing: &'a mut Vec<ShardId>,
    /// The replicas that must stop.
    pub(super) failures: Vec<(GroupId, MachineError)>,
}

impl Turn<'_> {
    /// Runs work that may propose an entry. `None` means that the replica is closed, or takes no proposal at the moment.
    pub(super) fn with_replica<T>(
        &mut self,
        shard: ShardId,
        work: impl FnOnce(&mut Replica, &mut dyn StorageEngine, &mut usize) -> Result<T, MachineError>,
    ) -> Option<T> {
        let group = (!self.refusing.contains(&shard)).then(|| GroupId::of_shard(shard))?;
        let worked = self.replicas.update(group, |open, engine| {
            let proposed = open.replica.proposals().load().proposed;
            let result = work(&mut open.replica, engine, &mut self.rows_left);
            let proposals = open.replica.proposals();
            (result, proposals.load().proposed > proposed, proposals.is_refusing())
        });
        let (result, has_proposed, is_refused) = worked.ok()?;
        self.refusing.extend(is_refused.then_some(shard));
        if has_proposed || is_refused {
            self.has_proposed = true;
            self.replicas.mark_dirty(group);
        }
        result.map_err(|error| self.failures.push((group, error))).ok()
    }
}
