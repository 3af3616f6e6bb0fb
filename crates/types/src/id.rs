//! Identifiers. Each kind has its own type.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}
pub(crate) use number;

number! {
    /// A shard: a contiguous range of tokens. Shards are numbered from 0.
    ShardId(u32)
}
number! {
    /// One node's copy of a shard. Ids start at 1 and are never reused, so that a message for a removed replica is not mistaken for
    /// one to its successor. 0 is no replica.
    ReplicaId(u64)
}
number! {
    /// The number of a node in its cluster: 0 to [`NODE_NUMBER_MAX`]. A number is never reused.
    NodeNumber(u16)
}
number! {
    /// The version of the cluster's map of nodes and shards. Every change increases it.
    Epoch(u64)
}
number! {
    /// A client's numbered sequence of writes. It belongs to one user and is valid for all shards. 0 is no session.
    SessionId(u64)
}
number! {
    /// A separate key space of a cluster. 0 is the default namespace, and the only one at present.
    NamespaceId(u32)
}

/// The largest node number.
pub const NODE_NUMBER_MAX: u16 = (1 << NODE_NUMBER_BITS) - 1;
const NODE_NUMBER_BITS: u32 = 12;

/// A replica id contains the number of its node, so that messages can be routed without the catalog.
///
/// ```text
///   counter(41) node number(12)
/// ```
///
/// The counter increases across the whole cluster, so a later replica of a group has a greater id. Ids with counter 0 come from
/// single-node clusters of versions whose replica ids did not contain the node. They belong to node 0.
impl ReplicaId {
    /// Creates a replica id. The counter must be at least 1.
    #[must_use]
    pub fn new(counter: u64, node: NodeNumber) -> Self {
        Self(counter << NODE_NUMBER_BITS | u64::from(node.0))
    }

    /// The node of the replica.
    #[must_use]
    pub fn node(self) -> NodeNumber {
        let low = u16::try_from(self.0 & u64::from(NODE_NUMBER_MAX)).unwrap_or_default();
        NodeNumber(if self.counter() == 0 { 0 } else { low })
    }

    /// The counter of the replica.
    #[must_use]
    pub fn counter(self) -> u64 {
        self.0 >> NODE_NUMBER_BITS
    }
}

macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u128);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }

        impl std::str::FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                u128::from_str_radix(text, 16).map(Self)
            }
        }
    };
}

random_id! {
    /// Identifies a cluster: 128 random bits, written as 32 hexadecimal digits.
    ClusterId
}
random_id! {
    /// Identifies a data directory: 128 random bits. If a node id appears with another incarnation, the node's disk was wiped, or two
    /// nodes have the same id.
    Incarnation
}
random_id! {
    /// Identifies a process of a node: 128 random bits, new at each start.
    BootId
}

/// The unique, permanent name of a node: 1 to 64 of the characters `a-z A-Z 0-9 . _ -`, of which the first is a letter or digit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(Box<str>);

/// A text is not a valid node id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a node id must have 1 to 64 letters, digits, '.', '_' or '-', and begin with a letter or digit; got {0:?}"
)]
pub struct NodeIdError(String);

impl NodeId {
    /// Parses a node id.
    ///
    /// # Errors
    /// The text is empty, too long, or contains an invalid character.
    pub fn parse(text: &str) -> Result<Self, NodeIdError> {
        let valid = text.len() <= 64
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'));
        if valid {
            Ok(Self(text.into()))
        } else {
            Err(NodeIdError(text.chars().take(80).collect()))
        }
    }

    /// The name of a removed node, for as long as groups have replicas on it. No node can have it as its id, so that a new node can have
    /// the old id.
    #[must_use]
    pub fn removed(&self, number: NodeNumber) -> Self {
        Self(format!("{}~{number}", self.0).into())
    }

    /// The id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_id_names_its_node_and_later_ones_are_greater() {
        let id = ReplicaId::new(7, NodeNumber(NODE_NUMBER_MAX));
        assert_eq!((id.counter(), id.node()), (7, NodeNumber(NODE_NUMBER_MAX)));
        assert!(ReplicaId::new(8, NodeNumber(0)) > id);
        // Ids from a single node of an earlier version.
        assert_eq!(ReplicaId(65).node(), NodeNumber(0));
        assert_eq!(ReplicaId(4096).node(), NodeNumber(0));
    }
}
