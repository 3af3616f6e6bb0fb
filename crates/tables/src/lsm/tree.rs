//! The tables of one store.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, SeqNo, Slice, ValueType};
use ringfort_engine::{
    Backlog, Change, Range, Rows, TableEntries, TableEntry, TableError, TableStats, Tables,
    TablesState,
};

use super::compaction::{Due, Limits};
use super::entries::Entries;
use super::guard::{guarded, io_error, reading};
use super::shared::{BlockReads, OpenDirectory};
use super::sweep::Sweep;
use super::view::View;
use super::writer::{PlainFiles, RunWriter};
use super::{directory, layout};
use crate::row::{STATE_KEY, encode_state, stored_key, stored_range};

/// Values of less than this size are copied.
const COPIED_BYTES: usize = 4096;

/// The size of the files of a change.
const CHANGE_FILE_BYTES: u64 = 64 << 20;

/// How long a sweep waits for readers to release replaced files, and how often it checks.
const READERS_WAIT: Duration = Duration::from_secs(1);
const READERS_POLL: Duration = Duration::from_millis(5);

/// Chooses the compaction of a tree.
type Choose = fn(&AnyTree, Limits) -> Option<Due>;

/// Files by number. The reference is alive while the tree or a reader uses the file.
type FileUses = HashMap<u64, Weak<PathBuf>>;

/// An open tree. The last user closes it, and deletes its files if the tables were removed.
pub(super) struct LsmTree {
    tree: AnyTree,
    plain: PlainFiles,
    view: RwLock<Arc<View>>,
    /// Held while a view is made, so that an older one never replaces a newer one.
    publishing: Mutex<()>,
    /// Files that compactions may have replaced, and that rows may still read. Held by a compaction.
    replaced: Mutex<FileUses>,
    /// Held while changes are added, and while a sweep exchanges files.
    adding: Mutex<()>,
    /// Read by changes in progress. Without them, an unknown file is a leftover.
    changing: RwLock<()>,
    /// A change has failed, and may have left files behind.
    has_leftovers: AtomicBool,
    /// Dropped last, because this may delete the directory.
    directory: OpenDirectory,
}

