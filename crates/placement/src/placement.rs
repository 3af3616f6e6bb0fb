//! The stored placement: the replicas of each shard, and the nodes that should hold it.
//!
//! ```text
//!   desired {a b d}   a.1 voter   b.2 voter   c.3 voter                   next: a learner on d that replaces c.3
//!   desired {a b d}   a.1 voter   b.2 voter   c.3 voter   d.9 learner     the learner catches up
//!   desired {a b d}   a.1 voter   b.2 voter   d.9 voter                   settled
//! ```
//!
//! # Invariants
//!
//! - A replica id occurs once per shard, and a new replica's id is greater than all existing ones.
//! - At most one learner replaces a given voter.
//! - A shard always has a voter after its formation.
//!
//! A node can have two replicas of a shard while a damaged replica is replaced in place: the damaged
//! voter and the learner that replaces it. The node stores only the learner; it deletes the damaged
//! copy when the learner is created.

use std::sync::Arc;

use ringfort_types::{NodeId, ReplicaId, ShardId};

use crate::member::{MemberState, Members};

/// The role of a replica in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Counts towards the quorum.
    Voter,
    /// Receives the log and does not vote.
    Learner {
        /// The voter that this learner replaces when it is promoted. `None`: it becomes an additional
        /// voter.
        replaces: Option<ReplicaId>,
    },
}

/// One node's copy of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    /// The replica's id. Ids are never reused.
    pub id: ReplicaId,
    /// The node that holds the replica.
    pub node: NodeId,
    /// Voter or learner.
    pub role: Role,
    /// The replica is damaged: it neither votes nor acknowledges until it is replaced.
    pub quarantined: bool,
}

impl Replica {
    /// Whether the replica is a voter.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.role == Role::Voter
    }

    /// Whether the replica can acknowledge entries, as far as is known.
    pub(crate) fn is_alive(&self, members: &Members) -> bool {
        let member = members.get(&self.node);
        !self.quarantined && member.is_some_and(|member| member.state != MemberState::Down)
    }
}

/// The nodes that should hold a shard: sorted by id, without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct DesiredNodes(Arc<[NodeId]>);

impl DesiredNodes {
    /// Creates the set from any order. Duplicates are ignored.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let mut nodes: Vec<_> = nodes.into_iter().collect();
        nodes.sort_unstable();
        nodes.dedup();
        Self(nodes.into())
    }

    /// The nodes, sorted by id.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.0
    }

    /// Whether the node should hold the shard.
    #[must_use]
    pub fn contains(&self, node: &NodeId) -> bool {
        self.0.binary_search(node).is_ok()
    }
}

/// One change of a shard's group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Add a learner, under a new id.
    AddLearner {
        /// The node that receives the replica.
        node: NodeId,
        /// The voter that the learner replaces when it is promoted.
        replaces: Option<ReplicaId>,
    },
    /// Make the learners voters and remove the voter that they replace, in one joint change. To be done
    /// when all of them have caught up.
    Promote {
        /// The learners. One that replaces a voter is alone.
        learners: Vec<ReplicaId>,
    },
    /// Remove the replicas from the group, in one joint change. The leader may be among them.
    Remove {
        /// The replicas: voters or learners.
        replicas: Vec<ReplicaId>,
    },
}

/// The placement of one shard. Copies share their memory, so a map of many shards is cheap to copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ShardPlacement {
    pub(crate) replicas: Arc<Vec<Replica>>,
    pub(crate) desired: DesiredNodes,
}

/// A step does not apply to this shard, because it was made from another placement. Nothing has
/// changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The replica does not exist, or has another role than the step expects.
    #[error("replica {0} does not exist in the expected role")]
    UnknownReplica(ReplicaId),
    /// The id of the new replica is not greater than all existing ids.
    #[error("replica id {0} is not greater than the ids of the shard")]
    IdUsed(ReplicaId),
    /// Another learner already replaces this voter.
    #[error("another learner already replaces replica {0}")]
    AlreadyReplaced(ReplicaId),
    /// The promotion of this learner replaces a voter and must be the only change.
    #[error("the promotion of replica {0} replaces a voter and must be the only change")]
    SwapNotAlone(ReplicaId),
    /// The shard would have no voter.
    #[error("the shard would have no voter")]
    NoVoter,
}

impl ShardPlacement {
    /// Creates the placement of a shard from its group's members or its record in the catalog.
    #[must_use]
    pub fn new(replicas: Vec<Replica>, desired: DesiredNodes) -> Self {
        Self { replicas: Arc::new(replicas), desired }
    }

