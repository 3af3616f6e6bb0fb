//! The chosen engine of a node whose data directory also has copies of stores that other engines wrote.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskRequest, FileName};
use ringfort_engine::{
    CompactionStatus, CompletedFlush, EngineError, EngineStats, Footprint, Generation, Job,
    JobDone, Range, Retention, ScanControl, Scanned, SnapshotId, Staging, StorageEngine, StoreSize,
    StreamError, Value, ValueHead, WriteBatch,
};
use ringfort_types::{Applied, GroupId};

use super::EngineFiles;

/// Removes the copies of other engines before a store changes.
///
/// The start removes those of all stores that are served. A replica that is closed keeps them until it is replaced. That is rare, so its
/// worker waits for the disk then.
pub struct ExclusiveEngine {
    engine: Box<dyn StorageEngine>,
    others: Vec<Box<dyn EngineFiles>>,
    /// Removes files while the node runs.
    disk: Box<dyn Disk + Send>,
    /// Groups of which other engines may have copies.
    kept: BTreeSet<GroupId>,
}

impl ExclusiveEngine {
    /// Wraps the chosen engine. `disk` is the data directory.
    #[must_use]
    pub fn new(
        engine: Box<dyn StorageEngine>,
        others: Vec<Box<dyn EngineFiles>>,
        disk: Box<dyn Disk + Send>,
    ) -> Self {
        Self { engine, others, disk, kept: BTreeSet::new() }
    }

    /// Removes the copies of a group that is not served any more.
    fn remove_kept(&mut self, group: GroupId) -> Result<(), EngineError> {
        if self.kept.contains(&group) {
            let groups = BTreeMap::from([(group, Retention::Only(Generation(0)))]);
            remove_copies(&self.others, &mut *self.disk, &groups)?;
            self.kept.remove(&group);
        }
        Ok(())
    }
}

fn remove_copies(
    others: &[Box<dyn EngineFiles>],
    disk: &mut dyn Disk,
    groups: &BTreeMap<GroupId, Retention>,
) -> Result<(), EngineError> {
    others.iter().try_for_each(|other| other.engine().remove_leftovers(disk, groups).map(drop))
}

impl StorageEngine for ExclusiveEngine {
    fn remove_leftovers(
        &mut self,
        disk: &mut dyn Disk,
        groups: &BTreeMap<GroupId, Retention>,
    ) -> Result<usize, EngineError> {
        let of_others = |(group, retention): (&GroupId, &Retention)| match retention {
            Retention::Only(_) => (*group, Retention::Only(Generation(0))),
            Retention::All => (*group, Retention::All),
        };
        let of_others: BTreeMap<_, _> = groups.iter().map(of_others).collect();
        remove_copies(&self.others, disk, &of_others)?;
        let kept = of_others.iter().filter(|(_, retention)| **retention == Retention::All);
        self.kept = kept.map(|(group, _)| *group).collect();
        self.engine.remove_leftovers(disk, groups)
    }

    fn drop_store(&mut self, group: GroupId) {
        // If this fails, the next flush of the group tries again, or the next start.
        let _ = self.remove_kept(group);
        self.engine.drop_store(group);
    }

    fn flush(&mut self, group: GroupId, generation: Generation) -> Result<(), EngineError> {
        self.remove_kept(group)?;
        self.engine.flush(group, generation)
    }

    // Everything else is up to the chosen engine.

    fn blocks(&self) -> bool {
        self.engine.blocks()
    }

    fn create(&mut self, group: GroupId) -> Result<(), EngineError> {
        self.engine.create(group)
    }

    fn open(
        &mut self,
        disk: &mut dyn Disk,
        group: GroupId,
        generation: Generation,
    ) -> Result<Applied, EngineError> {
        self.engine.open(disk, group, generation)
    }

    fn file(&self, group: GroupId, generation: Generation) -> FileName {
        self.engine.file(group, generation)
    }

    fn applied(&self, group: GroupId) -> Result<Applied, EngineError> {
        self.engine.applied(group)
    }

    fn write(&mut self, group: GroupId, batch: &WriteBatch) -> Result<(), EngineError> {
        self.engine.write(group, batch)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Value<'_>>, EngineError> {
        self.engine.get(group, key)
    }

    fn head(&self, group: GroupId, key: &[u8]) -> Result<Option<ValueHead>, EngineError> {
        self.engine.head(group, key)
    }

    fn scan_heads(
        &self,
        group: GroupId,
        range: Range<'_>,
        rows_max: usize,
        visitor: &mut dyn FnMut(&[u8], ValueHead) -> ScanControl,
    ) -> Result<Scanned, EngineError> {
        self.engine.scan_heads(group, range, rows_max, visitor)
    }

    fn scan(
        &self,
        group: GroupId,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), EngineError> {
        self.engine.scan(group, range, visitor)
    }

    fn footprint(&self, group: GroupId) -> Option<Footprint> {
        self.engine.footprint(group)
    }

