//! What operators and joining nodes ask of the cluster: *commands*.
//!
//! ```text
//!   any node                                   the catalog's leader
//!   submit ─▶ Pending ── command, repeated ──▶ Open ── decide ──▶ records ──▶ catalog
//!     answer ◀──────────── answer ────────────────┘ applied
//! ```
//!
//! A node sends a command to all nodes that may lead the catalog, and repeats it until one of them answers. This is
//! harmless, because a command describes a state ("node b is draining") and not a change: executed twice, it finds
//! nothing to do. The leader executes one command at a time, so each is decided with the results of all earlier ones.

mod accounts;
mod backups;
mod cordon;
mod decide;
mod earlier_leader;
mod open;
mod pending;
mod quotas;
mod set_node;
mod sites;
mod upgrade;
mod wire;
mod wording;
mod zones;

use ringfort_placement::{Capacity, ReplicationFactor, Zone};
use ringfort_request::quota::Quotas;
use ringfort_types::request::ReadsBy;
use ringfort_types::{FeatureLevel, NodeId, NodeNumber, ShardId, Version};

use super::catalog::AccountsRecord;
use super::formation_record::NodeInfo;

pub(super) use decide::{Liveness, NodeLife, Situation, written};
pub(super) use earlier_leader::refuse_for_earlier_leader;
pub(super) use open::{Answered, OpenCommands};
pub(super) use pending::PendingCommands;
pub use wire::{get_answer, get_command, put_answer, put_command};

/// Identifies a command on the node that submitted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u64);

/// What is asked of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Makes the node a member of the cluster.
    Join {
        node: NodeInfo,
        /// The dead node that the joining node replaces.
        replaces: Option<NodeId>,
        /// The highest feature level that the joining node supports.
        level: FeatureLevel,
    },
    /// The node's replicas move to other nodes.
    Drain(NodeId),
    /// The node holds replicas again.
    CancelDrain(NodeId),
    /// The node is no member, and never will be again.
    Remove(NodeId),
    /// The settings have these values.
    Set(SettingsChange),
    /// The node has this zone and capacity.
    SetNode(NodeChange),
    /// The node is cordoned, so that it leads no group, or it is not.
    Cordon { node: NodeId, is_cordoned: bool },
    /// The feature level is the newest one, also if nodes hold the upgrade.
    FinishUpgrade,
    /// The accounts are these.
    Accounts {
        /// The version of the record that they follow. 0: there was none.
        replaces: Version,
        record: AccountsRecord,
    },
    /// The record of the backups is this.
    Backups {
        /// The version of the record that it follows. 0: there was none.
        replaces: Version,
        /// The new record.
        content: bytes::Bytes,
    },
    /// The quotas are these, as [`Quotas::changed`] has returned them. Their version is that of the definitions that they replace.
    Quotas(Quotas),
}

/// New values of settings. `None`: unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    /// The number of replicas that each shard should have.
    pub replication_factor: Option<ReplicationFactor>,
    /// Whether replicas are created only where a shard lacks some.
    pub is_balancer_paused: Option<bool>,
    /// How many bytes of snapshots each node sends per second. 0: as configured on the node.
    pub bytes_per_second: Option<u64>,
    /// How many shards a node receives at the same time. 0: the default.
    pub moves_max: Option<u32>,
    /// How long a node may be down before other nodes rebuild its replicas, in milliseconds. 0: for ever.
    pub repair_after_ms: Option<u64>,
    /// The zones in which leaders should be, the best first.
    pub leader_zones: Option<Vec<Zone>>,
    /// The interval between the heartbeats of a leader, in milliseconds.
    pub heartbeat_ms: Option<u64>,
    /// How long a follower waits for its leader, in milliseconds.
    pub election_timeout_ms: Option<u64>,
    /// The flags of the keyspace events that Redis subscribers get.
    pub keyspace_events: Option<u16>,
    /// How leaders confirm linearizable reads.
    pub reads: Option<ReadsBy>,
}

/// New values for the placement of a node's replicas. `None`: unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeChange {
    pub node: NodeId,
    /// The node's new failure domain.
    pub zone: Option<Zone>,
    /// The node's new weight in the placement of replicas.
    pub capacity: Option<Capacity>,
}

/// A command, or the question what it would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRequest {
    pub command: Command,
    /// Nothing changes; the answer says what would.
    pub dry_run: bool,
    /// The command is executed even if the cluster then no longer survives the loss of a zone.
    pub accepts_zone_risk: bool,
}

impl From<Command> for CommandRequest {
    fn from(command: Command) -> Self {
        Self { command, dry_run: false, accepts_zone_risk: false }
    }
}

/// What a command did, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandDone {
    /// One sentence for people.
    pub detail: String,
    /// Shards that have fewer working replicas than they should, until others are created.
    pub under_replicated: Vec<ShardId>,
    /// The number of a node that joined.
    pub number: Option<NodeNumber>,
}

/// Why a command was not executed. Nothing has changed, unless the kind is [`CommandRefusalKind::Unavailable`]: then it
/// may still be executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRefusal {
    /// The kind of reason.
    pub kind: CommandRefusalKind,
    /// The reason and the remedy, for people.
    pub reason: String,
}

/// The kind of reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CommandRefusalKind {
    /// The command names something that does not exist, or a value out of range.
    Invalid,
    /// The state of the cluster forbids the command.
    Conflict,
    /// The cluster would no longer survive the loss of a zone, and the request has not accepted that.
    ZoneRisk,
    /// The command cannot be executed now, but may succeed later.
    Unavailable,
}

impl CommandRefusal {
    fn new(kind: CommandRefusalKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into() }
    }
}

/// The answer to a command.
pub type CommandResult = Result<CommandDone, CommandRefusal>;
