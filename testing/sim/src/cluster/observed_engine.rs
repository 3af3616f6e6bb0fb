//! Wraps a correct engine, and shows its writes to the [`Ledger`]. For a mutant, the wrapper also has an artificial fault.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskRequest, FileName};
use ringfort_engine::{
    CompactionStatus, CompletedFlush, EngineError, EngineStats, Footprint, Generation, Job,
    JobDone, Range, Retention, ScanControl, Scanned, SnapshotId, Staging, StorageEngine, StoreSize,
    StreamError, Value, ValueHead, WriteBatch, WriteOperation,
};
use ringfort_types::{Applied, GroupId};

use super::trims::Ledger;

/// The artificial fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EngineFault {
    /// An installed snapshot lacks the retry table.
    RetriesDropped,
    /// A flush contains the position of the last batch, but not its data.
    BatchesTorn,
    /// A flush also contains the next batch, which the log may not have yet.
    FlushedAhead,
}

/// The first bytes of the keys of the retry table and of its expiry index: see the key layout in `replica`.
const RETRIES: [u8; 2] = [3, 6];

#[cfg(test)]
thread_local! {
    /// The next read of a key with this ending fails, on whichever node that read happens.
    pub(super) static FAILING_READ: std::cell::Cell<Option<&'static [u8]>> = const { std::cell::Cell::new(None) };
}

pub(super) struct ObservedEngine {
    inner: Box<dyn StorageEngine>,
    ledger: Ledger,
    fault: Option<EngineFault>,
    /// For each store, the batch that undoes the last one, and the last one itself.
    last: BTreeMap<GroupId, (WriteBatch, WriteBatch)>,
    /// Flushes delayed by one batch.
    late: BTreeMap<GroupId, Generation>,
    /// Stores whose next flush is that of an installed snapshot.
    installed: BTreeSet<GroupId>,
}

impl ObservedEngine {
    pub(super) fn new(
        inner: Box<dyn StorageEngine>,
        ledger: Ledger,
        fault: Option<EngineFault>,
    ) -> Self {
        Self {
            inner,
            ledger,
            fault,
            last: BTreeMap::new(),
            late: BTreeMap::new(),
            installed: BTreeSet::new(),
        }
    }

    fn remember(&mut self, group: GroupId, batch: &WriteBatch) -> Result<(), EngineError> {
        let mut undo = WriteBatch::new([], batch.applied);
        for operation in batch.operations.iter().rev() {
            let (WriteOperation::Put { key, .. }
            | WriteOperation::Patch { key, .. }
            | WriteOperation::Delete { key }) = operation;
            let old = self.inner.get(group, key)?;
            undo.operations.push(key, old.map(|old| [old, Value::Borrowed(&[])]));
        }
        self.last.insert(group, (undo, batch.clone()));
        Ok(())
    }

    fn handle_installed(
        &mut self,
        group: GroupId,
        installed: Result<Applied, StreamError>,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        self.last.remove(&group);
        self.late.remove(&group);
        self.installed.insert(group);
        if let (Ok(applied), Some(EngineFault::RetriesDropped)) = (&installed, self.fault) {
            self.drop_retries(group, *applied)?;
        }
        Ok(installed)
    }

