//! Creates the replicas that the cluster's map places on this worker, and closes the replicas that the map shows to be lost.

use ringfort_engine::Generation;
use ringfort_placement::ShardPlacement;
use ringfort_types::{GroupId, ReplicaId};

use super::table::Slot;
use crate::worker::{ClosedGroup, LifecycleError, RESTORE_LOG, Stores, name_of, reason_of};

/// A replica that was created.
struct Made {
    replica: ReplicaId,
    /// An earlier replica of the group was here.
    replaces_other: bool,
}

impl Stores<'_> {
    /// Tries again the steps of the map that were not possible before.
    pub(in crate::worker) fn tick_map(&mut self) {
        if !std::mem::take(&mut self.placement.due) {
            return;
        }
        if let Some(map) = self.placement.map.clone() {
            for (group, placement) in map.groups() {
                self.place(group, placement, false, false);
            }
        }
    }

    /// Follows the newest placement of a group, and reports the replica that was created, or why none could be. With `news` false, a
    /// reason that was reported before is not repeated.
    pub(in crate::worker) fn place(
        &mut self,
        group: GroupId,
        placement: &ShardPlacement,
        is_first: bool,
        news: bool,
    ) {
        let name = name_of(group);
        match self.handle_placement(group, placement, is_first) {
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
        if !self.config.owns(group) {
            return Ok(None);
        }
        self.note_placement(group, placement);
        let node = self.config.node;
        let mut here = placement.replicas().iter().filter(|replica| replica.id.node() == node);
        if let Ok(open) = self.replicas.get(group) {
            let (held, is_blank) =
                (open.replica.id(), open.replica.raft().configuration().is_blank());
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
            self.replicas.add_closed(group, closed);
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
