//! Storage of applied data: the [`StorageEngine`] trait, the in-memory engine, and the test suite that
//! every engine must pass.
//!
//! An engine keeps one ordered store of keys and values for each Raft group. Both are plain bytes
//! here; their meaning (versions, expiry, remembered answers) belongs to the state machine.
//!
//! An engine does no I/O itself, unless its documentation says so. It queues
//! [`DiskRequest`](ringfort_disk::DiskRequest)s, and the host passes their completions back.
//!
//! # Invariants
//!
//! - **Atomic batches.** The operations of a [`WriteBatch`] and its applied position take effect
//!   together or not at all, also across a restart.
//! - **Snapshots.** A snapshot shows the store as it was after one batch, regardless of later writes.
//! - **Patches.** A [`BodyPatch`] changes a value in place only if no reader, snapshot or flush still needs that value. Otherwise it changes
//!   a copy. Reads, snapshots and files have only whole values.
//! - **A generation counts once the log says so.** [`StorageEngine::flush`] writes the whole store as
//!   a new [`Generation`]. It replaces the previous one when the log's record of it is durable. Until
//!   then, the previous generation stays on disk: a restart opens that one and replays the log from
//!   its position.
//! - **No generation is ahead of the log.** A flush starts only when the log has made everything
//!   durable that the store has applied.
//! - **An installed snapshot is a generation of its own.** The snapshot of another replica also takes
//!   effect with the log's record of it. A restart before that returns to the complete old state.
//! - **Files of closed groups are kept.** The generations of a group that is not served stay until its
//!   replica is replaced or served again, because a restored log file may refer to any of them
//!   ([`Retention::All`]).
//!
//! # Not included
//!
//! Merge operators, range deletions, and iterators that outlive a call. An engine has no write-ahead log
//! of its own: it catches up from the node's log. `docs/formats/snapshot.md` describes the bytes of
//! snapshots. Every engine has to pass the tests in [`suite`].

mod batch;
mod engine;
mod heads;
mod job;
mod memory;
mod records;
mod store;
mod stream;
pub mod suite;
mod table_engine;
mod tables;
mod value;

pub use batch::{BodyPatch, PackedOperation, WriteBatch, WriteOperation, WriteOperations};
pub use engine::{CompactionStatus, EngineStats, StorageEngine};
pub use heads::{HEAD_BYTES, Scanned, ValueHead};
pub use job::{Job, JobDone, JobId, JobLane};
pub use memory::{MemoryEngine, MemoryOptions};
pub use store::{
    CompletedFlush, EngineError, Footprint, Generation, PATCHED_BYTES_MIN, Range, Retention,
    SCANNED_KEY_BYTE, STORED_KEY_BYTES_MAX, STORED_VALUE_BYTES_MAX, ScanControl, SnapshotId,
    Staging, StoreSize, StreamError,
};
pub use table_engine::{TableEngine, TableGuard, TableOptions};
pub use tables::{
    Backlog, Change, Rows, SharedTableStats, TableEntries, TableEntry, TableError, TableStats,
    TableStore, Tables, TablesId, TablesState,
};
pub use value::{RecordValue, Value};
