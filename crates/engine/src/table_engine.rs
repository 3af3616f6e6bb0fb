//! The engine for more data than fits into memory: buffers over sorted tables on disk.
//!
//! ```text
//!  write ─▶ active buffer ─freeze─▶ frozen buffers ─flush─▶ tables (levels of sorted files)
//!     └───▶ record cache                                      │
//!  read ──▶ active, frozen, cache ───────── missing ──────────┘ a job reads it: see `fetch`
//! ```
//!
//! - A flush adds the frozen buffers to the tables, with the applied position and the generation, in
//!   one atomic step. So it writes only what has changed, and generations share their files. An older
//!   generation than the newest one cannot be opened any more: [`StorageEngine::open`] returns a newer
//!   state, whose entries the log still has.
//! - A patch changes a record of the active buffer in place. The first patch after a flush copies the value into that buffer.
//! - New tables are created by the first flush of a store, and by the first flush after a snapshot was
//!   installed. Until the log refers to them, the old tables stay.
//! - The disk is used only by jobs, which the host runs on other threads. A read that was not fetched
//!   before is correct, but waits for the disk; it is counted.
//! - After a failed write the content of the disk is unknown: [`StorageEngine::handle_job`] returns an
//!   error that ends the process. A full disk only fails the flush.

mod budget;
mod buffer;
mod cache;
mod compactions;
mod ends;
mod errors;
mod guard;
mod jobs;
mod loads;
mod merge;
mod opening;
mod options;
mod pieces;
mod reading;
mod scanning;
mod skips;
mod snapshot;
mod staging;
mod store;
#[cfg(test)]
mod tests;
mod work;
mod writing;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskRequest, FileName};
use ringfort_types::{Applied, GroupId};

use self::cache::{ContentId, RecordCache};
use self::errors::{engine_error, file_name};
pub use self::guard::TableGuard;
use self::guard::TableGuards;
pub(crate) use self::jobs::JobResult;
use self::jobs::write_buffers;
use self::loads::{LoadJob, Loads};
pub use self::options::TableOptions;
use self::pieces::Pieces;
use self::skips::Skips;
use self::snapshot::{SnapshotReader, lock};
use self::staging::Stagings;
use self::store::{Files, Flushing, Store};
use self::work::{WriteKind, Writes};
use crate::batch::WriteBatch;
use crate::engine::{CompactionStatus, EngineStats, StorageEngine};
use crate::heads::{Scanned, ValueHead};
use crate::job::{Job, JobDone, JobId, JobLane};
use crate::records::KeyHasher;
use crate::store::{
    CompletedFlush, EngineError, Generation, Range, Retention, ScanControl, SnapshotId, Staging,
    StoreSize, StreamError,
};
use crate::tables::{TableStats, TablesId, TablesState};
use crate::value::Value;

/// Flushes at the same time: a flush consists mostly of syncs, which share their cost.
const FLUSHES_MAX: usize = 4;

/// An engine that keeps its stores in tables on disk.
pub struct TableEngine {
    options: TableOptions,
    hasher: Arc<KeyHasher>,
    stores: BTreeMap<GroupId, Store>,
    files: BTreeMap<GroupId, Files>,
    cache: RecordCache,
    pieces: Pieces,
    skips: Skips,
    contents_made: u64,
    snapshots: BTreeMap<SnapshotId, Snapshot>,
    snapshots_made: u64,
    jobs_made: u64,
    loads: Loads,
    writes: Writes,
    stagings: Stagings,
    /// Parts of snapshots to read ahead.
    parts: VecDeque<(SnapshotId, usize)>,
    finished: VecDeque<Result<CompletedFlush, (GroupId, EngineError)>>,
    stats: EngineStats,
    /// Memory of the buffers that can be flushed, in bytes. Counted again after each flush.
    buffered: usize,
    /// The part of `buffered` that patches have added.
    patched: usize,
    /// Groups whose writes wait for a flush.
    held: BTreeSet<GroupId>,
    /// How often writes did not have to wait.
    admissions: u64,
    guards: TableGuards,
    /// Reads that waited for the disk.
    blocked: Cell<u64>,
    scratch: Vec<u8>,
}

