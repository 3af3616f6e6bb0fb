//! The control plane: how a cluster is formed, which nodes and shards it has, and who holds what.
//!
//! ```text
//!   identity.json ──▶ Formation ── decided ──▶ FormationRecord ──▶ initial groups
//!                       │   ▲                        │
//!                 questions answers                  ▼
//!                       ▼   │          gossip ──▶ ControlPlane ──▶ ClusterMap
//!                    other nodes       deltas ──▶    │   ◀── records that the catalog's replica applied
//!                                                    ▼
//!                     on the catalog's leader: proposals to the catalog, membership changes of groups
//! ```
//!
//! The *catalog* is a Raft group like any other. Its keys are records of the settings, the nodes and the
//! placement of each shard, and its revision is the *epoch* of the cluster. Every node keeps a copy.
//!
//! | module | contents |
//! | --- | --- |
//! | [`formation`] | the protocol that forms a cluster, once |
//! | `formation_record`, `identity` | the result of the formation, and `identity.json`, which stores it |
//! | `catalog` | the records, the copy of the catalog on each node, and its file |
//! | `cluster_map` | nodes, shards and settings at one epoch, as the rest of the node uses them |
//! | `effect` | what the control plane requires from its host and the workers |
//! | `freshness` | how old the copy of the catalog may be |
//! | `liveness`, `repair` | which nodes run, and when one that does not is given up |
//! | `plane` | [`ControlPlane`]: gossip, the copy of the catalog, and the reconciler on the catalog's leader |
//! | `reconciler` | moves the groups towards their desired placement and keeps their records up to date |
//!
//! All of this is free of clocks, files, threads and randomness, except for the random bits that the host
//! passes in. [`formation::Formation`] runs from the first start of a node, and also after the decision, to
//! answer founders that have not heard of it. [`ControlPlane`] starts with the decided record.
//!
//! # The path of a membership change
//!
//! When nodes join or leave, the catalog's leader moves replicas (`docs/rfd/0011-nodes-join-and-leave.md`). Paths are relative to
//! `crates/`.
//!
//! | step | file | function |
//! | --- | --- | --- |
//! | 1. Send the command to the catalog's leader until the leader answers. Confirm the command when the nodes show the change | `server/src/services/cluster/changes.rs`, `server/src/shell/cluster/catalog.rs` | `change`, `admit` |
//! | 2. Accept or refuse the command, and write the catalog's records | `cluster/src/control/commands/decide.rs` | `decide` |
//! | 3. Compute which nodes should hold each group | `placement/src/rebalance/target.rs` | `target_placement` |
//! | 4. Add learners, promote them, remove voters, one step at a time | `cluster/src/control/reconciler/action.rs`, `placement/src/step.rs` | `next_action`, `next_step` |
//! | 5. Begin a move only if the replica fits on the receiver, or else let another node stand in. Stop the move before the receiver is full | `cluster/src/control/reconciler/receivers.rs`, `placement/src/room.rs` | `Receivers::fit`, `next_step_with_room` |
//! | 6. Delete the replica that the group has removed | `node/src/worker/replicas/removal.rs` | `Stores::handle_removed` |
//!
//! # Invariants
//!
//! - **One formation.** A cluster is decided once, by one proposer, after every node that its record names
//!   has durably granted it. Every seed of the proposer is among these nodes. A node is a founder if the
//!   record names its id and its incarnation (its data directory).
//! - **Proven identity.** A question or an answer during the formation counts for the node that its
//!   connection belongs to. With TLS, the certificate proves which node that is.
//! - **The group decides its members.** A group's committed configuration is the truth about its members,
//!   and the catalog's record follows it. The id of a new replica is taken from the catalog and stored in
//!   the group's record before the group is asked to add the replica, so no id is used twice.
//! - **A node is its id and data directory, not its address.** Other nodes connect to the address that a
//!   node announces, and its record follows. The record changes only if no other process of the node, such
//!   as one on a copy of its data directory, answers at the recorded address.
//! - **Copies are complete.** A copy of the catalog contains every record of its epoch, and an older record
//!   never replaces a newer one. A replica of the catalog stops if its records form no valid cluster map.
//! - **The catalog is not needed to serve.** A node serves the shards that it leads even if the catalog has
//!   no leader. The catalog provides news, not permission. With authentication on, the host also needs a fresh copy.
//!
//! # Not included
//!
//! No node is removed automatically. One that is lost remains a member without replicas until an operator removes it.

mod addresses;
mod catalog;
mod cluster_map;
mod commands;
mod configured;
mod effect;
mod floor;
pub mod formation;
mod formation_record;
mod freshness;
mod identity;
mod introduction;
mod liveness;
mod membership_change;
mod peers;
mod plane;
mod random;
mod reconciler;
mod repair;
mod report;
mod reporter;
mod saving;
mod settings;
mod sites;
mod spill_obstacle;
mod tasks;
mod upgrade;
mod wire;

pub use catalog::node_number;
pub use catalog::{
    AccountsRecord, CATALOG_FILE, CacheError, CatalogCopy, CatalogDelta, CatalogFile, DeltaError,
    FORMATION_EPOCH, GroupRecord, NodeRecord, NodeState, PendingLearner, RawRecord, Record,
    RecordKey, RecordValue, RecoveryId, RecoveryRecord, ReplicaRecord,
};
pub use cluster_map::{ClusterMap, MapError, MapMember};
pub use commands::{get_answer, get_command, put_answer, put_command};
pub use freshness::Freshness;
pub use introduction::IntroductionTimer;
pub(crate) use liveness::DEAD_AFTER;
pub(crate) use tasks::{SLOW_SYNC, get_tasks};

pub use commands::{
    Command, CommandDone, CommandId, CommandRefusal, CommandRefusalKind, CommandRequest,
    CommandResult, NodeChange, SettingsChange,
};
pub use configured::Configured;
pub use effect::{ControlEffect, ProposalId, ProposalOutcome, RecordUpdate};
pub use formation_record::{
    Addresses, FOUNDERS_MAX, FormationRecord, InitialGroup, InitialGroups, NodeInfo, NodeName,
    RecordError, TEXT_BYTES_MAX,
};
pub use identity::{
    CreatedGroups, IDENTITY_FORMAT, Identity, IdentityContent, IdentityError, SingleNode,
};
pub use liveness::Verdict;
pub use membership_change::MembershipChange;
pub use peers::{Gossip, PeerStatus};
pub use plane::ControlPlane;
pub use reconciler::MOVES_MAX;
pub(crate) use repair::Stuck;
pub use report::{GroupProgress, GroupReport, HeldReplica, LeaderState, LearnerProgress};
pub use ringfort_types::request::ReadsBy;
pub use settings::{BalancerSettings, ClusterSettings, REPAIR_AFTER, SettingsError};
pub use sites::{SiteSettings, Timing};
pub use spill_obstacle::SpillObstacle;
pub use tasks::{Task, TaskKind, TaskState};
pub use upgrade::UpgradeState;
pub use wire::{FormationMessage, WireError};
