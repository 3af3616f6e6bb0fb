//! Hosts the recovery from a lost majority (RFD 19). The decisions are in `ringfort_node::recovery`.
//!
//! | file | runs | does |
//! | --- | --- | --- |
//! | `offline`, `survivor`, `probe`, `summary` | in `ringfort cluster recover` | makes a plan, and stores it in the surviving directories |
//! | `keep`, `execute` | at the next start of a survivor | keeps its old data, and executes that plan |
//! | `monitor` | on every node | finds out whether the node has missed a recovery, and tells others |
//! | `rejoin` | at the start of a lost node | sets its data aside |
//! | `lift` | in `ringfort cluster lift-refusal` | lets a refused directory start again |

pub(crate) mod execute;
pub(crate) mod files;
pub(crate) mod keep;
mod lift;
pub(crate) mod monitor;
mod offline;
mod probe;
pub(crate) mod rejoin;
mod summary;
mod survivor;

pub use files::{PLAN_FILE, RecoverError};
pub use lift::RefusedDirectory;
pub use offline::{IfDamaged, Recovery, RecoveryInput, write_report};
pub use summary::{CopySummary, GroupSummary, RecoverySummary};
