//! Creates and removes replicas while a worker runs.
//!
//! ```text
//!             create_replica                       durable
//!   (nothing) ──────────────▶ creating ──────────────────────▶ open, blank: it joins as a learner
//!   quarantined, removed ───▶ creating     Drop and Create in one submission
//!   open, quarantined ──────▶ removing ──────────────────────▶ (nothing)     Drop; its store and files are removed then
//!             drop_replica
//! ```
//!
//! # When a replica is created, and when it is removed
//!
//! A worker creates a replica only when the catalog's record of the shard asks for it, never because of a Raft message. A message may be
//! older than the removal of the replica that it was sent to, and a replica created for it would be blank where its predecessor had voted.
//! The record names the learner and the replica that it replaces. It follows the group's own committed configuration, so the group has a
//! quorum that will send the learner its state.
//!
//! - *Each id is created once, durably.* Ids rise within a group, and a worker creates a replica only under an id above the one that it
//!   holds. The replica does not exist before its creation is durable, so it cannot forget anything that it has said or promised. The
//!   catalog names an id until it learns that the replica is here, and never an id that it has seen removed.
//! - *A replica is removed only on proof* that the group has removed it: the catalog has seen a committed configuration without the id
//!   ([`ringfort_raft::Group::committed_configuration`]; one that is not committed may be rolled back). A record that names a later learner of this node
//!   without the replica that is here is such a proof. Otherwise the worker asks the group's other replicas ([`removal`](crate::worker::replicas::removal)).
//! - *A quarantined replica is the exception.* It is replaced in place although the configuration still names it, because a node can have
//!   only one replica of a group. Until the next start it is silent, whether or not its files exist. The group has lost its vote, and the
//!   promotion of the learner swaps the two. If a later start finds the replica intact before its successor is created, it keeps its place:
//!   the node reports that, and the learner is dropped. The only copy of a group is never removed here.
//! - *A node that lost its log* does not know which replicas it had. All replicas that its first map names on it count as lost, including
//!   learners, because a learner may have become a voter since.
//! - *A crash between the two records of a replacement* leaves the group missing at the next start, which quarantines it as well. The
//!   learner that the map names by then counts as lost, and another one takes its place.

use std::collections::BTreeMap;

use ringfort_engine::{Generation, Retention};
use ringfort_log::GroupWrite;
use ringfort_raft::{Change, ChangeError};
use ringfort_replica::{Confirmation, MachineError, Replica};
use ringfort_types::{GroupId, ReplicaId};

use super::table::Slot;
use crate::guard::NodeGuard;
use crate::worker::maintenance::flush::Record;
use crate::worker::{ClosedGroup, ReopenedReplica, Replicas, Stores, WorkerConfig, describe};

/// Why a replica was neither created nor removed. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LifecycleError {
    /// The id belongs to another node, or the group does not exist or belongs to another worker.
    #[error("replica {0} is not for this node")]
    NotForHere(ReplicaId),
    /// Another replica of the group is here and has to be removed first.
    #[error("replica {0} is here, and neither quarantined nor gone")]
    Held(ReplicaId),
    /// This replica or a later one was here before: ids are never reused.
    #[error("replica {0} was here, or a later one was")]
    Used(ReplicaId),
    /// The record of a creation or removal is on its way to the log. The request may succeed later.
    #[error("replica {0} is just being made or dropped")]
    UnderWay(ReplicaId),
    #[error("replica {0} is not here")]
    NotHere(ReplicaId),
    /// This replica is the only copy of its group.
    #[error("replica {0} is the only one of its group")]
    OnlyCopy(ReplicaId),
}

