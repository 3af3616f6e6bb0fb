//! The nodes of a cluster, with the properties that placement needs.

use ringfort_types::NodeId;

/// A failure domain: nodes in one zone may fail together. Any text; nodes without a zone share the
/// empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zone(pub Box<str>);

/// The weight of a node. A node with twice the capacity holds twice as many replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Capacity(u32);

/// A capacity is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a capacity must be 1 to {max} hundredths; got {0}", max = Capacity::HUNDREDTHS_MAX)]
pub struct CapacityError(u32);

impl Capacity {
    /// The default capacity, 1.0.
    pub const ONE: Self = Self(100);
    /// The largest capacity, 1000.0, in hundredths.
    pub const HUNDREDTHS_MAX: u32 = 100_000;

    /// Creates a capacity from hundredths: 100 is 1.0.
    ///
    /// # Errors
    /// The value is 0 or above 100,000.
    pub fn from_hundredths(hundredths: u32) -> Result<Self, CapacityError> {
        if (1..=Self::HUNDREDTHS_MAX).contains(&hundredths) {
            Ok(Self(hundredths))
        } else {
            Err(CapacityError(hundredths))
        }
    }

    /// The capacity in hundredths.
    #[must_use]
    pub fn hundredths(self) -> u32 {
        self.0
    }
}

/// How many replicas each shard should have: 1 to 9.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicationFactor(u8);

/// A replication factor is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a replication factor must be 1 to {max}; got {0}", max = ReplicationFactor::MAX)]
pub struct ReplicationFactorError(u8);

impl ReplicationFactor {
    /// The largest replication factor.
    pub const MAX: u8 = 9;

    /// Creates a replication factor.
    ///
    /// # Errors
    /// The number is 0 or above 9.
    pub fn new(replicas: u8) -> Result<Self, ReplicationFactorError> {
        if (1..=Self::MAX).contains(&replicas) {
            Ok(Self(replicas))
        } else {
            Err(ReplicationFactorError(replicas))
        }
    }

    /// The number of replicas.
    #[must_use]
    pub fn get(self) -> usize {
        usize::from(self.0)
    }
}

/// How placement may use a node. A node that has left the cluster is not a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberState {
    /// The node holds replicas and can receive new ones.
    Active,
    /// The node does not respond. It keeps its replicas and receives none. To give it up, remove it
    /// from the members.
    Down,
    /// The node serves its replicas, which should move to other nodes.
    Draining,
}

/// One node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    /// The node's failure domain.
    pub zone: Zone,
    /// The node's weight in the placement of replicas.
    pub capacity: Capacity,
    /// Whether the node can receive replicas.
    pub state: MemberState,
}

/// All nodes of a cluster, by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members(Vec<Member>);

/// Two members have the same id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("two members have the node id {0}")]
pub struct DuplicateMember(NodeId);

impl Members {
    /// Creates the set of members, from any order.
    ///
    /// # Errors
    /// Two members have the same id.
    pub fn new(members: impl IntoIterator<Item = Member>) -> Result<Self, DuplicateMember> {
        let mut members: Vec<_> = members.into_iter().collect();
        members.sort_by(|a, b| a.id.cmp(&b.id));
        match members.windows(2).find(|pair| pair[0].id == pair[1].id) {
            Some(pair) => Err(DuplicateMember(pair[0].id.clone())),
            None => Ok(Self(members)),
        }
    }

    /// The member with this id.
    #[must_use]
    pub fn get(&self, id: &NodeId) -> Option<&Member> {
        self.position(id).map(|position| &self.0[position])
    }

    /// All members, sorted by id.
    #[must_use]
    pub fn as_slice(&self) -> &[Member] {
        &self.0
    }

    /// The member's position in [`Self::as_slice`].
    pub(crate) fn position(&self, id: &NodeId) -> Option<usize> {
        self.0.binary_search_by(|member| member.id.cmp(id)).ok()
    }

    /// Whether the node is a member in this state.
    pub(crate) fn is_in_state(&self, id: &NodeId, state: MemberState) -> bool {
        self.get(id).is_some_and(|member| member.state == state)
    }
}
