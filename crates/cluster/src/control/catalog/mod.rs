//! The catalog: its records, the copy that every node keeps, and the file that stores the copy.
//!
//! ```text
//!   settings        shards, replication factor, timing, reads, feature level
//!   node/0007       a node, by number: id, incarnation, addresses, zone, capacity, state
//!   shard/00042     the group of a shard: replicas, desired nodes, highest replica id, pending learner
//!   catalog         the group of the catalog itself, with the same content
//!   counter         the counter of the next replica id
//!   accounts        users, roles and signing keys, once there are any
//!   backups         the schedule of backups, and how they went
//!   quotas          the definitions of quotas and caches
//!   recovery/0001   a recovery from a lost majority
//! ```
//!
//! The catalog is a Raft group like any other, and these are its keys. Its revision is the *epoch* of the
//! cluster's map, and the version of a record is the epoch at which it was written. Records are never deleted.
//! The records with a version above `e` are therefore all changes since epoch `e`.
//!
//! A copy starts with the records that follow from the formation record, at epoch 1. The catalog's first leader
//! writes the same records in one batch, beginning with `settings`.
//!
//! # Invariants
//!
//! - A copy contains all records of its epoch. A delta that begins after the copy's epoch is refused.
//! - An older record never replaces a newer one.
//! - Records that do not form a valid [`ClusterMap`](super::ClusterMap) are never accepted into a copy.

mod copy;
mod file;
mod file_format;
mod record;
mod recovery_record;

pub use copy::{CatalogCopy, CatalogDelta, DeltaError, FORMATION_EPOCH};
pub use file::CatalogFile;
pub use file_format::{CATALOG_FILE, CacheError};
pub use record::{
    AccountsRecord, GroupRecord, NodeRecord, NodeState, PendingLearner, RawRecord, Record,
    RecordKey, RecordValue, ReplicaRecord,
};
pub use recovery_record::{RecoveryId, RecoveryRecord};

pub(super) use record::initial_records;
pub use recovery_record::node_number;
