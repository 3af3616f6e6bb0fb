//! A membership change that the catalog's leader requests from the leader of a group.

use ringfort_proto::cluster as pb;
use ringfort_raft::{Change, Configuration, Learner};
use ringfort_types::{GroupId, ReplicaId};

use super::wire::{WireError, wrong};

/// Changes of a group's members. It is a compare-and-set: the group ignores it if its configuration is no
/// longer the expected one. A deposed leader of the catalog can therefore do no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipChange {
    pub group: GroupId,
    /// The expected configuration. A group never has the same configuration twice.
    pub configuration: Configuration,
    /// The changes, which take effect together.
    pub changes: Vec<Change>,
}

impl From<&MembershipChange> for pb::MembershipChange {
    fn from(requested: &MembershipChange) -> Self {
        use pb::further_change::Change as Further;
        use pb::membership_change::Change as Wire;
        let first = |change: &Change| match *change {
            Change::AddLearner(Learner { id, replaces }) => Wire::AddLearner(pb::PendingLearner {
                id: id.0,
                replaces: replaces.unwrap_or_default().0,
            }),
            Change::Promote(id) => Wire::Promote(id.0),
            Change::Remove(id) => Wire::Remove(id.0),
        };
        let further = |change: &Change| {
            let change = match change {
                // Learners are added one at a time, because their ids are reserved one at a time.
                Change::AddLearner(_) => None,
                Change::Promote(id) => Some(Further::Promote(id.0)),
                Change::Remove(id) => Some(Further::Remove(id.0)),
            };
            pb::FurtherChange { change }
        };
        Self {
            group: requested.group.0,
            configuration: requested.configuration.encode(),
            change: requested.changes.first().map(first),
            further: requested.changes.iter().skip(1).map(further).collect(),
        }
    }
}

impl TryFrom<pb::MembershipChange> for MembershipChange {
    type Error = WireError;

    fn try_from(wire: pb::MembershipChange) -> Result<Self, WireError> {
        use pb::membership_change::Change as Wire;
        let non_zero = |id: u64| Some(ReplicaId(id)).filter(|id| *id != ReplicaId(0));
        use pb::further_change::Change as Further;
        let first = match wire.change.ok_or(wrong("membership_change.change"))? {
            Wire::AddLearner(pb::PendingLearner { id, replaces }) => {
                let id = non_zero(id).ok_or(wrong("membership_change.add_learner"))?;
                Change::AddLearner(Learner { id, replaces: non_zero(replaces) })
            }
            Wire::Promote(id) => Change::Promote(ReplicaId(id)),
            Wire::Remove(id) => Change::Remove(ReplicaId(id)),
        };
        let further = |further: pb::FurtherChange| match further.change {
            Some(Further::Promote(id)) => Ok(Change::Promote(ReplicaId(id))),
            Some(Further::Remove(id)) => Ok(Change::Remove(ReplicaId(id))),
            None => Err(wrong("membership_change.further")),
        };
        let changes = std::iter::once(Ok(first)).chain(wire.further.into_iter().map(further));
        let configuration = Configuration::decode(&wire.configuration)
            .map_err(|_| wrong("membership_change.configuration"))?;
        Ok(Self {
            group: GroupId(wire.group),
            configuration,
            changes: changes.collect::<Result<_, _>>()?,
        })
    }
}
