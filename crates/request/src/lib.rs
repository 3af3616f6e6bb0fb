//! The requests and responses of Ringfort, from the client library through the protocol modules to the replicas.
//!
//! Refusals and the plain parts of requests are defined in `ringfort_types`. They are exported here too, so that one crate has the whole
//! vocabulary.
//!
//! The types of history, messages and backups are protobuf messages, because the log, the store and other nodes all get them as they are. For the
//! others, `ringfort_proto` has the encodings between nodes, and `ringfort_replica` those in the log.

mod backoff;
mod backup;
mod backup_call;
mod backup_report;
mod cut;
mod fingerprint;
pub mod floor;
mod follow;
mod history;
mod jump;
mod message_state;
mod messages;
mod mirror;
mod operation;
pub mod pipe;
pub mod quota;
mod quota_change;
mod range;
mod recorded_patch;
pub mod redis;
mod request;
mod response;
mod restore;
mod shard;
mod stages;
pub mod status;
mod stream;
mod stream_answers;
mod trace;
mod transient;
mod txn;
mod usage_report;
mod watch;

pub use backoff::Backoff;
pub use backup::{BackupPage, BackupRead, GroupState, ParkedState};
pub use backup_call::{
    BACKUP_MEDIA_TYPE, BackupCall, BackupRequest, BackupStep, Controls, ControlsRead, Description,
    Intent, LocalControlsRead, NodeCapacity, QuotaUsage, Remarks, TakeCut, TakePartialCut,
};
pub use backup_report::{BackupReport, CLOCK_STEP_MS, ClockReadings, ManualReport, ReportedFiles};
pub use cut::{Cut, CutRead, HOLD_MAX, ShardCut, ShardFigures, ShardState, UNDECIDED_KEYS_MAX};
pub use fingerprint::Seen;
pub use follow::{Follow, Followed};
pub use history::{Change, ChangeKind, HistoryPage, HistoryRead, Origin, Selector};
pub use jump::{VERSION_JUMP, version_at, version_floor};
pub use message_state::{MessageState, SettleIf};
pub use messages::{
    Ack, BACKOFF_MS_MAX, Claim, Consume, ConsumeStep, ERROR_BYTES_MAX, Extend, GROUP_BYTES_MAX,
    GROUPS_MAX, GroupCursor, GroupPage, GroupSettings, GroupUpdate, JobEnd, JobFailure, JobState,
    MARKS_STREAM, MESSAGES_BYTES, MESSAGES_MAX, MessageIds, Receipt, Release, SHORT_ERROR_BYTES,
    SettleDead, StreamPart, StreamRead, Trim,
};
pub use mirror::{
    BETWEEN_CUTS, CompleteCut, MIRRORED_VERSION_LIMIT, MirrorAction, MirrorAnswer, MirrorPage,
    MirrorProgress, MirrorProgressRead, MirrorRead, MirrorReader, MirrorShard, MirrorStep, NewRole,
    Promotion, Recopy, ShardRole, StoredRecord,
};
pub use operation::{Done, Operation, ShardStep, Step};
pub use quota_change::{EvictionRisk, QuotaChange, QuotaUpdate};
pub use range::{DeleteRange, ListedKeys, RangeDeleted, end_of_prefix, successor};
pub use recorded_patch::{PatchBudget, RecordedPatch};
pub use request::{Batch, Context, Get, List, Request, Write};
pub use response::{
    BatchResults, OperationResult, Page, RequestResult, Response, ShardAnswer, aged, aged_within,
    too_stale,
};
pub use restore::{
    FLOOR_LIMIT, LOAD_CHANGES_MAX, Load, RestoreClaim, RestoreRead, RestoreState, RestoreStep,
};
pub use ringfort_types::request::{
    ChangeOptions, ChangeOutcome, ClusterChange, ClusterSettingsChange, Condition, Consistency,
    Found, GetResult, Identity, Item, Limits, Principal, SettingsUpdate,
};
pub use ringfort_types::{AtFault, Cause, Code, Refusal, is_transient};
pub use shard::{Answer, Expected, ShardRequest, ShardWrite};
pub use stages::{Stage, Stages};
pub use status::ReadyCheck;
pub use stream::{Credit, Scan, StreamEvent};
pub use stream_answers::{
    Claimable, Claimed, Configured, DeadSettled, GroupInfo, GroupListing, Located, Matched,
    Message, MessagesRead, StreamAnswer, StreamDeleted, StreamInfo, StreamState, Trimmed,
};
pub use trace::{Trace, TraceParent};
pub use transient::RetryOf;
pub use txn::{
    Decision, Prepare, Prepared, SnapshotRead, SnapshotResults, TXN_KEYS_MAX, TxnId, TxnRequest,
    TxnStep,
};
pub use usage_report::{ShardUsage, UsageFigures, UsageReport};
pub use watch::{FROM_STATE, Note, Watch, WatchBatch, WatchFrom};