    fn drop_retries(&mut self, group: GroupId, applied: Applied) -> Result<(), EngineError> {
        let mut operations = Vec::new();
        for first in RETRIES {
            let (start, end) = ([first], [first + 1]);
            let range = Range::new(&start, Some(&end));
            self.inner.scan(group, range, &mut |key, _| {
                operations.push(WriteOperation::Delete { key: Bytes::copy_from_slice(key) });
                ScanControl::Continue
            })?;
        }
        self.inner.write(group, &WriteBatch::new(operations, applied))
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the engine's own method")]
impl StorageEngine for ObservedEngine {
    fn blocks(&self) -> bool {
        self.inner.blocks()
    }

    fn warm(&self, group: GroupId, prefix: &[u8], rests: &mut dyn Iterator<Item = &[u8]>) {
        self.inner.warm(group, prefix, rests);
    }

    fn create(&mut self, group: GroupId) -> Result<(), EngineError> {
        self.inner.create(group)
    }

    fn open(
        &mut self,
        disk: &mut dyn Disk,
        group: GroupId,
        generation: Generation,
    ) -> Result<Applied, EngineError> {
        self.inner.open(disk, group, generation)
    }

    fn file(&self, group: GroupId, generation: Generation) -> FileName {
        self.inner.file(group, generation)
    }

    fn remove_leftovers(
        &mut self,
        disk: &mut dyn Disk,
        groups: &BTreeMap<GroupId, Retention>,
    ) -> Result<usize, EngineError> {
        self.inner.remove_leftovers(disk, groups)
    }

    fn drop_store(&mut self, group: GroupId) {
        self.last.remove(&group);
        self.late.remove(&group);
        self.inner.drop_store(group);
    }

    fn applied(&self, group: GroupId) -> Result<Applied, EngineError> {
        self.inner.applied(group)
    }

    fn write(&mut self, group: GroupId, batch: &WriteBatch) -> Result<(), EngineError> {
        if self.fault == Some(EngineFault::BatchesTorn) {
            self.remember(group, batch)?;
        }
        self.inner.write(group, batch)?;
        if let Some(shard) = group.shard() {
            self.ledger.handle_batch(shard, batch);
        }
        match self.late.remove(&group) {
            Some(generation) => self.inner.flush(group, generation),
            None => Ok(()),
        }
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Value<'_>>, EngineError> {
        #[cfg(test)]
        if FAILING_READ.get().is_some_and(|ending| key.ends_with(ending)) {
            FAILING_READ.set(None);
            return Err(EngineError::NoStore(group));
        }
        self.inner.get(group, key)
    }

    fn head(&self, group: GroupId, key: &[u8]) -> Result<Option<ValueHead>, EngineError> {
        self.inner.head(group, key)
    }

    fn scan_heads(
        &self,
        group: GroupId,
        range: Range<'_>,
        rows_max: usize,
        visitor: &mut dyn FnMut(&[u8], ValueHead) -> ScanControl,
    ) -> Result<Scanned, EngineError> {
        self.inner.scan_heads(group, range, rows_max, visitor)
    }

    fn scan(
        &self,
        group: GroupId,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), EngineError> {
        self.inner.scan(group, range, visitor)
    }

    fn footprint(&self, group: GroupId) -> Option<Footprint> {
        self.inner.footprint(group)
    }

    fn size(&self, group: GroupId) -> Result<StoreSize, EngineError> {
        self.inner.size(group)
    }

    fn snapshot(&mut self, group: GroupId) -> Result<(SnapshotId, Applied), EngineError> {
        self.inner.snapshot(group)
    }

    fn read_snapshot(
        &mut self,
        snapshot: SnapshotId,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, EngineError> {
        self.inner.read_snapshot(snapshot, bytes_max)
    }

    fn release_snapshot(&mut self, snapshot: SnapshotId) {
        self.inner.release_snapshot(snapshot);
    }

    fn install(
        &mut self,
        group: GroupId,
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        let installed = self.inner.install(group, stream)?;
        self.handle_installed(group, installed)
    }

    fn stage(&mut self, group: GroupId, part: Bytes, is_first: bool) {
        self.inner.stage(group, part, is_first);
    }

    fn staging(&self, group: GroupId) -> Staging {
        self.inner.staging(group)
    }

    fn install_staged(
        &mut self,
        group: GroupId,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        let installed = self.inner.install_staged(group)?;
        self.handle_installed(group, installed)
    }

    fn discard_staged(&mut self, group: GroupId) {
        self.inner.discard_staged(group);
    }

    fn flush(&mut self, group: GroupId, generation: Generation) -> Result<(), EngineError> {
        if self.fault == Some(EngineFault::FlushedAhead) && !self.installed.remove(&group) {
            self.late.insert(group, generation);
            return Ok(());
        }
        let Some((undo, again)) = self.last.get(&group).cloned() else {
            return self.inner.flush(group, generation);
        };
        self.inner.write(group, &undo)?;
        let flushed = self.inner.flush(group, generation);
        self.inner.write(group, &again)?;
        flushed
    }

    fn remove_generation(&mut self, group: GroupId, generation: Generation) {
        self.inner.remove_generation(group, generation);
    }

    fn poll_disk(&mut self) -> Option<DiskRequest> {
        self.inner.poll_disk()
    }

    fn handle_disk(&mut self, completion: DiskCompletion) -> Result<(), DiskError> {
        self.inner.handle_disk(completion)
    }

    fn poll_flushed(&mut self) -> Option<Result<CompletedFlush, (GroupId, EngineError)>> {
        self.inner.poll_flushed()
    }

    fn scratch_bytes(&self, group: GroupId) -> Option<u64> {
        self.inner.scratch_bytes(group)
    }

    fn flush_bytes(&self, group: GroupId) -> u64 {
        self.inner.flush_bytes(group)
    }

    fn fetch(&mut self, group: GroupId, key: &[u8]) -> bool {
        self.inner.fetch(group, key)
    }

    fn fetch_head(&mut self, group: GroupId, key: &[u8]) -> bool {
        self.inner.fetch_head(group, key)
    }

    fn spare_bytes(&self, group: GroupId, key: &[u8]) -> Option<usize> {
        self.inner.spare_bytes(group, key)
    }

    fn fetch_bytes_max(&self) -> usize {
        self.inner.fetch_bytes_max()
    }

    fn fetch_range(&mut self, group: GroupId, range: Range<'_>, rows_max: usize) -> bool {
        self.inner.fetch_range(group, range, rows_max)
    }

    fn fetch_snapshot(&mut self, snapshot: SnapshotId, bytes_max: usize) -> bool {
        self.inner.fetch_snapshot(snapshot, bytes_max)
    }

    fn poll_fetched(&mut self) -> Option<GroupId> {
        self.inner.poll_fetched()
    }

    fn flush_wanted(&self) -> Vec<GroupId> {
        self.inner.flush_wanted()
    }

    fn awaits_flush(&self, group: GroupId) -> bool {
        self.inner.awaits_flush(group)
    }

    fn release_memory(&mut self) -> Vec<GroupId> {
        self.inner.release_memory()
    }

    fn newest_generation(&self, group: GroupId) -> Generation {
        self.inner.newest_generation(group)
    }

    fn reads_begun(&self) -> u64 {
        self.inner.reads_begun()
    }

    fn reads_under_way(&self) -> u64 {
        self.inner.reads_under_way()
    }

    fn first_keys(
        &self,
        groups: &mut dyn Iterator<Item = GroupId>,
        range: Range<'_>,
    ) -> Option<Vec<(Vec<u8>, usize)>> {
        self.inner.first_keys(groups, range)
    }

    fn reclaim(&mut self, group: GroupId) {
        self.inner.reclaim(group);
    }

    fn is_compacting(&self) -> bool {
        self.inner.is_compacting()
    }

    fn compaction_status(&self, group: GroupId) -> CompactionStatus<'_> {
        self.inner.compaction_status(group)
    }

    fn retry_compaction(&mut self, group: GroupId) {
        self.inner.retry_compaction(group);
    }

    fn flushes_max(&self) -> usize {
        self.inner.flushes_max()
    }

    fn has_room(&mut self, group: GroupId) -> bool {
        self.inner.has_room(group)
    }

    fn write_stall(&self) -> Option<u64> {
        self.inner.write_stall()
    }

    fn poll_job(&mut self) -> Option<Job> {
        self.inner.poll_job()
    }

    fn handle_job(&mut self, done: JobDone) -> Result<(), DiskError> {
        self.inner.handle_job(done)
    }

    fn stats(&self) -> EngineStats {
        self.inner.stats()
    }
}
