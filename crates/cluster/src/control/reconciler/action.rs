//! The next action for one group, as a pure function of its record, its desired placement and the reports
//! about it.
//!
//! ```text
//!   the record differs from the reports?   ── yes ──▶ update the record
//!        │ no
//!   a pending learner is no longer needed? ── yes ──▶ remove it from the record
//!        │ no
//!   next_step of placement:  promote, remove ───────▶ change the members
//!                            add a learner   ───────▶ reserve its id, then change the members
//! ```

use std::collections::BTreeMap;

use ringfort_placement::{Fit, Members, NextStep, ShardPlacement, Step, next_step_with_room};
use ringfort_raft::{Change, Learner};
use ringfort_types::{NodeId, NodeNumber, ReplicaId};

use super::super::catalog::{GroupRecord, PendingLearner, ReplicaRecord};
use super::super::cluster_map::ClusterMap;
use super::super::report::{HeldReplica, LeaderState};

/// An action for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The group has its desired placement, or cannot take its next step at present.
    None,
    /// Replace the group's record in the catalog.
    UpdateRecord(GroupRecord),
    /// Reserve the id of a new learner.
    ReserveLearner {
        /// The node that receives the learner.
        node: NodeNumber,
        /// The voter that the learner is going to replace.
        replaces: Option<ReplicaId>,
    },
    /// Have the group's leader change the members.
    ChangeMembers(Vec<Change>),
}

/// Everything that is known about a group.
pub(super) struct GroupView<'a> {
    pub(super) record: &'a GroupRecord,
    /// The replicas of the record, and the nodes that should hold the group.
    pub(super) placement: &'a ShardPlacement,
    /// The nodes in their present states, and in those that the desired nodes follow from.
    pub(super) members: &'a Members,
    pub(super) stored_members: &'a Members,
    /// Whether the group fits on a node.
    pub(super) fit: &'a dyn Fn(NodeNumber) -> Fit,
    pub(super) map: &'a ClusterMap,
    /// What the leader reported.
    pub(super) leader: Option<&'a LeaderState>,
    /// The replicas that nodes hold.
    pub(super) replicas: Option<&'a BTreeMap<NodeNumber, HeldReplica>>,
}

/// Returns the next action for a group.
pub(super) fn next_action(view: &GroupView<'_>) -> Action {
    let observed = view.observed_record();
    let is_known = |replica: &ReplicaRecord| view.map.name_of(replica.id.node()).is_some();
    if !observed.replicas.iter().all(is_known) {
        // No record may name an unknown node. The group must remove that replica first.
        return Action::None;
    }
    if observed != *view.record {
        return Action::UpdateRecord(observed);
    }
    let fit = |id: &NodeId| {
        view.map.member_by_id(id).map_or(Fit::Unknown, |node| (view.fit)(node.number))
    };
    let step = match next_step_with_room(view.placement, view.stored_members, view.members, fit) {
        NextStep::Take(step) => Some(step),
        NextStep::Settled => None,
        // What has begun continues when the node, its room or the quorum is back.
        NextStep::Blocked(_) => return Action::None,
    };
    let new_learner = match &step {
        Some(Step::AddLearner { node, replaces }) => {
            view.map.member_by_id(node).map(|member| (member.number, *replaces))
        }
        _ => None,
    };
    if let Some(pending) = view.record.pending
        && new_learner != Some((pending.id.node(), pending.replaces))
    {
        // The id is lost. If the group was already asked and adds the learner, it is removed as useless.
        return Action::UpdateRecord(GroupRecord { pending: None, ..view.record.clone() });
    }
    match (step, new_learner, view.record.pending) {
        (Some(Step::Promote { learners }), ..) => {
            Action::ChangeMembers(learners.into_iter().map(Change::Promote).collect())
        }
        (Some(Step::Remove { replicas }), ..) => {
            Action::ChangeMembers(replicas.into_iter().map(Change::Remove).collect())
        }
        (_, Some(_), Some(PendingLearner { id, replaces })) => {
            Action::ChangeMembers(vec![Change::AddLearner(Learner { id, replaces })])
        }
        (_, Some((node, replaces)), None) => Action::ReserveLearner { node, replaces },
        _ => Action::None,
    }
}

impl GroupView<'_> {
    /// The record as it should be according to the group's leader and the nodes that hold its replicas.
    fn observed_record(&self) -> GroupRecord {
        let mut observed = self.record.clone();
        if let Some(LeaderState { configuration, .. }) = self.leader
            && configuration.age() >= self.record.age()
            && !configuration.is_joint()
        {
            observed.replicas = self.record.replicas_in(configuration);
            if configuration.age() > self.record.age() {
                observed.highest_id = configuration.highest();
            }
            // A learner is no longer pending if the group has, or had, a replica with its id or a later one.
            observed.pending =
                self.record.pending.filter(|pending| pending.id > configuration.highest());
        }
        for replica in &mut observed.replicas {
            let held = self.replicas.and_then(|nodes| nodes.get(&replica.id.node()));
            let quarantined = held.and_then(|held| held.is_quarantined(replica.id));
            replica.quarantined = quarantined.unwrap_or(replica.quarantined);
        }
        observed
    }
}
