//! The memory engine: data in RAM, durable through the log and through snapshot files.
//!
//! A store has an ordered index of its keys, into which short values are packed, and a record for
//! each long value. Hash tables lead to both ([`content`]). Each value has a sequence number, which
//! each snapshot raises. So a snapshot is only a sequence number. While it is read in key order,
//! part by part ([`view`]), writers keep the records that it still needs ([`history`]). A flush
//! writes such a snapshot to a file ([`flush`]). A restart loads the file ([`load`]), and the log
//! is replayed from its position.
//!
//! Invariants:
//! - Data of a file or stream is served only after all of it was verified.
//! - A file was written and synced completely before it gets the name of a generation.
//! - The cost of a call depends on what it reads or writes, with two exceptions. Releasing a
//!   snapshot visits the records that were kept for it. Dropping or replacing a store frees all of
//!   its records.
//!
//! There is no compression, because the CPU is the bottleneck, not the log's disk. There are no
//! incremental files: complete files make a restart simple and limit the disk usage.

mod content;
mod files;
mod flush;
mod history;
mod load;
mod stores;
mod view;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskOperation, DiskRequest, FileName};
use ringfort_types::{Applied, GroupId};

use self::content::Content;
use self::files::SnapshotFile;
use self::flush::Flushes;
use self::load::Incoming;
use self::stores::Stores;

use crate::batch::WriteBatch;
use crate::engine::{EngineStats, StorageEngine};
use crate::heads::ValueHead;
use crate::records::{KeyHasher, OrderedIndex};
use crate::store::{
    CompletedFlush, EngineError, Footprint, Generation, Range, Retention, ScanControl, SnapshotId,
    Staging, StoreSize, StreamError,
};
use crate::value::Value;

/// Settings of a [`MemoryEngine`].
#[derive(Clone, Copy, Debug)]
pub struct MemoryOptions {
    /// Secret of the key hash, random at each start. It prevents clients from choosing keys that
    /// collide. It has no effect on results.
    pub hash_seed: u128,
}

/// An engine that keeps its stores in memory.
pub struct MemoryEngine {
    stores: Stores,
    flushes: Flushes,
    /// Files of groups that are not served, found at start.
    kept: BTreeMap<GroupId, BTreeSet<Generation>>,
    /// The snapshots that are being received.
    staged: BTreeMap<GroupId, Incoming>,
    scratch: Vec<u8>,
}

impl MemoryEngine {
    /// An engine without stores.
    #[must_use]
    pub fn new(options: MemoryOptions) -> Self {
        Self {
            stores: Stores::new(KeyHasher::new(options.hash_seed)),
            flushes: Flushes::default(),
            kept: BTreeMap::new(),
            staged: BTreeMap::new(),
            scratch: Vec::new(),
        }
    }
}

impl StorageEngine for MemoryEngine {
    fn blocks(&self) -> bool {
        false
    }

    fn create(&mut self, group: GroupId) -> Result<(), EngineError> {
        self.stores.check_absent(group)?;
        let content = Content::new(group, self.stores.hasher());
        self.stores.add(content, None);
        Ok(())
    }

    fn open(
        &mut self,
        disk: &mut dyn Disk,
        group: GroupId,
        generation: Generation,
    ) -> Result<Applied, EngineError> {
        if generation == Generation(0) {
            self.create(group)?;
            return Ok(Applied::default());
        }
        self.stores.check_absent(group)?;
        let content = load::from_file(disk, group, generation, self.stores.hasher())?;
        let applied = content.applied;
        self.stores.add(content, Some(generation));
        Ok(applied)
    }

    fn file(&self, group: GroupId, generation: Generation) -> FileName {
        files::complete(group, generation)
    }

    fn remove_leftovers(
        &mut self,
        disk: &mut dyn Disk,
        groups: &BTreeMap<GroupId, Retention>,
    ) -> Result<usize, EngineError> {
        let mut removed = 0;
        for (name, _) in disk.list()? {
            let (group, generation) = match files::parse(&name) {
                None => continue,
                Some(SnapshotFile::Complete(group, generation)) => (group, Some(generation)),
                Some(SnapshotFile::Temporary(group)) => (group, None),
            };
            match (groups.get(&group), generation) {
                (None, _) => {}
                (Some(Retention::Only(kept)), Some(generation)) if *kept == generation => {}
                (Some(Retention::All), Some(generation)) => {
                    self.kept.entry(group).or_default().insert(generation);
                }
                (Some(_), _) => {
                    disk.execute(&DiskOperation::Delete(name))?;
                    removed += 1;
                }
            }
        }
        if removed > 0 {
            disk.execute(&DiskOperation::SyncDirectory)?;
        }
        Ok(removed)
    }

    fn drop_store(&mut self, group: GroupId) {
        self.flushes.cancel(group);
        self.discard_staged(group);
        let mut generations = self.kept.remove(&group).unwrap_or_default();
        if let Some(store) = self.stores.remove(group) {
            generations.extend(store.files);
        }
        for generation in generations {
            self.flushes.remove(files::complete(group, generation));
        }
    }

    fn applied(&self, group: GroupId) -> Result<Applied, EngineError> {
        Ok(self.stores.get(group)?.content.applied)
    }

