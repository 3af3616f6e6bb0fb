//! The documents that describe a cluster. Nodes write them, and routers, the client library and the command line read them.
//!
//! The types are the JSON: fields have the names and the order of its members. A reader may be newer or older than the node, so a missing
//! member has its default, an unknown member is ignored, and an unknown state is kept. The rules that judge a cluster are in `ringfort_status`.

mod answers;
mod floor;
mod quota;
mod report;
mod states;
mod warning;

pub use answers::{ChangeDocument, Formed, NodesDocument, ReadyCheck, Standing};
pub use quota::QuotaView;
pub use report::{
    CatalogView, ClusterSettingsView, ConditionView, NodeView, ProblemView, QuotaWarning,
    RecoveryView, ReplicaView, Report, ShardView, TablesView, TaskView, UpgradeView, ZoneView,
    hexadecimal,
};
pub use states::{NodeState, ProblemKind, ReplicaRole, ShardState};
pub use warning::{Warning, WarningKind};
