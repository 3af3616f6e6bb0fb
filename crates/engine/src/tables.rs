//! Sorted tables on disk, as the [`TableEngine`](crate::TableEngine) uses them. The crate
//! `ringfort-tables` implements this for `lsm-tree` and RocksDB. Tests use
//! [`ModelTables`](crate::suite::ModelTables), which are in memory.
//!
//! All calls may wait for the disk, so the engine makes them in [`Job`](crate::Job)s, except at
//! start.

use std::ops::AddAssign;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ringfort_types::{Applied, GroupId};

use crate::store::{Generation, Range};

/// Identifies the tables of one store: its group, and the generation that created them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TablesId {
    pub group: GroupId,
    /// The generation with which they were created. Later generations are added to them.
    pub created: Generation,
}

/// The state that tables contain. It is stored with the rows, in the same atomic step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TablesState {
    /// The newest generation.
    pub generation: Generation,
    /// The applied position that the tables contain.
    pub applied: Applied,
}

/// A change of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// The key: 1 to [`STORED_KEY_BYTES_MAX`](crate::STORED_KEY_BYTES_MAX) bytes of any content.
    pub key: &'a [u8],
    /// The new value, which may be empty. `None`: the key is deleted.
    pub value: Option<&'a [u8]>,
}

/// Rows in the order of their range. Ends after the first error.
pub type Rows = Box<dyn Iterator<Item = Result<(Bytes, Bytes), TableError>> + Send>;

/// What a read of a range meets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableEntry {
    /// A key with its value.
    Row(Bytes, Bytes),
    /// The mark of a deleted key, or a replaced value, which follows the newer entry of its key. A
    /// compaction removes both.
    Obsolete {
        key: Bytes,
        /// Bytes of the value that was read in vain.
        value_len: usize,
    },
}

/// Entries in the order of their range. Ends after the first error.
pub type TableEntries = Box<dyn Iterator<Item = Result<TableEntry, TableError>> + Send>;

/// Why tables could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// Files are damaged, missing or malformed.
    #[error("{0}")]
    Damaged(String),
    /// The disk is full, or a quota or another limit is reached. Nothing has changed, and the call can
    /// be repeated.
    #[error("{0}")]
    Full(String),
    /// Another error of the disk. After a failed write, its content is unknown, so the process must
    /// end.
    #[error("{0}")]
    Disk(String),
}

/// How far compactions are behind the changes that were added to tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backlog {
    /// The compactions keep up with the changes.
    #[default]
    Short,
    /// Half of the limit is reached. The store should not grow.
    Long,
    /// Nothing can be added until a compaction has succeeded.
    AtLimit,
}

impl Backlog {
    /// The backlog that corresponds to `unmerged` changes.
    #[must_use]
    pub fn of(unmerged: usize, limit: usize) -> Self {
        match unmerged {
            _ if unmerged >= limit => Self::AtLimit,
            _ if unmerged >= limit / 2 => Self::Long,
            _ => Self::Short,
        }
    }
}

/// Figures of tables, for status and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableStats {
    pub files: u64,
    /// Bytes on disk.
    pub bytes: u64,
    /// Files by level, from the newest on.
    pub levels: [u32; 7],
    /// Approximate number of rows, including deleted ones.
    pub rows: u64,
}

impl TableStats {
    /// About how many sorted runs a read of a range has to merge. The files of the newest level overlap.
    #[must_use]
    pub fn runs(&self) -> u64 {
        u64::from(self.levels[0])
            + self.levels[1..].iter().filter(|files| **files > 0).count() as u64
    }
}

impl AddAssign for TableStats {
    fn add_assign(&mut self, other: Self) {
        self.files += other.files;
        self.bytes += other.bytes;
        self.rows += other.rows;
        for (files, other) in self.levels.iter_mut().zip(other.levels) {
            *files += other;
        }
    }
}

/// Figures of everything that the tables of a node share, for status and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharedTableStats {
    /// Bytes in the block cache.
    pub cache_bytes: u64,
    /// Blocks found in the cache since the start.
    pub cache_hits: u64,
    /// Blocks read from the disk since the start.
    pub cache_misses: u64,
    /// Bytes written by flushes and compactions since the start.
    pub written_bytes: u64,
    /// Completed compactions since the start.
    pub compactions: u64,
}