    fn write(&mut self, group: GroupId, batch: &WriteBatch) -> Result<(), EngineError> {
        let store = self.stores.get_mut(group)?;
        store.content.write(batch, &mut self.scratch);
        Ok(())
    }

    fn spare_bytes(&self, group: GroupId, key: &[u8]) -> Option<usize> {
        self.stores.get(group).ok()?.content.spare_bytes(key)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Value<'_>>, EngineError> {
        Ok(self.stores.get(group)?.content.get(key))
    }

    fn head(&self, group: GroupId, key: &[u8]) -> Result<Option<ValueHead>, EngineError> {
        Ok(self.stores.get(group)?.content.get(key).map(|value| ValueHead::of(&value)))
    }

    fn warm(&self, group: GroupId, prefix: &[u8], rests: &mut dyn Iterator<Item = &[u8]>) {
        // The reads that follow report a store that is missing.
        if let Ok(store) = self.stores.get(group) {
            store.content.warm(prefix, rests);
        }
    }

    fn first_keys(
        &self,
        groups: &mut dyn Iterator<Item = GroupId>,
        range: Range<'_>,
    ) -> Option<Vec<(Vec<u8>, usize)>> {
        // A scan reports a store that is missing.
        let indexes = groups.map(|group| Some(&self.stores.get(group).ok()?.content.index));
        Some(OrderedIndex::firsts(&indexes.collect::<Option<Vec<_>>>()?, range))
    }

    fn scan(
        &self,
        group: GroupId,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), EngineError> {
        self.stores.get(group)?.content.scan(range, visitor);
        Ok(())
    }

    fn size(&self, group: GroupId) -> Result<StoreSize, EngineError> {
        Ok(self.stores.get(group)?.content.size)
    }

    fn footprint(&self, group: GroupId) -> Option<Footprint> {
        Some(self.stores.get(group).ok()?.content.footprint())
    }

    fn snapshot(&mut self, group: GroupId) -> Result<(SnapshotId, Applied), EngineError> {
        self.stores.snapshot(group)
    }

    fn read_snapshot(
        &mut self,
        snapshot: SnapshotId,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, EngineError> {
        self.stores.read_snapshot(snapshot, bytes_max)
    }

    fn release_snapshot(&mut self, snapshot: SnapshotId) {
        self.stores.release_snapshot(snapshot);
    }

    fn install(
        &mut self,
        group: GroupId,
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        self.discard_staged(group);
        stream.for_each(|part| self.stage(group, part, false));
        self.install_staged(group)
    }

    fn stage(&mut self, group: GroupId, part: Bytes, is_first: bool) {
        if is_first {
            self.discard_staged(group);
        }
        let begin = || Incoming::new(group, self.stores.hasher());
        self.staged.entry(group).or_insert_with(begin).push(&part);
    }

    fn staging(&self, group: GroupId) -> Staging {
        if self.staged.contains_key(&group) { Staging::Ready } else { Staging::Failed }
    }

    fn install_staged(
        &mut self,
        group: GroupId,
    ) -> Result<Result<Applied, StreamError>, EngineError> {
        let incoming = self.staged.remove(&group);
        self.stores.get(group)?;
        match incoming.unwrap_or_else(|| Incoming::new(group, self.stores.hasher())).finish() {
            Ok(content) => {
                let applied = content.applied;
                self.stores.replace(content)?;
                Ok(Ok(applied))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    fn discard_staged(&mut self, group: GroupId) {
        self.staged.remove(&group);
    }

    fn flush(&mut self, group: GroupId, generation: Generation) -> Result<(), EngineError> {
        let store = self.stores.get(group)?;
        assert!(
            generation > Generation(0) && !store.files.contains(&generation),
            "a flush needs a new generation, not {}",
            generation.0
        );
        if self.flushes.has_flush(group) {
            return Err(EngineError::FlushInProgress(group));
        }
        let (snapshot, applied) = self.stores.snapshot(group)?;
        self.flushes.begin(group, generation, snapshot, applied);
        Ok(())
    }

    fn remove_generation(&mut self, group: GroupId, generation: Generation) {
        let has_file = match self.stores.get_mut(group) {
            Ok(store) => store.files.remove(&generation),
            // The store could not be opened.
            Err(_) => generation > Generation(0),
        };
        if has_file {
            self.flushes.remove(files::complete(group, generation));
        }
    }

    fn poll_disk(&mut self) -> Option<DiskRequest> {
        self.flushes.poll_disk()
    }

    fn handle_disk(&mut self, completion: DiskCompletion) -> Result<(), DiskError> {
        self.flushes.handle_disk(completion, &mut self.stores)
    }

    fn poll_flushed(&mut self) -> Option<Result<CompletedFlush, (GroupId, EngineError)>> {
        self.flushes.poll_flushed()
    }

    fn stats(&self) -> EngineStats {
        EngineStats {
            snapshots: self.stores.snapshots(),
            records_superseded: self.stores.records_superseded(),
            ..self.flushes.stats()
        }
    }
}

// Hosts use engines as trait objects and move them to worker threads.
const _: fn(MemoryEngine) -> Box<dyn StorageEngine + Send> = |engine| Box::new(engine);
