//! The trait that every engine implements, and the figures that an engine reports.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskRequest, FileName};
use ringfort_types::{Applied, GroupId};

use crate::batch::WriteBatch;
use crate::heads::{Scanned, ValueHead};
use crate::job::{Job, JobDone};
use crate::store::{
    CompletedFlush, EngineError, Footprint, Generation, Range, Retention, ScanControl, SnapshotId,
    Staging, StoreSize, StreamError,
};
use crate::tables::{Backlog, TableError, TableStats};
use crate::value::Value;

/// Stores of applied data, one per Raft group.
///
/// An engine belongs to one worker thread. The calls of the memory engine do not block. If the
/// reads of an engine may wait for the disk, [`StorageEngine::blocks`] returns true. The worker then
/// fetches what it is about to read, and reads when it is in memory.
pub trait StorageEngine: Send {
    /// Whether a read that was not fetched may wait for the disk.
    fn blocks(&self) -> bool;

    /// Creates an empty store.
    ///
    /// # Errors
    /// [`EngineError::StoreExists`].
    fn create(&mut self, group: GroupId) -> Result<(), EngineError>;

    /// Opens the store from a generation and returns its applied position. Generation 0 is an empty
    /// store. Called at start, before anything else runs. An engine whose generations share files may
    /// open a newer state: that of a flush that had ended, but was not recorded.
    ///
    /// # Errors
    /// The generation is damaged, missing, unreadable or of a newer format. The group then has no
    /// store.
    fn open(
        &mut self,
        disk: &mut dyn Disk,
        group: GroupId,
        generation: Generation,
    ) -> Result<Applied, EngineError>;

    /// The file name of a generation, for messages.
    fn file(&self, group: GroupId, generation: Generation) -> FileName;

    /// Removes the files of these groups that are not retained, such as those of an interrupted
    /// flush or a dropped store. Files of other groups are not touched: another engine may own
    /// them. Called once, after all stores were opened. Returns the number of removed files.
    ///
    /// # Errors
    /// A disk operation failed. The remaining files are removed at the next start.
    fn remove_leftovers(
        &mut self,
        disk: &mut dyn Disk,
        groups: &BTreeMap<GroupId, Retention>,
    ) -> Result<usize, EngineError>;

    /// Removes a store with its snapshots and files. Also removes the retained files of a group
    /// without a store. No effect if there are none. May be called only when the log's record of
    /// the removal is durable: until then, a restart needs the files.
    fn drop_store(&mut self, group: GroupId);

    /// The applied position of a store.
    ///
    /// # Errors
    /// [`EngineError::NoStore`].
    fn applied(&self, group: GroupId) -> Result<Applied, EngineError>;

    /// Applies a batch.
    ///
    /// # Errors
    /// The group has no store, or the engine failed. The replica must stop.
    ///
    /// # Panics
    /// A key or value is too long, a key is empty, or a splice lies outside its body.
    fn write(&mut self, group: GroupId, batch: &WriteBatch) -> Result<(), EngineError>;

    /// By how many bytes a [patch](crate::BodyPatch) can let the body of a value grow in place. `None`: any patch would read the disk, or
    /// copy the value. Readers who still share the value are not considered.
    fn spare_bytes(&self, _group: GroupId, _key: &[u8]) -> Option<usize> {
        None
    }

    /// Reads one key.
    ///
    /// # Errors
    /// The group has no store, or the engine failed.
    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Value<'_>>, EngineError>;

    /// Reads the head of one key's value.
    ///
    /// # Errors
    /// The group has no store, or the engine failed.
    fn head(&self, group: GroupId, key: &[u8]) -> Result<Option<ValueHead>, EngineError> {
        Ok(self.get(group, key)?.map(|value| ValueHead::of(&value)))
    }

    /// The first key that each group has in a range, in its order, with the position of the group. Groups without one are left out. It costs
    /// far less than scans. `None`: only those can tell.
    fn first_keys(
        &self,
        _groups: &mut dyn Iterator<Item = GroupId>,
        _range: Range<'_>,
    ) -> Option<Vec<(Vec<u8>, usize)>> {
        None
    }

    /// Like [`StorageEngine::scan`] for heads, and with a limited amount of work: it may end before the
    /// range does, even without a visit. See [`Scanned`]. If the range was not fetched, it reads up to
    /// `rows_max` keys from the disk.
    ///
    /// # Errors
    /// The group has no store, or the engine failed.
    fn scan_heads(
        &self,
        group: GroupId,
        range: Range<'_>,
        _rows_max: usize,
        visitor: &mut dyn FnMut(&[u8], ValueHead) -> ScanControl,
    ) -> Result<Scanned, EngineError> {
        self.scan(group, range, &mut |key, value| visitor(key, ValueHead::of(value)))?;
        Ok(Scanned::default())
    }

    /// Calls the visitor for each key of a range, in its order, until the range ends or the
    /// visitor stops. Its work has no limit, and it may wait for the disk.
    ///
    /// # Errors
    /// The group has no store, or the engine failed.
    fn scan(
        &self,
        group: GroupId,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), EngineError>;