impl LsmTree {
    /// Creates a tree with its first rows, in an empty directory.
    pub(super) fn create(
        directory: OpenDirectory,
        state: TablesState,
        rows: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<Self, TableError> {
        let tree = directory.shared().open_tree(directory.path())?;
        let plain = reading(|| Ok(PlainFiles::new(&tree)))?;
        ingest(&tree, &plain, Some(state), rows)?;
        Self::new(directory, tree, plain)
    }

    /// Opens the tree in a directory.
    pub(super) fn open(directory: OpenDirectory) -> Result<Self, TableError> {
        directory::current_version(directory.path())?;
        directory::delete_temporary(directory.path()).map_err(|error| io_error(&error))?;
        let tree = directory.shared().open_tree(directory.path())?;
        let plain = reading(|| Ok(PlainFiles::new(&tree)))?;
        Self::new(directory, tree, plain)
    }

    fn new(directory: OpenDirectory, tree: AnyTree, plain: PlainFiles) -> Result<Self, TableError> {
        let view = View::newest(&tree, directory.shared().limits)?;
        Ok(Self {
            tree,
            plain,
            view: RwLock::new(view),
            publishing: Mutex::default(),
            replaced: Mutex::default(),
            adding: Mutex::default(),
            changing: RwLock::default(),
            has_leftovers: AtomicBool::new(false),
            directory,
        })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The files without which the tree could not be opened again.
    pub(super) fn needed_files(&self) -> Result<Vec<PathBuf>, TableError> {
        let mut needed = directory::descriptions(self.path()).map_err(|error| io_error(&error))?;
        needed.extend(self.view().files.iter().map(|file| file.path.to_path_buf()));
        Ok(needed)
    }

    pub(super) fn block_reads(&self) -> BlockReads {
        let metrics = self.tree.metrics();
        BlockReads {
            hits: metrics.block_load_cached_count() as u64,
            misses: metrics.block_load_io_count() as u64,
        }
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Shows the newest version to reads.
    fn publish(&self) -> Result<(), TableError> {
        let _publishing = self.publishing.lock().unwrap_or_else(PoisonError::into_inner);
        let newest = View::newest(&self.tree, self.directory.shared().limits)?;
        let older = {
            let mut view = self.view.write().unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *view, newest)
        };
        // Deletes replaced files, without blocking reads.
        drop(older);
        Ok(())
    }

    /// Runs a change and shows its result to reads.
    fn change<T>(&self, change: impl FnOnce() -> Result<T, TableError>) -> Result<T, TableError> {
        self.delete_leftovers();
        let result = {
            let _changing = self.changing.read().unwrap_or_else(PoisonError::into_inner);
            change().and_then(|value| self.publish().map(|()| value))
        };
        match result {
            Err(TableError::Full(error)) if !self.is_unchanged() => Err(TableError::Disk(error)),
            Err(TableError::Full(error)) => {
                self.has_leftovers.store(true, Ordering::Release);
                self.delete_leftovers();
                Err(TableError::Full(error))
            }
            result => result,
        }
    }

    /// Whether the disk has the same version as the memory. If not, the disk became full while the
    /// version was made durable, and it is unknown which one survives a crash.
    fn is_unchanged(&self) -> bool {
        // Another change may make a version durable between the two reads, but not each time.
        (0..3).any(|_| {
            let memory = guarded(|| {
                // Waits until no version is being made durable.
                drop(self.tree.get_version_history_lock());
                Ok(self.tree.current_version().id())
            });
            memory.is_ok() && memory == directory::current_version(self.directory.path())
        })
    }

    /// Deletes the files of failed changes, unless a change is in progress.
    fn delete_leftovers(&self) {
        if !self.has_leftovers.load(Ordering::Acquire) {
            return;
        }
        let Ok(_changing) = self.changing.try_write() else { return };
        // After a failed sync, the list on the disk may name files that the list in memory lacks.
        if !self.is_unchanged() {
            return;
        }
        let mut replaced = self.replaced.lock().unwrap_or_else(PoisonError::into_inner);
        self.forget_unused(&mut replaced);
        let deleted = files(&self.tree).and_then(|files| {
            let path = self.directory.path();
            let current = directory::current_version(path)?;
            let is_used = |file| files.contains_key(&file) || replaced.contains_key(&file);
            directory::delete_leftovers(path, current, is_used).map_err(|error| io_error(&error))
        });
        // An error needs no report: these files only take space, and the next change tries again.
        self.has_leftovers.store(deleted.is_err(), Ordering::Release);
    }

    /// Does the compaction that `choose` returns, if any.
    fn compact(&self, choose: Choose) -> Result<(), TableError> {
        let mut may_sweep = false;
        let result = match self.change(|| self.compact_once(choose, &mut may_sweep)) {
            // A quota or another writer has left less space than the disk had reported.
            Err(TableError::Full(_)) if may_sweep => self.change(|| {
                let mut replaced = self.replaced.lock().unwrap_or_else(PoisonError::into_inner);
                self.sweep(guarded(|| Ok(Sweep::new(&self.tree)))?, &mut replaced, 0)
            }),
            result => result,
        };
        match result {
            // Nothing refers to the new files. The old ones are still used as far as they can be read.
            Err(TableError::Disk(error)) if self.is_unchanged() => {
                self.has_leftovers.store(true, Ordering::Release);
                Err(TableError::Full(error))
            }
            result => result,
        }
    }

    /// Sets `may_sweep` if a sweep with the smallest steps needs less space than this attempt.
    fn compact_once(&self, choose: Choose, may_sweep: &mut bool) -> Result<(), TableError> {
        let mut replaced = self.replaced.lock().unwrap_or_else(PoisonError::into_inner);
        let before = files(&self.tree)?;
        let shared = self.directory.shared();
        let Some(due) = guarded(|| Ok(choose(&self.tree, shared.limits)))? else { return Ok(()) };
        let sweep = guarded(|| Ok(due.as_sweep(&self.tree)))?;
        // The old files stay on the disk until the step ends.
        let bytes = sweep.as_ref().map_or(0, Sweep::bytes);
        let allowed = self.allowed_bytes().min(shared.disk_bytes_max / 2);
        let scratch_bytes = self.view().scratch_bytes;
        *may_sweep = bytes.min(allowed) > scratch_bytes;
        if bytes > allowed.max(scratch_bytes) {
            let everything = guarded(|| Ok(Sweep::new(&self.tree)))?;
            return self.sweep(everything, &mut replaced, shared.disk_bytes_max / 2);
        }
        if let Some(sweep) = sweep.filter(|sweep| !sweep.has_only(&self.plain)) {
            return self.sweep(sweep, &mut replaced, shared.disk_bytes_max / 2);
        }
        self.note_files(&mut replaced)?;
        guarded(|| due.run(&self.tree, shared.limits.file_bytes))?;
        let after = files(&self.tree)?;
        let new = after.iter().filter(|(file, _)| !before.contains_key(file));
        let written =
            new.filter(|(_, file)| file.change.is_none()).map(|(_, file)| file.bytes).sum();
        shared.count_compaction(written);
        Ok(())
    }

    /// The space that a compaction should use. The other half is left to the log and to flushes.
    fn allowed_bytes(&self) -> u64 {
        directory::space(self.path()).free / 2
    }

    /// Merges files, in steps that exceed `step_bytes_max` only if they cannot be smaller.
    fn sweep(
        &self,
        mut sweep: Sweep,
        replaced: &mut FileUses,
        step_bytes_max: u64,
    ) -> Result<(), TableError> {
        let (tree, shared) = (&self.tree, self.directory.shared());
        let step_bytes = || self.allowed_bytes().min(step_bytes_max);
        while let Some(step) = guarded(|| Ok(sweep.plan(tree, step_bytes())))? {
            self.await_readers(replaced, step.bytes())?;
            self.note_files(replaced)?;
            let written = guarded(|| step.write(tree, &self.plain, shared.limits.file_bytes))?;
            shared.count_written(written.bytes());
            let _adding = self.adding.lock().unwrap_or_else(PoisonError::into_inner);
            // Also a commit that fails may have replaced files, which the old view would keep.
            guarded(|| sweep.commit(tree, written)).and(self.publish())?;
        }
        shared.count_compaction(0);
        Ok(())
    }

    /// Waits until the disk has ample space for `bytes`, or no reader uses replaced files. While a
    /// reader such as a backup keeps those files, each step of a sweep would fill the disk further.
    fn await_readers(&self, replaced: &mut FileUses, bytes: u64) -> Result<(), TableError> {
        let (current, deadline) = (files(&self.tree)?, Instant::now() + READERS_WAIT);
        loop {
            self.forget_unused(replaced);
            if bytes <= self.allowed_bytes() || replaced.keys().all(|id| current.contains_key(id)) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let reason = "the disk is nearly full, and a snapshot still reads replaced files";
                return Err(TableError::Full(reason.to_owned()));
            }
            std::thread::sleep(READERS_POLL);
        }
    }

    /// Remembers the current files before a compaction replaces some of them.
    fn note_files(&self, replaced: &mut FileUses) -> Result<(), TableError> {
        self.forget_unused(replaced);
        let version = guarded(|| Ok(self.tree.current_version()))?;
        replaced.extend(version.iter_tables().map(|file| (file.id(), Arc::downgrade(&file.path))));
        Ok(())
    }

    /// Forgets the files that nothing uses. After a failed sweep, such a file may still exist.
    fn forget_unused(&self, replaced: &mut FileUses) {
        for (file, _) in replaced.extract_if(|_, path| path.strong_count() == 0) {
            self.directory.shared().forget([(self.tree.id(), file)].into_iter());
            if directory::rows(self.path(), file).exists() {
                self.has_leftovers.store(true, Ordering::Release);
            }
        }
    }
}

impl Drop for LsmTree {
    fn drop(&mut self) {
        // Cached descriptors would keep the space of deleted files.
        if let Ok(files) = files(&self.tree) {
            let tree = self.tree.id();
            self.directory.shared().count_closed(self.block_reads());
            self.directory.shared().forget(files.into_keys().map(|file| (tree, file)));
        }
    }
}

/// The tables of one store, for a user who may change them.
pub(super) struct LsmStore(pub(super) Arc<LsmTree>);

impl Tables for LsmStore {
    fn state(&self) -> TablesState {
        self.0.view().state
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let value = self.0.view().get(&stored_key(key))?;
        Ok(value.map(|value| match value.len() {
            // The value is a part of a block. A small one would keep the whole block in memory.
            0..COPIED_BYTES => Bytes::copy_from_slice(&value),
            _ => Bytes::from(value),
        }))
    }

