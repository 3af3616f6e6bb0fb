//! Tables on the crate `lsm-tree`: a log-structured merge tree for each store.
//!
//! Each store has a directory of its own. A change writes one sorted file and then a new version, which
//! is the list of files. Reads use a view of one version and take no lock that a change holds while it
//! syncs.
//!
//! All trees share one cache of blocks and one of descriptors.
//!
//! # Known faults of the library
//!
//! - `clear` and `drop_range` have lost data. Here, whole directories are replaced. Only the draft of
//!   `layout` uses these calls, on one thread and on all of its files.
//! - Compactions can drop the entry that an open snapshot needs. Here, rows keep the files that they
//!   read, and nothing asks for older entries.
//! - Before version 3.1.10, a get could find an older value if the newest files covered different
//!   ranges. A sweep produces such files, so it needs at least that version.
//! - The list of files counts the runs of a level in one byte, and nothing checks that. A tree with more
//!   than 255 unmerged changes cannot be opened again. Here, [`LsmOptions::runs_max`] limits them.
//! - A compaction opens one file of each run at once, outside the cache of descriptors. The same limit
//!   bounds these.
//! - Its writers and merges need much memory for long keys and large values. Here, `writer` writes all
//!   changes, and sweeps merge the files that have such entries.
//! - The lengths of keys are cut to 16 bits and those of values to 32. The engine's limits are lower.

mod compaction;
mod directory;
mod entries;
mod guard;
mod layout;
mod shared;
mod sweep;
mod tree;
mod view;
mod writer;

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use ringfort_engine::{
    Change, STORED_KEY_BYTES_MAX, STORED_VALUE_BYTES_MAX, SharedTableStats, TableError, TableStore,
    Tables, TablesId, TablesState,
};

use guard::io_error;
pub use shared::LsmOptions;
use shared::{OpenDirectory, Shared};
use tree::{LsmStore, LsmTree};

// A stored key has one more byte, and a block may hold other rows beside a value.
const _: () = assert!(STORED_KEY_BYTES_MAX < u16::MAX as usize);
const _: () = assert!(STORED_VALUE_BYTES_MAX < u32::MAX as usize / 2);

/// Tables in a directory, on the crate `lsm-tree`.
pub struct LsmTables {
    root: PathBuf,
    shared: Arc<Shared>,
}

impl LsmTables {
    /// Uses a directory, and creates it if it is missing. Only one instance may use it at a time.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(root: PathBuf, options: LsmOptions) -> Result<Self, TableError> {
        let create = || {
            fs::create_dir_all(&root)?;
            root.parent()
                .filter(|parent| !parent.as_os_str().is_empty())
                .map_or(Ok(()), directory::sync)
        };
        create().map_err(|error| io_error(&error))?;
        let shared = Arc::new(Shared::new(options, directory::space(&root).total));
        Ok(Self { root, shared })
    }

    /// The directory of existing tables.
    fn find(&self, id: TablesId) -> Result<Option<PathBuf>, TableError> {
        for path in directory::paths(&self.root, id) {
            if directory::is_complete(&path)? {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Makes an open tree available to others.
    fn register(&self, tree: LsmTree) -> Arc<dyn Tables> {
        let tree = Arc::new(tree);
        self.shared.register(&tree);
        Arc::new(LsmStore(tree))
    }
}

impl TableStore for LsmTables {
    fn list(&self) -> Result<Vec<TablesId>, TableError> {
        let open = self.shared.lock();
        let mut ids = Vec::new();
        for entry in fs::read_dir(&self.root).map_err(|error| io_error(&error))? {
            let path = entry.map_err(|error| io_error(&error))?.path();
            let Some(id) = directory::parse(&path) else { continue };
            if directory::is_complete(&path)? {
                ids.push(id);
            } else if !open.contains_key(&path) {
                directory::delete(&path).map_err(|error| io_error(&error))?;
            }
        }
        ids.sort_unstable();
        Ok(ids)
    }

    fn create(
        &self,
        id: TablesId,
        state: TablesState,
        rows: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<Arc<dyn Tables>, TableError> {
        let directory = {
            let mut open = self.shared.lock();
            if self.find(id)?.is_some() {
                return Err(TableError::Damaged(format!("the tables {id:?} exist already")));
            }
            let path = directory::paths(&self.root, id).find(|path| !open.contains_key(path));
            let path =
                path.ok_or_else(|| TableError::Disk("too many removed tables are read".into()))?;
            directory::delete(&path).map_err(|error| io_error(&error))?;
            OpenDirectory::new(&self.shared, &mut open, path)
        };
        let path = directory.path().to_owned();
        let tree = LsmTree::create(directory, state, rows)?;
        if let Err(error) = directory::complete(&path) {
            // After a crash, incomplete tables would be removed as well.
            let _ = directory::retract(&path);
            return Err(io_error(&error));
        }
        Ok(self.register(tree))
    }

    fn open(&self, id: TablesId) -> Result<Arc<dyn Tables>, TableError> {
        let mut open = self.shared.lock();
        let directory = loop {
            let path = self.find(id)?;
            let path =
                path.ok_or_else(|| TableError::Damaged(format!("the tables {id:?} are missing")))?;
            let Some(tree) = open.get(&path) else {
                break OpenDirectory::new(&self.shared, &mut open, path);
            };
            match tree.upgrade() {
                Some(tree) => return Ok(Arc::new(LsmStore(tree))),
                // Another thread is opening or closing it.
                None => open = self.shared.wait(open),
            }
        };
        drop(open);
        LsmTree::open(directory).map(|tree| self.register(tree))
    }

    fn remove(&self, id: TablesId) -> Result<(), TableError> {
        let open = self.shared.lock();
        let Some(path) = self.find(id)? else { return Ok(()) };
        self.shared.kept().remove(&path);
        directory::retract(&path).map_err(|error| io_error(&error))?;
        // Otherwise the last user deletes it.
        if !open.contains_key(&path) {
            directory::delete(&path).map_err(|error| io_error(&error))?;
        }
        Ok(())
    }

    fn needed_files(&self) -> Result<Vec<PathBuf>, TableError> {
        let trees: Vec<_> = self.shared.kept().values().filter_map(Weak::upgrade).collect();
        let needed: Result<Vec<_>, _> = trees.iter().map(|tree| tree.needed_files()).collect();
        Ok(needed?.concat())
    }

    fn compacts_in_steps(&self) -> bool {
        true
    }

    fn stats(&self) -> SharedTableStats {
        self.shared.stats()
    }
}