struct Snapshot {
    group: GroupId,
    content: ContentId,
    reader: Arc<Mutex<SnapshotReader>>,
    reading: bool,
    /// The next part was read.
    fetched: bool,
}

impl TableEngine {
    /// An engine without stores.
    #[must_use]
    pub fn new(options: TableOptions) -> Self {
        let hasher = Arc::new(KeyHasher::new(options.hash_seed));
        let mut files: BTreeMap<GroupId, Files> = BTreeMap::new();
        for TablesId { group, created } in &*options.existing {
            files.entry(*group).or_default().add(*created);
        }
        let record_bytes = options.cache_bytes / 8 * 7;
        Self {
            cache: RecordCache::new(Arc::clone(&hasher), record_bytes, options.large_bytes),
            pieces: Pieces::new(options.cache_bytes / 8),
            skips: Skips::default(),
            options,
            hasher,
            stores: BTreeMap::new(),
            files,
            contents_made: 0,
            snapshots: BTreeMap::new(),
            snapshots_made: 0,
            jobs_made: 0,
            loads: Loads::default(),
            writes: Writes::default(),
            stagings: Stagings::default(),
            parts: VecDeque::new(),
            finished: VecDeque::new(),
            stats: EngineStats::default(),
            buffered: 0,
            patched: 0,
            held: BTreeSet::new(),
            admissions: 0,
            guards: TableGuards::default(),
            blocked: Cell::new(0),
            scratch: Vec::new(),
        }
    }

    /// Removes a guard.
    ///
    /// # Panics
    /// The build has no debug assertions.
    #[must_use]
    pub fn without(mut self, guard: TableGuard) -> Self {
        self.guards.remove(guard);
        self
    }

    fn new_content(&mut self) -> ContentId {
        self.contents_made += 1;
        ContentId(self.contents_made)
    }

    fn store(&self, group: GroupId) -> Result<&Store, EngineError> {
        self.stores.get(&group).ok_or(EngineError::NoStore(group))
    }

    fn store_mut(&mut self, group: GroupId) -> Result<&mut Store, EngineError> {
        self.stores.get_mut(&group).ok_or(EngineError::NoStore(group))
    }

    fn check_absent(&self, group: GroupId) -> Result<(), EngineError> {
        match self.stores.contains_key(&group) {
            true => Err(EngineError::StoreExists(group)),
            false => Ok(()),
        }
    }

    fn remove_tables(&mut self, id: TablesId) {
        let tables = Arc::clone(&self.options.tables);
        let work = move || JobResult::Removed(id, tables.remove(id));
        self.writes.push(id, WriteKind::Removal, work);
    }
}

impl StorageEngine for TableEngine {
    fn blocks(&self) -> bool {
        true
    }

    fn create(&mut self, group: GroupId) -> Result<(), EngineError> {
        self.check_absent(group)?;
        let content = self.new_content();
        self.stores.insert(group, Store::new(content, Arc::clone(&self.hasher)));
        Ok(())
    }

    fn open(
        &mut self,
        _disk: &mut dyn Disk,
        group: GroupId,
        generation: Generation,
    ) -> Result<Applied, EngineError> {
        self.check_absent(group)?;
        if generation == Generation(0) {
            self.create(group)?;
            return Ok(Applied::default());
        }
        let (id, tables) = self.find_tables(group, generation)?;
        let state = tables.state();
        self.files.entry(group).or_default().keep(id.created, generation);
        let content = self.new_content();
        let mut store = Store::new(content, Arc::clone(&self.hasher));
        store.applied = state.applied;
        store.tables = Some((id, tables));
        self.stores.insert(group, store);
        self.compact(group);
        Ok(state.applied)
    }

    fn file(&self, group: GroupId, generation: Generation) -> FileName {
        let containing = || self.files.get(&group).and_then(|files| files.containing(generation));
        let created = self.open_tables(group).or_else(containing).unwrap_or(generation);
        file_name(TablesId { group, created })
    }

