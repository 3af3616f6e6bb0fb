//! What operators are told about a cluster, and the rules that judge it.
//!
//! ```text
//!   ClusterReport, from one node ──┬───────────────────▶ Health: healthy, degraded or unavailable
//!                                  ├─▶ doctor::Survey ─▶ findings, each with its remedy
//!   DiagnosticsReport, from each ──┘
//! ```
//!
//! This crate is a core: it has no clock, and asks no node. Nodes, routers, the command line and the simulator therefore apply the same rules.

pub mod backups;
pub mod cordon;
pub mod diagnostics;
pub mod doctor;
mod failed_check;
mod groups;
pub mod health;
pub mod quotas;
mod resources;
pub mod text;

pub use failed_check::FailedCheck;
pub use resources::{Resources, Room};
pub use ringfort_request::status::{
    CatalogView, ClusterSettingsView, ConditionView, NodeState, NodeView, ProblemKind, ProblemView,
    QuotaWarning, RecoveryView, ReplicaRole, ReplicaView, ShardState, ShardView, TablesView,
    TaskView, UpgradeView, Warning, WarningKind, ZoneView, hexadecimal,
};

/// The cluster as one node knows it, with its backups and its part in a mirror.
pub type ClusterReport =
    ringfort_request::status::Report<backups::BackupsView, ringfort_mirror::Status>;
