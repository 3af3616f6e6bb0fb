//! Backups of a cluster: their files, their targets, and how they are made and restored (`docs/rfd/0030-backups.md`).
//!
//! ```text
//!   Cluster ──▶ copier ──▶ format::Writer ──▶ Target ──▶ format::Reader ──▶ loader ──▶ Cluster
//!              (create, continuous)          (repository)   (replay)       (restore)
//! ```
//!
//! The command line, the nodes and the simulator run the same code. Each provides a [`Host`], which carries the calls and tells the time.
//!
//! # The path of a backup
//!
//! The command line and the runs that the [`schedule`] begins on the nodes both take these steps. Paths are relative to `crates/`.
//!
//! | step | file | function |
//! | --- | --- | --- |
//! | 1. Ask each shard for its changes and its next items, and then for a cut | `backup/src/copier.rs` | `Copier::reach_cut` |
//! | 2. Pass a call to the shard's leader, which reads its store | `server/src/services/backups/calls.rs`, `replica/src/replica/backup.rs` | `answer`, `AppliedState::read_for_backup` |
//! | 3. To restore: verify the files, close the range, and send batches | `backup/src/restore/mod.rs` | `prepare`, `Prepared::run` |
//! | 4. Apply a batch, and refuse the requests of clients for the closed range | `replica/src/machine/restore.rs` | `Machine::restore_step` |
//!
//! # Invariants
//!
//! - A file gets its name only when it is complete and durable. No name is used twice.
//! - A restore point is a cut whose changes are all in complete files, and all of one history.
//! - The label of a restore point is the time of its data. All labels of one backup come from a clock without steps.
//! - A restore writes nothing before it has read all of its files, and applies each change once. It deletes keys only when
//!   retention cannot take those files away.
//! - A restore neither deletes nor writes what its backup has excluded.
//! - A restore makes no key expire early, and revives no expired key unless it is asked to.
//! - Memory depends on the number of shards and on the largest value (for a [`Selection`], the largest collection), not on the amount of data.
#![allow(clippy::disallowed_methods, reason = "only the module `schedule` is a core")]

mod activity;
mod call_time;
mod calls;
mod clock;
mod continuous;
mod copier;
mod create;
mod error;
mod event;
mod exclusions;
mod exposure;
mod format;
mod host;
mod manual;
mod partial;
mod point;
mod replay;
mod repository;
mod restore;
pub mod schedule;
mod target;
#[cfg(test)]
mod tests;
mod throttle;
mod time;

pub use activity::{Activity, Wait};
pub use call_time::CallTime;
pub use clock::Uncertainty;
pub use continuous::{Continuous, continuously};
pub use create::{Backup, KeySource, create, create_partial};
pub use error::Error;
pub use event::{Event, Made, Observer, Phase};
pub use exclusions::{check_exclusions, excluded_prefixes};
pub use format::{Encryption, EncryptionKey, KeyId};
pub use host::{CallError, Cluster, Host, Reply, Sleep, SystemHost};
pub use manual::{Manual, announced};
pub use partial::Lacking;
pub use replay::{Verified, verify};
pub use repository::{
    Choice, Expected, Listed, ListedPoint, Point, PointId, Problem, ReadTurn, Retention,
    add_known_damage, check, choose, find_loss, list, list_points,
};
pub use restore::{
    Abandoned, Chosen, Expired, Growth, Portion, Prepared, Restore, Restored, Selection, abandon,
    prepare,
};
pub use target::{Access, Fault, MemoryStore, Place, Target};
pub use time::{format_time, now_ms, parse_time};