    fn remove_leftovers(
        &mut self,
        _disk: &mut dyn Disk,
        groups: &BTreeMap<GroupId, Retention>,
    ) -> Result<usize, EngineError> {
        self.remove_unretained(groups)
    }

    fn drop_store(&mut self, group: GroupId) {
        self.finished.retain(|finished| match finished {
            Ok(flushed) => flushed.group != group,
            Err((failed, _)) => *failed != group,
        });
        self.snapshots.retain(|_, snapshot| snapshot.group != group);
        self.discard_staging(group);
        let mut files = self.files.remove(&group).unwrap_or_default();
        let store = self.stores.remove(&group);
        if let Some(Flushing { generation, content, .. }) =
            store.as_ref().and_then(|s| s.flushing.as_ref())
        {
            // The running flush may be creating these tables.
            let current = store.as_ref().filter(|store| store.content == *content);
            if current.is_none_or(|store| store.tables.is_none()) {
                files.add(*generation);
            }
        }
        for created in files.all() {
            self.remove_tables(TablesId { group, created });
        }
        // Its buffers are gone, and perhaps the flush for which others wait.
        self.recount();
    }

    fn applied(&self, group: GroupId) -> Result<Applied, EngineError> {
        Ok(self.store(group)?.applied)
    }

    fn write(&mut self, group: GroupId, batch: &WriteBatch) -> Result<(), EngineError> {
        self.write_batch(group, batch)
    }

    fn spare_bytes(&self, group: GroupId, key: &[u8]) -> Option<usize> {
        self.stores.get(&group)?.active.find(key)?.spare_bytes()
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Value<'_>>, EngineError> {
        self.read_value(group, key)
    }

    fn head(&self, group: GroupId, key: &[u8]) -> Result<Option<ValueHead>, EngineError> {
        self.read_head(group, key)
    }

    fn scan_heads(
        &self,
        group: GroupId,
        range: Range<'_>,
        rows_max: usize,
        visitor: &mut dyn FnMut(&[u8], ValueHead) -> ScanControl,
    ) -> Result<Scanned, EngineError> {
        self.scan_piece(group, range, rows_max, visitor)
    }

    fn scan(
        &self,
        group: GroupId,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), EngineError> {
        self.scan_values(group, range, visitor)
    }

    fn size(&self, group: GroupId) -> Result<StoreSize, EngineError> {
        Ok(self.store(group)?.size())
    }

    fn flush_bytes(&self, group: GroupId) -> u64 {
        self.stores.get(&group).map_or(0, |store| store.buffered_bytes() as u64)
    }

    fn scratch_bytes(&self, group: GroupId) -> Option<u64> {
        let tables = self.stores.get(&group).and_then(|store| store.tables.as_ref());
        let bytes =
            tables.map_or(0, |(_, tables)| tables.scratch_bytes()) + self.flush_bytes(group);
        self.options.tables.compacts_in_steps().then_some(bytes)
    }

    fn snapshot(&mut self, group: GroupId) -> Result<(SnapshotId, Applied), EngineError> {
        let store = self.store_mut(group)?;
        let (applied, content, buffers) = (store.applied, store.content, store.freeze());
        let rows = || match &store.tables {
            Some((_, tables)) => tables.rows(Range::default()),
            None => Box::new(std::iter::empty()),
        };
        let reader = SnapshotReader::new(group, applied, buffers, [rows(), rows()]);
        self.snapshots_made += 1;
        let id = SnapshotId(self.snapshots_made);
        let reader = Arc::new(Mutex::new(reader));
        let snapshot = Snapshot { group, content, reader, reading: false, fetched: false };
        self.snapshots.insert(id, snapshot);
        Ok((id, applied))
    }

