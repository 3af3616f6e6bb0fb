//! The states of nodes, shards and replicas. In JSON, each state is a word.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Defines an enum with one word for each variant, and a variant that keeps any other word.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$about])* $variant,)+
            /// A word of a newer version, which a router passes on. It is empty if the document has no word.
            Unknown(String),
        }

        impl $name {
            /// The word in JSON, in metrics and on the command line.
            #[must_use]
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Unknown(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    _ => Self::Unknown(word.to_owned()),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Unknown(String::new())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Ok(String::deserialize(from)?.as_str().into())
            }
        }
    };
}

words! {
    /// The state of a node, as another node sees it.
    NodeState {
        /// The node has not received its share of the data yet.
        Joining = "joining",
        Active = "active",
        /// The node has missed a probe, or only other nodes reach it.
        Suspect = "suspect",
        Down = "down",
        /// A process answers at the node's address, but a certificate or the MTU prevents connections.
        Unreachable = "unreachable",
        /// An operator moves the node's replicas to other nodes.
        Draining = "draining",
        /// The node was removed or replaced.
        Left = "left",
    }
}

impl NodeState {
    /// Whether the node is down, is unreachable or has left, so that its replicas do not work.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        self.is_lost() || *self == Self::Left
    }

    /// Whether the node is down or unreachable.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Down | Self::Unreachable)
    }

    /// Whether the node is down, unreachable or suspect.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.is_lost() || *self == Self::Suspect
    }
}

words! {
    /// What is wrong with a node that runs.
    ProblemKind {
        FullDisk = "full_disk",
        SlowDisk = "slow_disk",
        SlowProcessor = "slow_processor",
        /// The node cannot connect to a node that other nodes reach.
        BrokenLink = "broken_link",
        /// A detour through a third node is clearly faster than one of the node's links, or the link is too slow for the election timeout.
        SlowLink = "slow_link",
        /// One of the node's links loses a share of its packets, or all large packets.
        PacketLoss = "packet_loss",
        /// One of the node's certificates is invalid, or another node refuses it. This is also reported while the node is down.
        Certificate = "certificate",
        /// Most links of the node are slow.
        SlowNetwork = "slow_network",
        /// The node's disk or one of its workers makes almost no progress.
        Stuck = "stuck",
        /// Files of the node's data directory are gone, so it acknowledges no writes.
        LostFiles = "lost_files",
        /// The node cannot measure its disk, its memory or its files.
        FailedMeasurement = "failed_measurement",
        /// The responding node lacks a recent report of the node, or one about all shards that the node leads.
        Unreported = "unreported",
        /// The node's wall clock differs from the clocks of most nodes.
        ClockOffset = "clock_offset",
        /// An operator has moved the leaders off the node. This is also reported while the node is down.
        Cordoned = "cordoned",
    }
}

words! {
    /// Whether the keys of a shard are served.
    ShardState {
        Serving = "serving",
        NoLeader = "no_leader",
        /// The shard's only replica is damaged.
        Closed = "closed",
    }
}

words! {
    /// What a replica does in its shard.
    ReplicaRole {
        Leader = "leader",
        Follower = "follower",
        /// The replica receives the data, and does not vote yet.
        Learner = "learner",
        /// The replica is damaged, and will be replaced under another id.
        Quarantined = "quarantined",
        /// The replica is damaged, and its shard has no other.
        Closed = "closed",
    }
}

impl ReplicaRole {
    /// Whether the replica is an intact voter.
    #[must_use]
    pub fn votes(&self) -> bool {
        matches!(self, Self::Leader | Self::Follower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_of_a_newer_version_is_passed_on() {
        let json = r#"["down","asleep"]"#;
        let states: Vec<NodeState> = serde_json::from_str(json).unwrap();
        assert_eq!(states, [NodeState::Down, NodeState::Unknown("asleep".into())]);
        assert_eq!(serde_json::to_string(&states).unwrap(), json);
    }
}