    /// The size of a store. An engine with tables on disk only estimates it.
    ///
    /// # Errors
    /// [`EngineError::NoStore`].
    fn size(&self, group: GroupId) -> Result<StoreSize, EngineError>;

    /// The memory that a store takes. `None`: the group has no store, or this engine packs no values.
    fn footprint(&self, _group: GroupId) -> Option<Footprint> {
        None
    }

    /// About how much a flush of the store would write, in bytes.
    fn flush_bytes(&self, group: GroupId) -> u64 {
        self.size(group).unwrap_or_default().bytes
    }

    /// The free space that is needed to flush the store and to return the space of its removed data,
    /// in bytes. `None`: this engine needs a second copy of a store of any size.
    fn scratch_bytes(&self, _group: GroupId) -> Option<u64> {
        None
    }

    /// Starts a snapshot of the current store. This is cheap. Several snapshots may be open.
    /// Records that a snapshot has not read yet stay in memory until it is released, even if they
    /// are overwritten.
    ///
    /// # Errors
    /// [`EngineError::NoStore`].
    fn snapshot(&mut self, group: GroupId) -> Result<(SnapshotId, Applied), EngineError>;

    /// Returns the next part of a snapshot's stream, or `None` at its end. A part has about
    /// `bytes_max` bytes; a single record may exceed that. All parts together are the stream for
    /// [`StorageEngine::install`].
    ///
    /// # Errors
    /// [`EngineError::NoSnapshot`], or the engine failed.
    fn read_snapshot(
        &mut self,
        snapshot: SnapshotId,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, EngineError>;

    /// Ends a snapshot, whether or not it was read to its end. No effect if it has already ended.
    fn release_snapshot(&mut self, snapshot: SnapshotId);

    /// Replaces the content of a store, in memory, with that of a complete stream. If the stream is
    /// damaged, the store keeps its old content. The new content is durable after the next flush.
    /// Open snapshots and a running flush of the old content continue. Both contents are in memory
    /// until the stream is verified.
    ///
    /// # Errors
    /// The outer error: the group has no store. The inner error: the stream is damaged.
    fn install(
        &mut self,
        group: GroupId,
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Result<Applied, StreamError>, EngineError>;

    /// Takes the next part of a snapshot that is being received, and stores its records in the engine's own form. The store keeps its old
    /// content. [`StorageEngine::install_staged`] reports a damaged part.
    fn stage(&mut self, group: GroupId, part: Bytes, is_first: bool);

    /// Whether the next part can be taken.
    fn staging(&self, group: GroupId) -> Staging;

    /// Like [`StorageEngine::install`] for the parts that were staged.
    ///
    /// # Errors
    /// See [`StorageEngine::install`].
    fn install_staged(
        &mut self,
        group: GroupId,
    ) -> Result<Result<Applied, StreamError>, EngineError>;

    /// Forgets the parts of a snapshot that is no longer needed.
    fn discard_staged(&mut self, group: GroupId);

    /// Starts to write the current store to disk as a new generation. Writes to the store can
    /// continue. [`StorageEngine::poll_flushed`] reports the result. Each store has at most one
    /// flush at a time. If many stores are flushed at once, some flushes wait.
    ///
    /// # Errors
    /// The group has no store, or a flush of it is in progress.
    ///
    /// # Panics
    /// The generation is 0 or already has a file.
    fn flush(&mut self, group: GroupId, generation: Generation) -> Result<(), EngineError>;

    /// Removes the file of a generation that is no longer needed: the log's record of a newer
    /// generation is durable, or the replica of a store that could not be opened was removed. No
    /// effect if there is no file.
    fn remove_generation(&mut self, group: GroupId, generation: Generation);

    /// Returns the next disk operation to execute.
    fn poll_disk(&mut self) -> Option<DiskRequest>;

    /// Handles the completion of a disk operation. Encodes at most one part of a snapshot.
    ///
    /// # Errors
    /// A sync failed. The process must stop without further acknowledgements.
    /// [`StorageEngine::poll_flushed`] reports other failures of a flush. A failed removal is
    /// counted and retried later.
    ///
    /// # Panics
    /// The engine did not request this operation, or it was already completed.
    fn handle_disk(&mut self, completion: DiskCompletion) -> Result<(), DiskError>;

    /// Returns the result of the next finished flush. Flushes of dropped stores are not reported.
    fn poll_flushed(&mut self) -> Option<Result<CompletedFlush, (GroupId, EngineError)>>;

    /// Whether a read of this key is answered from memory. If not, starts to read it from the disk.
    /// [`StorageEngine::poll_fetched`] then returns the group, and the caller asks again.
    fn fetch(&mut self, _group: GroupId, _key: &[u8]) -> bool {
        true
    }

    /// Like [`StorageEngine::fetch`] for [`StorageEngine::head`]. It keeps no large value in memory.
    fn fetch_head(&mut self, _group: GroupId, _key: &[u8]) -> bool {
        true
    }

    /// Says that keys are about to be read, so that the processor can load them together. Each key consists of the prefix and one of the
    /// rests. This never reads the disk.
    fn warm(&self, _group: GroupId, _prefix: &[u8], _rests: &mut dyn Iterator<Item = &[u8]>) {}

    /// Bytes of fetched values that can be expected to stay in memory together.
    fn fetch_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Like [`StorageEngine::fetch`] for [`StorageEngine::scan_heads`]. It reads up to `rows_max` keys,
    /// and fewer if values are large or many keys are deleted.
    fn fetch_range(&mut self, _group: GroupId, _range: Range<'_>, _rows_max: usize) -> bool {
        true
    }

    /// Like [`StorageEngine::fetch`] for the next part of a snapshot.
    fn fetch_snapshot(&mut self, _snapshot: SnapshotId, _bytes_max: usize) -> bool {
        true
    }

    /// Returns the next group for which something was fetched.
    fn poll_fetched(&mut self) -> Option<GroupId> {
        None
    }

    /// The stores that should be flushed because the changes in memory exceed their limit.
    fn flush_wanted(&self) -> Vec<GroupId> {
        Vec::new()
    }

    /// Whether the changes of this store alone exceed that limit, and a flush or a compaction will end that. Work that can wait should do so.
    fn awaits_flush(&self, _group: GroupId) -> bool {
        false
    }

    /// Drops cached large values, because a write lacks memory. Returns the stores whose flush would free more.
    fn release_memory(&mut self) -> Vec<GroupId> {
        Vec::new()
    }

    /// The newest generation on disk if it may be newer than the one that the log names. It must not be used
    /// again.
    fn newest_generation(&self, _group: GroupId) -> Generation {
        Generation(0)
    }

    /// Number of reads that fetches have begun since the start.
    fn reads_begun(&self) -> u64 {
        0
    }

    /// The number of reads that fetches have begun and that have not ended.
    fn reads_under_way(&self) -> u64 {
        0
    }

    /// Returns the space of a store's deleted and replaced records to the disk, as soon as they are
    /// flushed. Nothing is to do for an engine whose flushes write whole stores.
    fn reclaim(&mut self, _group: GroupId) {}

    /// Whether tables are being compacted, or wait for that.
    fn is_compacting(&self) -> bool {
        false
    }

    /// The state of a store's compactions.
    fn compaction_status(&self, _group: GroupId) -> CompactionStatus<'_> {
        CompactionStatus::default()
    }

    /// Repeats a store's compaction if it has failed for lack of space.
    fn retry_compaction(&mut self, _group: GroupId) {}

    /// Number of flushes that should run at the same time.
    fn flushes_max(&self) -> usize {
        1
    }

    /// Whether changes may be written to this store. If not, there are far more in memory than the limit
    /// allows, and [`StorageEngine::poll_fetched`] returns the group after the next flush. Writes are
    /// correct in any case.
    fn has_room(&mut self, _group: GroupId) -> bool {
        true
    }

    /// Identifies the present write stall, in which changes wait for [room](StorageEngine::has_room). The number changes as soon as any
    /// store has taken changes.
    fn write_stall(&self) -> Option<u64> {
        None
    }

    /// Returns the next job. The host runs it on a thread that may wait for the disk.
    fn poll_job(&mut self) -> Option<Job> {
        None
    }

    /// Handles the end of a job.
    ///
    /// # Errors
    /// A write failed, so the content of the disk is unknown. The process must stop without further
    /// acknowledgements.
    ///
    /// # Panics
    /// The engine did not request this job.
    fn handle_job(&mut self, done: JobDone) -> Result<(), DiskError> {
        unreachable!("the engine has no jobs, but {done:?} has ended")
    }

    /// Counters and current values.
    fn stats(&self) -> EngineStats;
}

/// The state of a store's compactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionStatus<'a> {
    /// How far the compactions lag. At the limit, a flush would fail.
    pub backlog: Backlog,
    /// Why one has failed, until it succeeds.
    pub failure: Option<&'a TableError>,
}

/// Counters since the start, and current values, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Completed flushes.
    pub flushes: u64,
    pub flushes_failed: u64,
    /// Files that are still on disk because their removal failed.
    pub removals_failed: u64,
    /// Open snapshots, including those of flushes.
    pub snapshots: u64,
    /// Overwritten or deleted records that are kept for open snapshots.
    pub records_superseded: u64,
    /// Failed compactions. They are repeated.
    pub compactions_failed: u64,
    /// Reads that waited for the disk because they were not fetched before.
    pub blocked_reads: u64,
    /// Memory of changes that are not flushed yet, in bytes.
    pub buffer_bytes: u64,
    /// Memory of cached records, in bytes. Some of them also count as changes.
    pub cache_bytes: u64,
    /// The tables of all stores together.
    pub tables: TableStats,
}
