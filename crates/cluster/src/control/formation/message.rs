//! The messages that nodes exchange while a cluster is formed.

use bytes::Bytes;
use ringfort_types::{BootId, ClusterId, FeatureLevel, NodeId, NodeNumber};

use super::super::formation_record::{FormationRecord, NodeInfo, NodeName, TEXT_BYTES_MAX};

/// The maximum number of addresses that an introduction passes on.
pub const KNOWN_MAX: usize = 64;

/// A node's promise to one formation. It is durable before it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The id of the new cluster. The proposer draws it for this formation only.
    pub cluster_id: ClusterId,
    /// The node that decides the formation.
    pub proposer: NodeName,
    /// The proposer's address, as `host:port`.
    pub peer: String,
}

/// What a node says about itself in every message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    pub node: NodeInfo,
    /// Identifies the process.
    pub boot: BootId,
    /// The formation that the node has granted. It may be its own.
    pub grant: Option<Grant>,
    /// The cluster that the node belongs to.
    pub cluster_id: Option<ClusterId>,
    /// Addresses of other nodes without a cluster, or of the members that the node is connected to: at most [`KNOWN_MAX`].
    pub known: Vec<String>,
}

impl Introduction {
    /// Whether texts and lists have a valid length.
    pub(super) fn is_valid(&self) -> bool {
        let is_valid = |text: &String| !text.is_empty() && text.len() <= TEXT_BYTES_MAX;
        self.node.has_valid_texts()
            && self.known.len() <= KNOWN_MAX
            && self.known.iter().all(is_valid)
            && self.grant.as_ref().is_none_or(|grant| is_valid(&grant.peer))
    }
}

/// A request to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormationRequest {
    /// The sender.
    pub from: Introduction,
    /// The content.
    pub kind: RequestKind,
}

/// The content of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// The request only exchanges introductions.
    Hello,
    /// The proposer asks for a grant of this formation.
    Propose(FormationRecord),
    /// This formation was decided.
    Decided(FormationRecord),
    /// The sender has no cluster, and asks to join the receiver's cluster.
    Join(JoinRequest),
}

/// A node's request to join a cluster that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// The dead node that the joining node replaces.
    pub replaces: Option<NodeId>,
    /// The highest feature level that the joining node supports.
    pub level: FeatureLevel,
}

/// What a node needs to be a member of a cluster that was formed without it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    pub number: NodeNumber,
    /// The record of the cluster's formation.
    pub formation: FormationRecord,
    /// The content of `catalog.bin`: where the other nodes are now.
    pub catalog: Bytes,
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormationResponse {
    /// The sender.
    pub from: Introduction,
    /// The content.
    pub kind: ResponseKind,
}

/// The content of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseKind {
    /// The response contains only the sender's introduction.
    Hello,
    /// The formation of this cluster is granted, durably.
    Granted(ClusterId),
    /// The cluster that the sender belongs to.
    Formed(FormationRecord),
    /// The sender of the request is a member of the cluster.
    Joined(Admission),
    /// The request is refused.
    Refused(Refusal),
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason, for programs.
    pub code: RefusalCode,
    /// The reason and the remedy, for people.
    pub reason: String,
}

/// The reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusalCode {
    /// A state is being made durable. Try again soon.
    Busy,
    /// The node has granted another formation.
    Granted,
    /// The sender's node id is known with another data directory.
    OtherIncarnation,
    /// The sender has the same node id as the receiver.
    DuplicateNode,
    /// The sender belongs to another cluster.
    WrongCluster,
    /// The receiver belongs to a cluster, or knows of one.
    Formed,
    /// The cluster does not admit the node, or not yet.
    NotAdmitted,
    /// The request is invalid.
    Malformed,
}
