//! An engine that records the size of its batches.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskRequest, FileName};
use ringfort_engine::{
    BodyPatch, CompletedFlush, EngineError, EngineStats, Generation, MemoryEngine, Range,
    Retention, ScanControl, Scanned, SnapshotId, Staging, StorageEngine, StoreSize, StreamError,
    Value, ValueHead, WriteBatch, WriteOperation,
};
use ringfort_types::{Applied, GroupId};

/// Records the batches of one store.
pub(crate) struct Counting {
    pub(crate) inner: MemoryEngine,
    /// For each batch: number of entries, and bytes of keys and values.
    pub(crate) batches: Vec<(u64, usize)>,
    /// Ranges are never in memory, because other reads replace them at once.
    pub(crate) forgets_ranges: bool,
    /// So many further keys are in memory when they are fetched, and later keys never are. `None`: all keys are in memory.
    pub(crate) cached_keys: Option<usize>,
    pub(crate) cold: Option<ColdCache>,
}

/// A cache that has only what was fetched before the last [`ColdCache::finish_reads`]. The flag tells a value from its head.
#[derive(Default)]
pub(crate) struct ColdCache {
    asked: BTreeSet<(Vec<u8>, bool)>,
    pub(crate) loaded: BTreeSet<(Vec<u8>, bool)>,
    /// If this is set, ranges have to be fetched too, and one fetch reads so many keys.
    pub(crate) range_rows: Option<usize>,
}

impl ColdCache {
    fn fetch(&mut self, key: &[u8], is_value: bool) -> bool {
        self.asked.insert((key.to_vec(), is_value));
        self.loaded.contains(&(key.to_vec(), is_value))
    }

    pub(crate) fn finish_reads(&mut self) {
        self.loaded.append(&mut self.asked);
    }
}

fn put_bytes(operation: WriteOperation<&[u8], &BodyPatch>) -> usize {
    match operation {
        WriteOperation::Put { key, head, body } => key.len() + head.len() + body.len(),
        WriteOperation::Patch { key, head, patch } => key.len() + head.len() + patch.len,
        WriteOperation::Delete { .. } => 0,
    }
}

impl StorageEngine for Counting {
    fn write(&mut self, group: GroupId, batch: &WriteBatch) -> Result<(), EngineError> {
        let before = self.inner.applied(group)?.index.0;
        let bytes = batch.operations.iter().map(put_bytes).sum();
        self.batches.push((batch.applied.index.0 - before, bytes));
        self.inner.write(group, batch)
    }

    fn spare_bytes(&self, group: GroupId, key: &[u8]) -> Option<usize> {
        self.inner.spare_bytes(group, key)
    }

    fn blocks(&self) -> bool {
        self.cached_keys.is_some() || self.cold.is_some()
    }

    fn fetch_head(&mut self, _: GroupId, key: &[u8]) -> bool {
        self.cold.as_mut().is_none_or(|cold| cold.fetch(key, false))
    }

    fn fetch(&mut self, _: GroupId, key: &[u8]) -> bool {
        if let Some(cold) = &mut self.cold {
            return cold.fetch(key, true);
        }
        let is_in_memory = self.cached_keys != Some(0);
        self.cached_keys = self.cached_keys.map(|left| left.saturating_sub(1));
        is_in_memory
    }

    fn fetch_range(&mut self, _: GroupId, range: Range<'_>, _: usize) -> bool {
        let cold = self.cold.as_mut().filter(|cold| cold.range_rows.is_some());
        !self.forgets_ranges && cold.is_none_or(|cold| cold.fetch(range.start, false))
    }

    fn scan_heads(
        &self,
        group: GroupId,
        range: Range<'_>,
        _: usize,
        visitor: &mut dyn FnMut(&[u8], ValueHead) -> ScanControl,
    ) -> Result<Scanned, EngineError> {
        let (mut rows, mut scanned) = (0, Scanned::default());
        self.scan(group, range, &mut |key, value| {
            let control = visitor(key, ValueHead::of(value));
            rows += 1;
            if self.cold.as_ref().is_some_and(|cold| cold.range_rows == Some(rows)) {
                scanned.cut_after = Some(Bytes::copy_from_slice(key));
                return ScanControl::Stop;
            }
            control
        })?;
        Ok(scanned)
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
        self.inner.drop_store(group);
    }

    fn applied(&self, group: GroupId) -> Result<Applied, EngineError> {
        self.inner.applied(group)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Value<'_>>, EngineError> {
        self.inner.get(group, key)
    }

    fn scan(
        &self,
        group: GroupId,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), EngineError> {
        self.inner.scan(group, range, visitor)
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
        self.inner.install(group, stream)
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
        self.inner.install_staged(group)
    }

    fn discard_staged(&mut self, group: GroupId) {
        self.inner.discard_staged(group);
    }

    fn flush(&mut self, group: GroupId, generation: Generation) -> Result<(), EngineError> {
        self.inner.flush(group, generation)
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

    fn stats(&self) -> EngineStats {
        self.inner.stats()
    }
}