    /// Whether this is an unchanged copy of another placement. It takes constant time, and is false for placements that are only equal.
    #[must_use]
    pub fn is_copy_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.replicas, &other.replicas)
            && Arc::ptr_eq(&self.desired.0, &other.desired.0)
    }

    /// All replicas, in the order in which they were added.
    #[must_use]
    pub fn replicas(&self) -> &[Replica] {
        &self.replicas
    }

    pub fn voters(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.is_voter())
    }

    pub fn learners(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| !replica.is_voter())
    }

    /// The nodes that should hold the shard.
    #[must_use]
    pub fn desired(&self) -> &DesiredNodes {
        &self.desired
    }

    /// The replica with this id.
    #[must_use]
    pub fn replica(&self, id: ReplicaId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.id == id)
    }

    /// Whether the node has a voter that is not quarantined.
    #[must_use]
    pub(crate) fn has_sound_voter_on(&self, node: &NodeId) -> bool {
        self.voters().any(|voter| voter.node == *node && !voter.quarantined)
    }

    /// Marks a replica as damaged. Returns false if it does not exist or is already marked.
    pub fn quarantine(&mut self, id: ReplicaId) -> bool {
        let sound = Arc::make_mut(&mut self.replicas)
            .iter_mut()
            .find(|replica| replica.id == id && !replica.quarantined);
        sound.map(|replica| replica.quarantined = true).is_some()
    }

    /// Applies one step. A replica that the step adds gets the id `next_id`.
    ///
    /// # Errors
    /// The step was made from another placement. Nothing has changed.
    pub fn apply(&mut self, step: &Step, next_id: ReplicaId) -> Result<(), ApplyError> {
        let mut next = self.clone();
        match step {
            Step::AddLearner { node, replaces } => next.add_learner(node, *replaces, next_id)?,
            Step::Promote { learners } => {
                for learner in learners {
                    next.promote(*learner, learners.len() == 1)?;
                }
            }
            Step::Remove { replicas } => {
                for replica in replicas {
                    next.remove(*replica)?;
                }
            }
        }
        *self = next;
        Ok(())
    }

    fn add_learner(
        &mut self,
        node: &NodeId,
        replaces: Option<ReplicaId>,
        id: ReplicaId,
    ) -> Result<(), ApplyError> {
        let highest = self.replicas.iter().map(|replica| replica.id).max().unwrap_or_default();
        if id <= highest {
            return Err(ApplyError::IdUsed(id));
        }
        if let Some(replaced) = replaces {
            self.position(replaced, true)?;
            if self.learners().any(|learner| learner.role == (Role::Learner { replaces })) {
                return Err(ApplyError::AlreadyReplaced(replaced));
            }
        }
        let role = Role::Learner { replaces };
        Arc::make_mut(&mut self.replicas).push(Replica {
            id,
            node: node.clone(),
            role,
            quarantined: false,
        });
        Ok(())
    }

    fn promote(&mut self, id: ReplicaId, is_alone: bool) -> Result<(), ApplyError> {
        let learner = self.position(id, false)?;
        let replaced = match self.replicas[learner].role {
            Role::Learner { replaces: Some(_) } if !is_alone => {
                return Err(ApplyError::SwapNotAlone(id));
            }
            Role::Learner { replaces: Some(replaced) } => Some(self.position(replaced, true)?),
            _ => None,
        };
        Arc::make_mut(&mut self.replicas)[learner].role = Role::Voter;
        if let Some(replaced) = replaced {
            Arc::make_mut(&mut self.replicas).remove(replaced);
        }
        Ok(())
    }

    fn remove(&mut self, id: ReplicaId) -> Result<(), ApplyError> {
        let position = self.replicas.iter().position(|replica| replica.id == id);
        let position = position.ok_or(ApplyError::UnknownReplica(id))?;
        if self.replicas[position].is_voter() && self.voters().count() == 1 {
            return Err(ApplyError::NoVoter);
        }
        Arc::make_mut(&mut self.replicas).remove(position);
        Ok(())
    }

    fn position(&self, id: ReplicaId, voter: bool) -> Result<usize, ApplyError> {
        let matches = |replica: &Replica| replica.id == id && replica.is_voter() == voter;
        self.replicas.iter().position(matches).ok_or(ApplyError::UnknownReplica(id))
    }
}

/// The placement of all shards of a cluster. A shard's number is its index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    pub(crate) shards: Vec<ShardPlacement>,
}

impl Placement {
    /// Creates a placement from the shards, in order.
    #[must_use]
    pub fn new(shards: Vec<ShardPlacement>) -> Self {
        Self { shards }
    }

    /// All shards, in order.
    #[must_use]
    pub fn shards(&self) -> &[ShardPlacement] {
        &self.shards
    }

    /// One shard. `None` if it does not exist.
    #[must_use]
    pub fn shard(&self, id: ShardId) -> Option<&ShardPlacement> {
        self.shards.get(usize::try_from(id.0).ok()?)
    }

    /// One shard, mutable. `None` if it does not exist.
    pub fn shard_mut(&mut self, id: ShardId) -> Option<&mut ShardPlacement> {
        self.shards.get_mut(usize::try_from(id.0).ok()?)
    }

    /// The number of shards.
    #[must_use]
    pub(crate) fn shard_count(&self) -> u32 {
        u32::try_from(self.shards.len()).unwrap_or(u32::MAX)
    }
}