    fn rows(&self, range: Range<'_>) -> Rows {
        Box::new(self.entries(range).filter_map(|entry| match entry {
            Ok(TableEntry::Row(key, value)) => Some(Ok((key, value))),
            Ok(TableEntry::Obsolete { .. }) => None,
            Err(error) => Some(Err(error)),
        }))
    }

    fn entries(&self, range: Range<'_>) -> TableEntries {
        let Some((start, end)) = stored_range(range) else { return Box::new(std::iter::empty()) };
        let view = self.0.view();
        match view.scan(start, end, range.reverse) {
            Ok(entries) => Box::new(ViewRows {
                entries: Some(entries),
                _view: view,
                _tree: Arc::clone(&self.0),
            }),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    fn add(
        &self,
        state: TablesState,
        changes: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<u64, TableError> {
        if self.backlog() == Backlog::AtLimit {
            return Err(TableError::Full("too many files wait for a compaction".to_owned()));
        }
        let state = Some(state).filter(|state| *state != self.state());
        let _adding = self.0.adding.lock().unwrap_or_else(PoisonError::into_inner);
        let written = self.0.change(|| ingest(&self.0.tree, &self.0.plain, state, changes))?;
        self.0.directory.shared().count_written(written);
        Ok(written)
    }

    fn needs_compaction(&self) -> bool {
        self.0.view().needs_compaction
    }

    fn backlog(&self) -> Backlog {
        Backlog::of(self.0.view().runs, self.0.directory.shared().limits.runs_max)
    }

    fn compact(&self) -> Result<(), TableError> {
        self.0.compact(Due::choose)
    }

    fn compact_all(&self) -> Result<(), TableError> {
        self.0.compact(|_, _| Some(Due::Everything))
    }

    fn scratch_bytes(&self) -> u64 {
        self.0.view().scratch_bytes
    }

    fn stats(&self) -> TableStats {
        self.0.view().stats
    }
}

/// The rows of a view. Drops what it reads before the tree that owns the directory.
struct ViewRows {
    /// `None` after the first error.
    entries: Option<Entries>,
    _view: Arc<View>,
    _tree: Arc<LsmTree>,
}

impl Iterator for ViewRows {
    type Item = Result<TableEntry, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        let entries = self.entries.as_mut()?;
        let row = reading(|| entries.next()).transpose()?;
        if row.is_err() {
            self.entries = None;
        }
        Some(row.map(TableEntry::from))
    }
}

/// A file with rows.
struct RowFile {
    bytes: u64,
    /// The number of the change that added this file. `None`: a compaction wrote it.
    change: Option<SeqNo>,
}

/// The files of the current version by number.
fn files(tree: &AnyTree) -> Result<HashMap<u64, RowFile>, TableError> {
    guarded(|| {
        let version = tree.current_version();
        let files = version.iter_tables().map(|table| {
            let change = Some(table.global_seqno()).filter(|change| *change > 0);
            (table.id(), RowFile { bytes: layout::stored_bytes(table), change })
        });
        Ok(files.collect())
    })
}

/// Adds a sorted file with the state, if it is new, and all changes, durably and in one step. Without the
/// state, files whose rows follow each other do not overlap, so a read visits only one of them.
///
/// Returns the number of bytes that were written. Only one call for a tree may run at a time.
fn ingest(
    tree: &AnyTree,
    plain: &PlainFiles,
    state: Option<TablesState>,
    changes: &mut dyn Iterator<Item = Change<'_>>,
) -> Result<u64, TableError> {
    // The first change of a tree has number 1.
    let change = guarded(|| Ok(tree.get_highest_persisted_seqno()))?.unwrap_or(0) + 1;
    let mut writer = RunWriter::new(tree, plain, 0, CHANGE_FILE_BYTES, change);
    let mut write = |key: Slice, value: Option<&[u8]>| {
        let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
        let value = value.unwrap_or_default();
        guarded(|| writer.write(InternalValue::from_components(key, value, 0, kind)))
    };
    let mut previous = Slice::from(STATE_KEY);
    if let Some(state) = state {
        write(previous.clone(), Some(&encode_state(state)))?;
    }
    for change in changes {
        let key = Slice::from(stored_key(change.key));
        assert!(key > previous, "changes are sorted and have no duplicates");
        previous = key.clone();
        write(key, change.value)?;
    }
    let files = guarded(|| writer.finish())?;
    if !files.is_empty() {
        guarded(|| layout::register(tree, &files))?;
    }
    Ok(files.iter().map(layout::stored_bytes).sum())
}

#[cfg(test)]
mod tests {
    use lsm_tree::Table;

    use super::*;
    use crate::LsmOptions;
    use crate::lsm::shared::Shared;

    #[test]
    fn the_indexes_in_memory_stay_small_with_long_keys() {
        const ROWS: usize = 400;
        let home = tempfile::tempdir().unwrap();
        let shared = Arc::new(Shared::new(LsmOptions::default(), u64::MAX));
        let directory = || OpenDirectory::new(&shared, &mut shared.lock(), home.path().to_owned());
        let tree = LsmTree::create(directory(), TablesState::default(), &mut std::iter::empty());
        let mut store = LsmStore(Arc::new(tree.unwrap()));
        directory::complete(home.path()).unwrap();
        for change in 1..=8 {
            // Every other key is short.
            let key = |row| format!("{row:04}-{change}{}", "x".repeat(row % 2 * 4000));
            let keys = Vec::from_iter((0..ROWS).map(key));
            let mut rows = keys.iter().map(|key| Change { key: key.as_bytes(), value: Some(b"1") });
            store.add(TablesState::default(), &mut rows).unwrap();
            if change == 7 {
                drop(store);
                store = LsmStore(Arc::new(LsmTree::open(directory()).unwrap()));
            }
            while store.needs_compaction() {
                store.compact().unwrap();
            }
            let view = store.0.view();
            let pinned: usize = view.files.iter().map(Table::pinned_block_index_size).sum();
            assert!(pinned <= 4200 * (change + 1), "{pinned} bytes after change {change}");
            assert!(view.runs < 4 && store.rows(Range::default()).count() == change * ROWS);
        }
    }

    #[test]
    fn the_size_of_a_store_includes_its_indexes_and_filters() {
        let home = tempfile::tempdir().unwrap();
        let shared = Arc::new(Shared::new(LsmOptions::default(), u64::MAX));
        let directory = OpenDirectory::new(&shared, &mut shared.lock(), home.path().to_owned());
        let keys = Vec::from_iter((0..2000).map(|row| format!("{row:04}{}", "x".repeat(2000))));
        let mut rows = keys.iter().map(|key| Change { key: key.as_bytes(), value: Some(b"1") });
        let tree = LsmTree::create(directory, TablesState::default(), &mut rows).unwrap();
        let view = tree.view();
        let lengths = view.files.iter().map(|file| file.path.metadata().unwrap().len());
        let (real, reported) = (lengths.sum::<u64>(), view.stats.bytes);
        assert!((real * 99 / 100..=real).contains(&reported), "{reported} of {real} bytes");
    }

    #[test]
    fn no_leftover_is_deleted_while_the_disk_has_a_newer_list_of_files() {
        let home = tempfile::tempdir().unwrap();
        let shared = Arc::new(Shared::new(LsmOptions::default(), u64::MAX));
        let directory = || OpenDirectory::new(&shared, &mut shared.lock(), home.path().to_owned());
        let row = |key| std::iter::once(Change { key, value: Some(b"value") });
        let store = LsmTree::create(directory(), TablesState::default(), &mut row(b"a")).unwrap();
        directory::complete(home.path()).unwrap();

        // If the last sync of a change fails, the disk has the new list, and the memory keeps the old list.
        let old = store.tree.get_version_history_lock().latest_version();
        ingest(&store.tree, &store.plain, None, &mut row(b"b")).unwrap();
        store.tree.get_version_history_lock().replace_latest_version(old);
        store.has_leftovers.store(true, Ordering::Release);
        store.delete_leftovers();
        drop(store);

        let reopened = LsmStore(Arc::new(LsmTree::open(directory()).unwrap()));
        assert_eq!([b"a", b"b"].map(|key| reopened.get(key).unwrap().is_some()), [true; 2]);
    }
}