    fn read_snapshot(
        &mut self,
        id: SnapshotId,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, EngineError> {
        let snapshot = self.snapshots.get_mut(&id).ok_or(EngineError::NoSnapshot(id))?;
        if !std::mem::take(&mut snapshot.fetched) {
            self.blocked.set(self.blocked.get() + 1);
        }
        let read = lock(&snapshot.reader).read(bytes_max);
        let tables = TablesId { group: snapshot.group, created: Generation(0) };
        read.map_err(|error| engine_error(tables, error))
    }

    fn release_snapshot(&mut self, id: SnapshotId) {
        self.snapshots.remove(&id);
    }

    fn install(
        &mut self,
        group: GroupId,
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        self.store(group)?;
        self.begin_staging(group);
        stream.for_each(|part| self.stage_part(group, &part));
        self.install_staging(group)
    }

    fn stage(&mut self, group: GroupId, part: Bytes, is_first: bool) {
        if is_first {
            self.begin_staging(group);
        }
        self.stage_part(group, &part);
        self.spill(group);
    }

    fn staging(&self, group: GroupId) -> Staging {
        self.staging_of(group)
    }

    fn install_staged(
        &mut self,
        group: GroupId,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        self.install_staging(group)
    }

    fn discard_staged(&mut self, group: GroupId) {
        self.discard_staging(group);
    }

    fn flush(&mut self, group: GroupId, generation: Generation) -> Result<(), EngineError> {
        let store = self.stores.get_mut(&group).ok_or(EngineError::NoStore(group))?;
        if store.flushing.is_some() {
            return Err(EngineError::FlushInProgress(group));
        }
        assert!(generation > Generation(0), "a flush needs a new generation");
        let buffers = store.freeze();
        store.flushing = Some(Flushing {
            generation,
            applied: store.applied,
            content: store.content,
            buffers: match self.guards.has(TableGuard::BuffersOutliveFlush) {
                true => store.frozen(),
                false => store.forget_frozen(),
            },
        });
        let state = TablesState { generation, applied: store.applied };
        let (kind, id, tables) = match &store.tables {
            Some((id, tables)) => (WriteKind::Flush, *id, Some(Arc::clone(tables))),
            None => (WriteKind::Creation, TablesId { group, created: generation }, None),
        };
        let (content, all) = (store.content, Arc::clone(&self.options.tables));
        let work = move || {
            JobResult::Flushed(group, content, write_buffers(&*all, id, tables, state, &buffers))
        };
        self.writes.push(id, kind, work);
        Ok(())
    }

    fn remove_generation(&mut self, group: GroupId, generation: Generation) {
        let Some(files) = self.files.get_mut(&group) else { return };
        let Some(created) = files.release(generation) else { return };
        let id = TablesId { group, created };
        let current = self.stores.get(&group).and_then(|store| store.tables.as_ref());
        if current.is_some_and(|(current, _)| *current == id) {
            files.add(created);
        } else {
            self.remove_tables(id);
        }
    }

    fn poll_disk(&mut self) -> Option<DiskRequest> {
        None
    }

    fn handle_disk(&mut self, _completion: DiskCompletion) -> Result<(), DiskError> {
        unreachable!("the engine requests no disk operations")
    }

    fn poll_flushed(&mut self) -> Option<Result<CompletedFlush, (GroupId, EngineError)>> {
        self.finished.pop_front()
    }

    fn fetch(&mut self, group: GroupId, key: &[u8]) -> bool {
        self.load_value(group, key)
    }

    fn fetch_head(&mut self, group: GroupId, key: &[u8]) -> bool {
        self.load_head(group, key)
    }

    fn fetch_bytes_max(&self) -> usize {
        self.options.cache_bytes / 2
    }

    fn fetch_range(&mut self, group: GroupId, range: Range<'_>, rows_max: usize) -> bool {
        self.load_range(group, range, rows_max)
    }

    fn fetch_snapshot(&mut self, id: SnapshotId, bytes_max: usize) -> bool {
        let Some(snapshot) = self.snapshots.get_mut(&id) else { return true };
        if !snapshot.fetched && !std::mem::replace(&mut snapshot.reading, true) {
            self.parts.push_back((id, bytes_max));
        }
        snapshot.fetched
    }

    fn poll_fetched(&mut self) -> Option<GroupId> {
        self.loads.poll_finished()
    }

    fn flush_wanted(&self) -> Vec<GroupId> {
        [self.largest_buffers(), self.cluttered_buffers()].concat()
    }

    fn awaits_flush(&self, group: GroupId) -> bool {
        self.exceeds_limit(group)
    }

    fn release_memory(&mut self) -> Vec<GroupId> {
        self.release()
    }

    fn newest_generation(&self, group: GroupId) -> Generation {
        let tables = self.stores.get(&group).and_then(|store| store.tables.as_ref());
        tables.map_or(Generation(0), |(_, tables)| tables.state().generation)
    }

    fn reads_begun(&self) -> u64 {
        self.loads.begun()
    }

    fn reads_under_way(&self) -> u64 {
        self.loads.begun() - self.loads.ended()
    }

    fn reclaim(&mut self, group: GroupId) {
        self.compact_all_when_flushed(group);
    }

    fn is_compacting(&self) -> bool {
        self.writes.has_compaction()
    }

    fn compaction_status(&self, group: GroupId) -> CompactionStatus<'_> {
        self.stores.get(&group).map_or_default(|store| store.compactions.status())
    }

