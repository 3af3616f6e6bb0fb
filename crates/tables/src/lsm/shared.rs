//! What all tables of a node share: limits, caches, counters, and the list of open directories.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};

use lsm_tree::config::{CompressionPolicy, PinningPolicy};
use lsm_tree::{AnyTree, Cache, CompressionType, Config, DescriptorTable, SequenceNumberCounter};
use ringfort_engine::{SharedTableStats, TableError};

use super::compaction::Limits;
use super::directory;
use super::guard::{io_error, reading};
use super::tree::LsmTree;

/// Limits for all tables of a node together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LsmOptions {
    /// Size of the cache for blocks. Default: 64 MiB.
    pub cache_bytes: u64,
    /// Files that stay open between reads. Default: 256.
    pub descriptors_max: usize,
    /// Unmerged changes of one store. With so many, [`Tables::add`](ringfort_engine::Tables::add) fails until a compaction has
    /// succeeded. Less than 8 counts as 8. Default: 128.
    pub runs_max: u8,
    /// Compactions plan as if the disk had at most this size, and no more free space than that. Tests
    /// lower it. Default: no limit.
    pub disk_bytes_max: u64,
}

impl Default for LsmOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
            descriptors_max: 256,
            runs_max: 128,
            disk_bytes_max: u64::MAX,
        }
    }
}

/// The open directories. Those that are being opened or closed have a dead reference.
pub(super) type OpenTrees = HashMap<PathBuf, Weak<LsmTree>>;

/// How many blocks a tree has found in the cache, and how many it has read from the disk.
#[derive(Clone, Copy)]
pub(super) struct BlockReads {
    pub(super) hits: u64,
    pub(super) misses: u64,
}

pub(super) struct Shared {
    cache: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
    pub(super) limits: Limits,
    /// See [`LsmOptions::disk_bytes_max`].
    pub(super) disk_bytes_max: u64,
    open: Mutex<OpenTrees>,
    /// The trees that were opened and not removed. A removed tree stays open while it is read.
    kept: Mutex<OpenTrees>,
    /// An entry of `open` has changed.
    changed: Condvar,
    written_bytes: AtomicU64,
    compactions: AtomicU64,
    /// The sums of the [`BlockReads`] of the trees that were closed.
    closed_hits: AtomicU64,
    closed_misses: AtomicU64,
}

impl Shared {
    pub(super) fn new(options: LsmOptions, disk_bytes: u64) -> Self {
        Self {
            cache: Arc::new(Cache::with_capacity_bytes(options.cache_bytes)),
            descriptors: Arc::new(DescriptorTable::new(options.descriptors_max)),
            limits: Limits::new(options.runs_max, disk_bytes.min(options.disk_bytes_max)),
            disk_bytes_max: options.disk_bytes_max,
            open: Mutex::default(),
            kept: Mutex::default(),
            changed: Condvar::new(),
            written_bytes: AtomicU64::new(0),
            compactions: AtomicU64::new(0),
            closed_hits: AtomicU64::new(0),
            closed_misses: AtomicU64::new(0),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, OpenTrees> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The trees that were opened and not removed.
    pub(super) fn kept(&self) -> MutexGuard<'_, OpenTrees> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until an entry has changed.
    pub(super) fn wait<'a>(&self, open: MutexGuard<'a, OpenTrees>) -> MutexGuard<'a, OpenTrees> {
        self.changed.wait(open).unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes an open tree available to others.
    pub(super) fn register(&self, tree: &Arc<LsmTree>) {
        self.kept().insert(tree.path().to_owned(), Arc::downgrade(tree));
        self.lock().insert(tree.path().to_owned(), Arc::downgrade(tree));
        self.changed.notify_all();
    }

    /// Opens the tree of a directory, or creates an empty one.
    pub(super) fn open_tree(&self, path: &Path) -> Result<AnyTree, TableError> {
        reading(|| {
            let counter = SequenceNumberCounter::default;
            Config::new(path, counter(), counter())
                .use_cache(Arc::clone(&self.cache))
                .use_descriptor_table(Some(Arc::clone(&self.descriptors)))
                .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
                // Indexes and filters are in the shared cache, in parts. So an idle tree needs little
                // memory, and a read of a large file does not load its whole index.
                .index_block_partitioning_policy(PinningPolicy::all(true))
                .filter_block_partitioning_policy(PinningPolicy::all(true))
                .index_block_pinning_policy(PinningPolicy::disabled())
                .filter_block_pinning_policy(PinningPolicy::disabled())
                .open()
        })
    }

    /// Closes the descriptors of files, which have the numbers of their tree and of the file.
    pub(super) fn forget(&self, files: impl Iterator<Item = (u64, u64)>) {
        for file in files {
            self.descriptors.remove_for_table(&file.into());
        }
    }

    pub(super) fn count_written(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn count_compaction(&self, bytes: u64) {
        self.count_written(bytes);
        self.compactions.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_closed(&self, reads: BlockReads) {
        self.closed_hits.fetch_add(reads.hits, Ordering::Relaxed);
        self.closed_misses.fetch_add(reads.misses, Ordering::Relaxed);
    }

    pub(super) fn stats(&self) -> SharedTableStats {
        // Outside the lock, because dropping the last reference to a tree takes it.
        let trees: Vec<_> = self.lock().values().filter_map(Weak::upgrade).collect();
        let mut hits = self.closed_hits.load(Ordering::Relaxed);
        let mut misses = self.closed_misses.load(Ordering::Relaxed);
        for tree in trees {
            let reads = tree.block_reads();
            hits += reads.hits;
            misses += reads.misses;
        }
        SharedTableStats {
            cache_bytes: self.cache.size(),
            cache_hits: hits,
            cache_misses: misses,
            written_bytes: self.written_bytes.load(Ordering::Relaxed),
            compactions: self.compactions.load(Ordering::Relaxed),
        }
    }
}

/// A directory that is in use. Dropping this closes it, and deletes it if its tables do not exist.
pub(super) struct OpenDirectory {
    path: PathBuf,
    shared: Arc<Shared>,
}

impl OpenDirectory {
    /// Reserves a directory that is not in use.
    pub(super) fn new(shared: &Arc<Shared>, open: &mut OpenTrees, path: PathBuf) -> Self {
        open.insert(path.clone(), Weak::new());
        Self { path, shared: Arc::clone(shared) }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }
}

impl Drop for OpenDirectory {
    fn drop(&mut self) {
        let exists = {
            let mut open = self.shared.lock();
            // Unknown counts as existing: no error may delete data.
            let exists = directory::is_complete(&self.path).unwrap_or(true);
            if exists {
                open.remove(&self.path);
            }
            exists
        };
        if !exists {
            // The next start tries again if this fails.
            let _ = directory::delete(&self.path).map_err(|error| io_error(&error));
            self.shared.lock().remove(&self.path);
        }
        self.shared.changed.notify_all();
    }
}