/// The tables of one store. Several threads may read while another one writes.
pub trait Tables: Send + Sync {
    /// The newest state.
    fn state(&self) -> TablesState;

    /// Reads one key.
    ///
    /// # Errors
    /// The tables cannot be read. Damage is detected: wrong bytes are never returned.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TableError>;

    /// The rows of a range as of this call. Later changes have no influence, and the rows can be
    /// read after the tables were removed. The call itself reads little or nothing.
    fn rows(&self, range: Range<'_>) -> Rows;

    /// Like [`Tables::rows`], but also shows what has to be passed between them, so that the caller can
    /// limit its work. The default is for tables that cannot tell.
    fn entries(&self, range: Range<'_>) -> TableEntries {
        Box::new(self.rows(range).map(|row| row.map(|(key, value)| TableEntry::Row(key, value))))
    }

    /// Adds changes in key order, without duplicates, together with the state after them. All of it
    /// becomes visible and durable together, or nothing does. Returns the bytes written. One thread
    /// at a time calls this.
    ///
    /// # Errors
    /// See [`TableError`].
    fn add(
        &self,
        state: TablesState,
        changes: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<u64, TableError>;

    /// Whether a compaction would reduce the files that a read has to visit, or return space.
    fn needs_compaction(&self) -> bool;

    /// How far compactions are behind. Unless the backlog is short, a compaction is needed. The
    /// default is for tables that slow down [`Tables::add`] by themselves.
    fn backlog(&self) -> Backlog {
        Backlog::Short
    }

    /// Does one step of compaction. Reads and [`Tables::add`] can continue meanwhile.
    ///
    /// # Errors
    /// See [`TableError`].
    fn compact(&self) -> Result<(), TableError>;

    /// Like [`Tables::compact`], but merges all files, whether that is due or not. It returns the
    /// space of all deleted and replaced rows. The default is for tables whose every step does that.
    ///
    /// # Errors
    /// See [`TableError`].
    fn compact_all(&self) -> Result<(), TableError> {
        self.compact()
    }

    /// The free space with which every compaction can succeed, in bytes. Cheap. The default is for
    /// tables that keep all old files until a compaction has ended.
    fn scratch_bytes(&self) -> u64 {
        self.stats().bytes
    }

    /// Current figures. Cheap.
    fn stats(&self) -> TableStats;
}

/// All tables of a node. They share caches, file descriptors and limits.
pub trait TableStore: Send + Sync {
    /// The existing tables, in order. Incomplete ones of an interrupted [`TableStore::create`] are
    /// removed first.
    ///
    /// # Errors
    /// The directory cannot be read.
    fn list(&self) -> Result<Vec<TablesId>, TableError>;

    /// Creates tables with all rows of a store, in key order. They exist once this returns, and not
    /// before: after a crash there are either complete tables or none. Fails if the id exists.
    ///
    /// # Errors
    /// See [`TableError`].
    fn create(
        &self,
        id: TablesId,
        state: TablesState,
        rows: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<Arc<dyn Tables>, TableError>;

    /// Opens existing tables.
    ///
    /// # Errors
    /// They are missing, damaged or unreadable.
    fn open(&self, id: TablesId) -> Result<Arc<dyn Tables>, TableError>;

    /// Removes tables. From then on they do not exist for [`TableStore::list`], also after a crash.
    /// Their space is free when nothing reads them any more. No effect if there are none.
    ///
    /// # Errors
    /// The disk failed. The removal can be repeated.
    fn remove(&self, id: TablesId) -> Result<(), TableError>;

    /// The files without which the open tables could not be opened again. A file leaves this list
    /// before the tables delete it.
    ///
    /// # Errors
    /// The list cannot be read.
    fn needed_files(&self) -> Result<Vec<PathBuf>, TableError> {
        Ok(Vec::new())
    }

    /// Whether [`Tables::scratch_bytes`] of large tables is only a small part of their size.
    fn compacts_in_steps(&self) -> bool {
        false
    }

    /// Current figures. Cheap.
    fn stats(&self) -> SharedTableStats;
}