impl Stores<'_> {
    /// Creates a replica that joins its group as a learner, in place of a quarantined one if there is one. The replica sends and receives
    /// nothing before its creation is durable. Does nothing if it is here already.
    ///
    /// # Errors
    /// See [`LifecycleError`].
    pub fn create_replica(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<(), LifecycleError> {
        self.make_replica(group, replica, false)
    }

    /// As [`Self::create_replica`]. With `is_removed`, a committed configuration without the present replica was seen, so that one is
    /// replaced.
    pub(in crate::worker) fn make_replica(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        is_removed: bool,
    ) -> Result<(), LifecycleError> {
        let is_here = replica.node() == self.config.node && self.config.owns(group);
        if !self.replicas.knows(group) || !is_here {
            return Err(LifecycleError::NotForHere(replica));
        }
        let nothing = (ReplicaId(0), true, false, Generation(0));
        let (held, replaceable, drops, left) = match self.replicas.slot(group) {
            None => nothing,
            Some(Slot::Open(open)) if open.replica.id() == replica => return Ok(()),
            Some(Slot::Creating { replica: creating, .. }) if *creating == replica => return Ok(()),
            Some(Slot::Creating { replica, .. } | Slot::Removing { replica, .. }) => {
                return Err(LifecycleError::UnderWay(*replica));
            }
            Some(Slot::Open(open)) => (open.replica.id(), is_removed, true, Generation(0)),
            Some(Slot::Closed(closed)) => {
                (closed.replica, closed.quarantined, closed.in_log, closed.generation)
            }
        };
        if replica <= held {
            return Err(LifecycleError::Used(replica));
        }
        if !replaceable {
            return Err(LifecycleError::Held(held));
        }
        let mut writes = vec![GroupWrite::Create { group, replica }];
        if drops {
            writes.insert(0, GroupWrite::Drop { group });
        }
        self.end_replica(group);
        self.replicas.set(group, Slot::Creating { replica, left });
        self.write_record(writes, Record::Lifecycle(group));
        Ok(())
    }

    /// Removes a replica, and its store and files once the removal is durable. The caller has seen a committed configuration of the group
    /// without this id, or replaces the replica.
    ///
    /// # Errors
    /// See [`LifecycleError`].
    pub fn drop_replica(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<(), LifecycleError> {
        self.delete_replica(group, replica, false)
    }

    /// As [`Self::drop_replica`]. With `is_removed`, a committed configuration without the replica was seen, so that others have the data
    /// even if this replica does not know them.
    pub(in crate::worker) fn delete_replica(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        is_removed: bool,
    ) -> Result<(), LifecycleError> {
        let in_log = match self.replicas.slot(group) {
            Some(Slot::Removing { replica: removing, .. }) if *removing == replica => return Ok(()),
            Some(Slot::Creating { replica, .. } | Slot::Removing { replica, .. }) => {
                return Err(LifecycleError::UnderWay(*replica));
            }
            Some(Slot::Open(open)) if open.replica.id() == replica => {
                if !is_removed && open.replica.raft().configuration().is_alone(replica) {
                    return Err(LifecycleError::OnlyCopy(replica));
                }
                true
            }
            Some(Slot::Closed(closed)) if closed.replica == replica => {
                if !is_removed && !closed.quarantined {
                    return Err(LifecycleError::OnlyCopy(replica));
                }
                closed.in_log
            }
            _ => return Err(LifecycleError::NotHere(replica)),
        };
        let left = match self.replicas.slot(group) {
            Some(Slot::Closed(closed)) => closed.generation,
            _ => Generation(0),
        };
        self.end_replica(group);
        if in_log {
            self.replicas.set(group, Slot::Removing { replica, left });
            let record = Record::Lifecycle(group);
            self.write_record(vec![GroupWrite::Drop { group }], record);
        } else {
            self.replicas.remove_store(group, left);
            self.replicas.remove(group);
        }
        Ok(())
    }

    /// Proposes a change of a group's members. This node has to lead the group.
    ///
    /// # Errors
    /// The group is not open here (`None`), or see [`ringfort_raft::Group::propose_change`]; nothing has changed.
    pub fn propose_change(
        &mut self,
        group: GroupId,
        changes: &[Change],
    ) -> Result<(), Option<ChangeError>> {
        let open = self.replicas.get_mut(group).map_err(|_| None)?;
        open.replica.propose_change(self.now, changes)?;
        self.replicas.mark_dirty(group);
        Ok(())
    }

    /// Handles the durability of a creation or removal.
    pub(in crate::worker) fn handle_lifecycle(&mut self, group: GroupId) {
        match self.replicas.slot(group) {
            Some(Slot::Creating { replica, left }) => {
                let (replica, left) = (*replica, *left);
                self.replicas.remove_store(group, left);
                if let Err(error) = self.start_blank(group, replica) {
                    let reason = describe(&error).into();
                    let generation = Generation(0);
                    let (quarantined, in_log) = (true, true);
                    let closed = ClosedGroup { replica, reason, quarantined, in_log, generation };
                    self.replicas.set(group, Slot::Closed(closed));
                }
            }
            Some(Slot::Removing { left, .. }) => {
                let left = *left;
                self.replicas.remove_store(group, left);
                self.replicas.remove(group);
            }
            _ => {}
        }
    }

    fn start_blank(&mut self, group: GroupId, replica: ReplicaId) -> Result<(), MachineError> {
        self.replicas.engine.create(group)?;
        self.start_replica(group, ReopenedReplica { replica, ..ReopenedReplica::default() })
    }

    /// Starts a replica over its open store.
    pub(crate) fn start_replica(
        &mut self,
        group: GroupId,
        reopened: ReopenedReplica,
    ) -> Result<(), MachineError> {
        let newest = self.replicas.engine.newest_generation(group);
        let generation = newest.max(Generation(reopened.base.generation));
        let clock = self.replicas.clocks.mark_of(group, reopened.replica);
        let config = self.replicas.settings.config(group, reopened, clock);
        let mut replica = Replica::new(config, self.replicas.engine.as_ref(), self.now)?;
        replica.set_keyspace_events(self.replicas.settings.keyspace_events);
        if group != GroupId::CATALOG && self.config.guards.has(NodeGuard::DowntimeIsCounted) {
            let confirmation = match self.config.guards.has(NodeGuard::DowntimeNeedsMajority) {
                true => Confirmation::Majority,
                false => Confirmation::AnyVoter,
            };
            replica.count_downtime(confirmation, self.replicas.readings.has_inherited(group));
        }
        self.replicas.open(group, replica, generation);
        Ok(())
    }
}

impl Replicas {
    /// Removes the store and files of a removed replica.
    fn remove_store(&mut self, group: GroupId, left: Generation) {
        self.engine.drop_store(group);
        self.engine.remove_generation(group, left);
    }

    /// Which generations of this worker's groups a start keeps. For groups that are not served it keeps all, because their log may name the
    /// wrong generation, or none until an operator restores it. `absent` applies to groups without a replica here.
    pub(crate) fn kept_generations(
        &self,
        config: &WorkerConfig,
        absent: Retention,
    ) -> BTreeMap<GroupId, Retention> {
        let kept = |slot: Option<&Slot>| match slot {
            Some(Slot::Open(open)) => Retention::Only(open.last_generation),
            Some(_) => Retention::All,
            None => absent,
        };
        let mine = self.slots().filter(|(group, _)| config.owns(*group));
        mine.map(|(group, slot)| (group, kept(slot))).collect()
    }
}