    fn size(&self, group: GroupId) -> Result<StoreSize, EngineError> {
        self.engine.size(group)
    }

    fn scratch_bytes(&self, group: GroupId) -> Option<u64> {
        self.engine.scratch_bytes(group)
    }

    fn flush_bytes(&self, group: GroupId) -> u64 {
        self.engine.flush_bytes(group)
    }

    fn snapshot(&mut self, group: GroupId) -> Result<(SnapshotId, Applied), EngineError> {
        self.engine.snapshot(group)
    }

    fn read_snapshot(
        &mut self,
        snapshot: SnapshotId,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, EngineError> {
        self.engine.read_snapshot(snapshot, bytes_max)
    }

    fn release_snapshot(&mut self, snapshot: SnapshotId) {
        self.engine.release_snapshot(snapshot);
    }

    fn install(
        &mut self,
        group: GroupId,
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        self.engine.install(group, stream)
    }

    fn stage(&mut self, group: GroupId, part: Bytes, is_first: bool) {
        self.engine.stage(group, part, is_first);
    }

    fn staging(&self, group: GroupId) -> Staging {
        self.engine.staging(group)
    }

    fn install_staged(
        &mut self,
        group: GroupId,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        self.engine.install_staged(group)
    }

    fn discard_staged(&mut self, group: GroupId) {
        self.engine.discard_staged(group);
    }

    fn remove_generation(&mut self, group: GroupId, generation: Generation) {
        self.engine.remove_generation(group, generation);
    }

    fn poll_disk(&mut self) -> Option<DiskRequest> {
        self.engine.poll_disk()
    }

    fn handle_disk(&mut self, completion: DiskCompletion) -> Result<(), DiskError> {
        self.engine.handle_disk(completion)
    }

    fn poll_flushed(&mut self) -> Option<Result<CompletedFlush, (GroupId, EngineError)>> {
        self.engine.poll_flushed()
    }

    fn fetch(&mut self, group: GroupId, key: &[u8]) -> bool {
        self.engine.fetch(group, key)
    }

    fn fetch_head(&mut self, group: GroupId, key: &[u8]) -> bool {
        self.engine.fetch_head(group, key)
    }

    fn spare_bytes(&self, group: GroupId, key: &[u8]) -> Option<usize> {
        self.engine.spare_bytes(group, key)
    }

    fn fetch_bytes_max(&self) -> usize {
        self.engine.fetch_bytes_max()
    }

    fn fetch_range(&mut self, group: GroupId, range: Range<'_>, rows_max: usize) -> bool {
        self.engine.fetch_range(group, range, rows_max)
    }

    fn fetch_snapshot(&mut self, snapshot: SnapshotId, bytes_max: usize) -> bool {
        self.engine.fetch_snapshot(snapshot, bytes_max)
    }

    fn poll_fetched(&mut self) -> Option<GroupId> {
        self.engine.poll_fetched()
    }

    fn flush_wanted(&self) -> Vec<GroupId> {
        self.engine.flush_wanted()
    }

    fn awaits_flush(&self, group: GroupId) -> bool {
        self.engine.awaits_flush(group)
    }

    fn release_memory(&mut self) -> Vec<GroupId> {
        self.engine.release_memory()
    }

    fn newest_generation(&self, group: GroupId) -> Generation {
        self.engine.newest_generation(group)
    }

    fn reads_begun(&self) -> u64 {
        self.engine.reads_begun()
    }

    fn reads_under_way(&self) -> u64 {
        self.engine.reads_under_way()
    }

    fn warm(&self, group: GroupId, prefix: &[u8], rests: &mut dyn Iterator<Item = &[u8]>) {
        self.engine.warm(group, prefix, rests);
    }

    fn first_keys(
        &self,
        groups: &mut dyn Iterator<Item = GroupId>,
        range: Range<'_>,
    ) -> Option<Vec<(Vec<u8>, usize)>> {
        self.engine.first_keys(groups, range)
    }

    fn reclaim(&mut self, group: GroupId) {
        self.engine.reclaim(group);
    }

    fn is_compacting(&self) -> bool {
        self.engine.is_compacting()
    }

    fn compaction_status(&self, group: GroupId) -> CompactionStatus<'_> {
        self.engine.compaction_status(group)
    }

    fn retry_compaction(&mut self, group: GroupId) {
        self.engine.retry_compaction(group);
    }

    fn flushes_max(&self) -> usize {
        self.engine.flushes_max()
    }

    fn has_room(&mut self, group: GroupId) -> bool {
        self.engine.has_room(group)
    }

    fn write_stall(&self) -> Option<u64> {
        self.engine.write_stall()
    }

    fn poll_job(&mut self) -> Option<Job> {
        self.engine.poll_job()
    }

    fn handle_job(&mut self, done: JobDone) -> Result<(), DiskError> {
        self.engine.handle_job(done)
    }

    fn stats(&self) -> EngineStats {
        self.engine.stats()
    }
}
