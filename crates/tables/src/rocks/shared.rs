//! What the tables of all stores share: the database, its cache, and the directory of new files.

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;

use rocksdb::{Cache, DB, Options};

pub(super) struct Shared {
    pub(super) database: DB,
    pub(super) options: Options,
    pub(super) cache: Cache,
    /// Directory for files that are not yet ingested.
    pub(super) new: PathBuf,
    pub(super) next_file: AtomicU64,
    pub(super) ingested_bytes: AtomicU64,
}
