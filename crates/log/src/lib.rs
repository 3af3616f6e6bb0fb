//! The write-ahead log of a node. All its replicas share it.
//!
//! [`FileLog`] keeps the log in segment files; [`reopen()`] opens it and reports its content and any
//! damage.
//!
//! The log is a state machine without I/O: the host polls disk operations and events from it,
//! and passes in completions and the time. Only [`reopen()`] blocks; it runs at start.
//!
//! # Invariants
//!
//! - **Acknowledgement.** A submission is durable when [`LogEvent::Durable`] names it, not before. An
//!   answer that depends on its durability is sent only after that event.
//! - **One unsynced batch.** At most one batch is written and not yet synced. A valid batch on disk
//!   therefore proves that everything before it was synced.
//! - **Failed writes end the process.** A failed write or sync of a batch is never retried: the log
//!   emits [`LogEvent::Failed`], and the process must end without another acknowledgement. The same
//!   holds for every other failed sync, with one exception: if the disk has no space for a new
//!   segment file, that file is deleted, because nothing refers to it yet.
//! - **Restart.** After a start, the newest entries may be only in the page cache. [`reopen()`] writes
//!   and syncs again what is not proven durable, before any replica votes, acknowledges or answers.
//! - **Damage is contained.** Damage is reported with file and offset, and only the groups that it
//!   affects stop serving. Nothing is guessed, and the other groups continue. If a group has
//!   other replicas, the damaged one is quarantined: it sends no messages until it is replaced under a
//!   new id, or until a later start finds it intact. A replica that lost only entries takes part, but
//!   does not vote until a leader has sent them again.
//!
//! # Limits
//!
//! Two cases look the same on disk: a last batch that was torn while it was written, and a last batch
//! that was complete and was damaged later. Both are discarded. If another replica of the group lags
//! behind, one such damaged copy is enough to lose the entries of that batch.

mod builder;
mod chain;
mod chunk_size;
mod compaction;
mod error;
mod file_log;
mod format;
mod group;
mod group_commit;
mod live;
mod opening;
mod options;
mod record_writer;
mod reopen;
mod segment_pool;
mod store;
mod submission_queue;

pub use error::LogError;
pub use file_log::FileLog;
pub use format::FORMAT_VERSION;
pub use options::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
pub use reopen::{inspect, load_payloads_of, reopen};
pub use store::{
    Base, Damage, DamageKind, GroupWrite, Headroom, LogEvent, LogOptions, LogStats, ReopenedGroup,
    ReopenedLog, SourceId, Submission, SubmissionId,
};
