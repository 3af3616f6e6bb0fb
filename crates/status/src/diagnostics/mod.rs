//! What a node or a router says about itself in `GET /v1/diagnostics`.

mod document;
mod key_name;
mod queues;
mod record;
mod traffic;

pub use document::{DiagnosticsReport, LockView, LocksView, ProgramView, RequestsView};
pub use key_name::KeyName;
pub use queues::{GroupView, QueuesView, STREAMS_REMEDY, StreamView, name_label, streams_warning};
pub use record::{Blame, RequestRecord, StageRecord};
pub use traffic::{KeyTraffic, TrafficView};
