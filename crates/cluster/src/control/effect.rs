//! What the control plane requires from its host and from the workers.

use std::sync::Arc;

use ringfort_types::{Epoch, NodeNumber, Version};

use super::catalog::{CatalogDelta, RecordKey, RecordValue};
use super::cluster_map::ClusterMap;
use super::commands::{CommandId, CommandRequest, CommandResult};
use super::membership_change::MembershipChange;
use super::report::GroupReport;

/// What the host and the workers must do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlEffect {
    /// Distribute a changed map to the workers and the protocol modules.
    Map(Arc<ClusterMap>),
    /// Write [`ControlPlane::catalog`](super::ControlPlane::catalog) to `catalog.bin` in the background.
    SaveCatalog,
    /// Send this node's epoch, boot id and [`ControlPlane::addresses`](super::ControlPlane::addresses) to another node. The other node
    /// responds with a delta if its epoch is newer.
    Gossip {
        /// The receiving node.
        to: NodeNumber,
        /// The epoch of this node's copy.
        epoch: Epoch,
    },
    /// Send another node the records that it lacks.
    Delta {
        /// The receiving node.
        to: NodeNumber,
        /// The records that the receiving node lacks.
        delta: CatalogDelta,
    },
    /// Send the state of a group to another node that may lead the catalog.
    Report {
        /// The receiving node.
        to: NodeNumber,
        /// The state of the group.
        report: GroupReport,
    },
    /// Have the leader of a group change its members. The leader may be on this node.
    ChangeMembers {
        /// The leader's node.
        to: NodeNumber,
        change: MembershipChange,
    },
    /// Propose one atomic command to the catalog, whose leader is on this node. Then call
    /// [`ControlPlane::handle_proposed`](super::ControlPlane::handle_proposed) once.
    Propose {
        /// Identifies the proposal.
        id: ProposalId,
        /// The new records. All of them are written, or none.
        updates: Vec<RecordUpdate>,
    },
    /// Find out which process of a node answers at its recorded address. Then call
    /// [`ControlPlane::handle_probed`](super::ControlPlane::handle_probed). The result may be lost.
    ProbeAddress {
        /// The node, possibly this one.
        node: NodeNumber,
        /// The recorded address.
        address: String,
    },
    /// Send a command to another node that may lead the catalog.
    Command {
        /// The receiving node.
        to: NodeNumber,
        /// Identifies the command on this node.
        id: CommandId,
        request: CommandRequest,
    },
    /// Send the answer to a command of another node.
    AnswerCommand {
        /// The receiving node.
        to: NodeNumber,
        /// Identifies the command on that node.
        id: CommandId,
        /// The result of the command.
        result: CommandResult,
    },
    /// A command that this node submitted has ended.
    CommandEnded {
        id: CommandId,
        /// The result of the command.
        result: CommandResult,
    },
    /// Show this to the operator.
    Message(String),
    /// Report to the operator that another node sent invalid catalog records.
    CatalogError(String),
    /// End the process, and give the operator this reason.
    Stop(String),
}

/// Identifies a proposal. Ids are not reused while the process runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// The new value of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordUpdate {
    pub key: RecordKey,
    /// The version that the record must have. 0: it must be absent.
    pub version: Version,
    pub value: RecordValue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// The records were written. They are passed to
    /// [`ControlPlane::handle_catalog_records`](super::ControlPlane::handle_catalog_records).
    Applied,
    /// A record had another version. Nothing has changed.
    Conflict,
    /// The records may have been written, or may still be written.
    Unknown,
}