    fn retry_compaction(&mut self, group: GroupId) {
        self.compact_again(group);
    }

    fn flushes_max(&self) -> usize {
        FLUSHES_MAX
    }

    fn has_room(&mut self, group: GroupId) -> bool {
        self.admits(group)
    }

    fn write_stall(&self) -> Option<u64> {
        (!self.held.is_empty()).then_some(self.admissions)
    }

    fn poll_job(&mut self) -> Option<Job> {
        let jobs_made = &mut self.jobs_made;
        let mut new_id = || {
            *jobs_made += 1;
            JobId(*jobs_made)
        };
        if let Some(loads) = self.loads.next(self.options.cache_bytes) {
            let work = || JobResult::Loaded(LoadJob::run(loads));
            return Some(Job::new(new_id(), JobLane::Read, work));
        }
        while let Some((id, bytes_max)) = self.parts.pop_front() {
            let Some(snapshot) = self.snapshots.get(&id) else { continue };
            let reader = Arc::clone(&snapshot.reader);
            let work = move || JobResult::Part(id, lock(&reader).read_ahead(bytes_max));
            return Some(Job::new(new_id(), JobLane::Snapshot, work));
        }
        self.writes.next(new_id)
    }

    fn handle_job(&mut self, done: JobDone) -> Result<(), DiskError> {
        let JobDone { id, result } = done;
        match result {
            JobResult::Loaded(job) => self.handle_loads(job),
            JobResult::Part(snapshot, result) => self.handle_part(snapshot, result),
            JobResult::Flushed(group, content, result) => {
                let tables = self.writes.finish(id);
                self.handle_flushed(group, content, tables, result)?;
            }
            JobResult::Staged(number, result) => {
                let tables = self.writes.finish(id);
                self.handle_staged(tables, number, result)?;
            }
            JobResult::Compacted(group, result) => {
                let tables = self.writes.finish(id);
                self.handle_compacted(group, tables, result)?;
            }
            JobResult::Removed(tables, result) => {
                self.writes.finish(id);
                if result.is_err() {
                    // The next start removes them.
                    self.stats.removals_failed += 1;
                    debug_assert!(tables.created > Generation(0));
                }
            }
        }
        Ok(())
    }

    fn stats(&self) -> EngineStats {
        let mut tables = TableStats::default();
        for (_, of_store) in self.stores.values().filter_map(|store| store.tables.as_ref()) {
            tables += of_store.stats();
        }
        EngineStats {
            tables,
            snapshots: self.snapshots.len() as u64,
            blocked_reads: self.blocked.get(),
            buffer_bytes: self.stores.values().map(|s| s.buffered_bytes() as u64).sum(),
            cache_bytes: self.cache.bytes() + self.pieces.bytes(),
            ..self.stats
        }
    }
}

// Hosts use engines as trait objects and move them to worker threads.
const _: fn(TableEngine) -> Box<dyn StorageEngine + Send> = |engine| Box::new(engine);
