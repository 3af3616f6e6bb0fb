//! Flushes of snapshots to files, and removal of old files, as a state machine without I/O.
//!
//! ```text
//!  waiting → creating → writing ⇄ syncing → renaming → syncing directory → durable
//!               │        ↺  │                  │
//!               └───────────┴──── failed ──────┴→ removing → failed
//! ```
//!
//! - A file is written under a temporary name, synced, and then renamed. So a file with the name of
//!   a generation is always complete.
//! - Each flush has one disk operation at a time. So a completion encodes at most one part.
//! - At most [`FLUSHES_MAX`] flushes write at the same time. The others wait; their snapshots are
//!   already taken.
//! - A failed sync is never retried and stops the process. The exception is a full disk while the
//!   temporary file is synced: then only the flush fails.
//! - If a store is dropped, its flush waits for the running operation and then removes its file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ringfort_disk::{
    DiskCompletion, DiskError, DiskErrorKind, DiskOperation, DiskRequest, FileName, Lane,
    OperationId,
};
use ringfort_types::{Applied, GroupId};

use super::files::{self, SnapshotFile};
use super::stores::Stores;
use crate::engine::EngineStats;
use crate::store::{CompletedFlush, EngineError, Generation, SnapshotId};
use crate::stream::file_header;

/// Flushes that write at the same time.
const FLUSHES_MAX: usize = 2;

/// Approximate size of one write. Encoding it takes a fraction of a millisecond.
const PART_BYTES: usize = 256 << 10;

/// Bytes between two syncs. Syncing a whole file at once would delay the syncs of the log.
const SYNC_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FlushId(u64);

#[derive(Debug)]
enum Stage {
    Creating,
    Writing,
    Syncing,
    Renaming,
    SyncingDirectory,
    /// The flush has failed with this error. `None`: its store was dropped.
    Removing(Option<DiskError>),
}

/// The state of one flush.
#[derive(Debug)]
struct Flush {
    group: GroupId,
    generation: Generation,
    snapshot: SnapshotId,
    applied: Applied,
    /// Bytes written or being written.
    len: u64,
    /// Bytes synced or being synced.
    synced: u64,
    stage: Stage,
    cancelled: bool,
}

impl Flush {
    fn complete(&self) -> FileName {
        files::complete(self.group, self.generation)
    }

    fn temporary(&self) -> FileName {
        files::temporary(self.group, self.generation)
    }

    fn sync(&mut self) -> (Stage, DiskOperation) {
        self.synced = self.len;
        (Stage::Syncing, DiskOperation::SyncData(self.temporary()))
    }

    fn same_file(&self, other: &Self) -> bool {
        (self.group, self.generation) == (other.group, other.generation)
    }
}

/// The purpose of a disk operation.
enum Work {
    Flush(FlushId),
    Remove(FileName),
    SyncRemovals,
}

/// The disk operations of one engine.
#[derive(Default)]
pub(super) struct Flushes {
    requests: VecDeque<DiskRequest>,
    operations_made: u64,
    in_progress: BTreeMap<OperationId, Work>,
    flushes_made: u64,
    active: BTreeMap<FlushId, Flush>,
    waiting: VecDeque<Flush>,
    finished: VecDeque<Result<CompletedFlush, (GroupId, EngineError)>>,
    removals: usize,
    /// Files whose removal failed. Retried after the next flush, otherwise at the next start.
    failed_removals: BTreeSet<FileName>,
    stats: EngineStats,
}

impl Flushes {
    /// Starts a flush of a snapshot.
    pub(super) fn begin(
        &mut self,
        group: GroupId,
        generation: Generation,
        snapshot: SnapshotId,
        applied: Applied,
    ) {
        self.waiting.push_back(Flush {
            group,
            generation,
            snapshot,
            applied,
            len: 0,
            synced: 0,
            stage: Stage::Creating,
            cancelled: false,
        });
        self.start_waiting();
    }

    /// Whether a flush of the group is waiting or running.
    pub(super) fn has_flush(&self, group: GroupId) -> bool {
        let mut all = self.active.values().chain(&self.waiting);
        all.any(|flush| flush.group == group && !flush.cancelled)
    }

    /// Cancels the flush of a group whose store is dropped. Also discards a result that was not
    /// reported yet: a new store of the group must not receive it.
    pub(super) fn cancel(&mut self, group: GroupId) {
        self.finished.retain(|finished| match finished {
            Ok(flushed) => flushed.group != group,
            Err((failed, _)) => *failed != group,
        });
        self.waiting.retain(|flush| flush.group != group);
        for flush in self.active.values_mut() {
            flush.cancelled |= flush.group == group;
        }
    }

    /// Removes a file.
    pub(super) fn remove(&mut self, file: FileName) {
        self.removals += 1;
        self.request(DiskOperation::Delete(file.clone()), Work::Remove(file));
    }

    pub(super) fn poll_disk(&mut self) -> Option<DiskRequest> {
        self.requests.pop_front()
    }

    pub(super) fn poll_flushed(
        &mut self,
    ) -> Option<Result<CompletedFlush, (GroupId, EngineError)>> {
        self.finished.pop_front()
    }

    /// Counters of flushes and removals.
    pub(super) fn stats(&self) -> EngineStats {
        EngineStats { removals_failed: self.failed_removals.len() as u64, ..self.stats }
    }

    /// Handles the completion of a disk operation.
    ///
    /// # Errors
    /// A sync failed.
    pub(super) fn handle_disk(
        &mut self,
        completion: DiskCompletion,
        stores: &mut Stores,
    ) -> Result<(), DiskError> {
        let work = self.in_progress.remove(&completion.id);
        let result = completion.result.map(|_| ());
        match work.expect("the operation was requested") {
            Work::Flush(id) => self.handle_flush(id, result, stores)?,
            Work::Remove(file) => self.handle_removal(file, result, stores),
            Work::SyncRemovals => result?,
        }
        self.start_waiting();
        Ok(())
    }

    fn request(&mut self, operation: DiskOperation, work: Work) {
        self.operations_made += 1;
        let id = OperationId(self.operations_made);
        self.in_progress.insert(id, work);
        let lane = Lane::Background;
        self.requests.push_back(DiskRequest { id, lane, operation });
    }

    fn start_waiting(&mut self) {
        while self.active.len() < FLUSHES_MAX {
            // A cancelled flush of the same generation may still use the file name. Wait until it
            // has finished.
            let free = |flush: &Flush| !self.active.values().any(|other| other.same_file(flush));
            let Some(next) = self.waiting.iter().position(free) else {
                return;
            };
            let Some(flush) = self.waiting.remove(next) else {
                return;
            };
            self.failed_removals.remove(&flush.complete());
            self.failed_removals.remove(&flush.temporary());
            self.flushes_made += 1;
            let id = FlushId(self.flushes_made);
            self.request(DiskOperation::Create(flush.temporary()), Work::Flush(id));
            self.active.insert(id, flush);
        }
    }

    fn handle_flush(
        &mut self,
        id: FlushId,
        result: Result<(), DiskError>,
        stores: &mut Stores,
    ) -> Result<(), DiskError> {
        let mut flush = self.active.remove(&id).expect("the flush is active");
        match (&flush.stage, &result) {
            // Network file systems and quotas may report a full disk only at the sync.
            (Stage::Syncing, Err(error)) if error.kind == DiskErrorKind::Full => {}
            (Stage::Syncing | Stage::SyncingDirectory, Err(error)) => return Err(error.clone()),
            _ => {}
        }
        let next = match &mut flush.stage {
            Stage::Removing(reason) => {
                let reason = reason.take();
                self.finish_failed(&flush, reason, result);
                return Ok(());
            }
            _ if flush.cancelled || result.is_err() => Self::abort(&mut flush, result, stores),
            _ => Self::advance(&mut flush, stores),
        };
        match next {
            Some(operation) => {
                self.request(operation, Work::Flush(id));
                self.active.insert(id, flush);
            }
            None => self.finish(&flush, stores),
        }
        Ok(())
    }

    /// Returns the operation that follows a successful one, or `None` after the last.
    fn advance(flush: &mut Flush, stores: &mut Stores) -> Option<DiskOperation> {
        let unsynced = flush.len - flush.synced;
        let (stage, operation) = match flush.stage {
            Stage::Writing if unsynced >= SYNC_BYTES => flush.sync(),
            Stage::Creating | Stage::Writing | Stage::Syncing => match next_part(flush, stores) {
                Some(bytes) => {
                    let offset = flush.len;
                    flush.len += bytes.len() as u64;
                    let file = flush.temporary();
                    (Stage::Writing, DiskOperation::WriteAt { file, offset, bytes })
                }
                None if unsynced > 0 => flush.sync(),
                None => {
                    let (from, to) = (flush.temporary(), flush.complete());
                    (Stage::Renaming, DiskOperation::Rename { from, to })
                }
            },
            Stage::Renaming => (Stage::SyncingDirectory, DiskOperation::SyncDirectory),
            Stage::SyncingDirectory | Stage::Removing(_) => return None,
        };
        flush.stage = stage;
        Some(operation)
    }

    /// Removes the file of a flush that failed or whose store was dropped.
    fn abort(
        flush: &mut Flush,
        result: Result<(), DiskError>,
        stores: &mut Stores,
    ) -> Option<DiskOperation> {
        if !flush.cancelled {
            stores.release_snapshot(flush.snapshot);
        }
        let renamed = match flush.stage {
            Stage::Renaming => result.is_ok(),
            Stage::SyncingDirectory => true,
            _ => false,
        };
        let file = if renamed { flush.complete() } else { flush.temporary() };
        flush.stage = Stage::Removing(result.err());
        Some(DiskOperation::Delete(file))
    }

    fn finish(&mut self, flush: &Flush, stores: &mut Stores) {
        stores.release_snapshot(flush.snapshot);
        let Flush { group, generation, .. } = *flush;
        if let Ok(store) = stores.get_mut(group) {
            store.files.insert(generation);
        }
        self.stats.flushes += 1;
        self.finished.push_back(Ok(CompletedFlush {
            group,
            generation,
            applied: flush.applied,
            bytes: flush.len,
        }));
        for file in std::mem::take(&mut self.failed_removals) {
            self.remove(file);
        }
    }

    /// Reports a failed flush after the removal of its file.
    fn finish_failed(
        &mut self,
        flush: &Flush,
        reason: Option<DiskError>,
        removed: Result<(), DiskError>,
    ) {
        let removal_error = removed.err().filter(|error| error.kind != DiskErrorKind::NotFound);
        if removal_error.is_some() {
            self.failed_removals.insert(flush.temporary());
        }
        // The flush of a dropped store is not reported.
        let Some(mut error) = reason.filter(|_| !flush.cancelled) else {
            return;
        };
        if let Some(removal_error) = removal_error {
            error.message = format!("{}; then {removal_error}", error.message);
        }
        self.stats.flushes_failed += 1;
        self.finished.push_back(Err((flush.group, error.into())));
    }

    fn handle_removal(&mut self, file: FileName, result: Result<(), DiskError>, stores: &Stores) {
        let failed = result.is_err_and(|error| error.kind != DiskErrorKind::NotFound);
        // A new store of the group may have reused the number of the generation. Then its file must
        // not be removed later.
        if failed && !self.is_in_use(&file, stores) {
            self.failed_removals.insert(file);
        }
        self.removals -= 1;
        if self.removals == 0 {
            self.request(DiskOperation::SyncDirectory, Work::SyncRemovals);
        }
    }

    fn is_in_use(&self, file: &FileName, stores: &Stores) -> bool {
        let writes = |flush: &Flush| *file == flush.complete() || *file == flush.temporary();
        let holds = match files::parse(file) {
            Some(SnapshotFile::Complete(group, generation)) => {
                stores.get(group).is_ok_and(|store| store.files.contains(&generation))
            }
            _ => false,
        };
        holds || self.active.values().any(writes)
    }
}

/// Returns the next bytes of a flush's file, or `None` after the last.
fn next_part(flush: &Flush, stores: &mut Stores) -> Option<Bytes> {
    let part = stores.read_snapshot(flush.snapshot, PART_BYTES);
    let part = part.expect("the flush has a snapshot")?;
    if flush.len > 0 {
        return Some(part);
    }
    let header = file_header(flush.group, flush.generation);
    Some([&header[..], &part].concat().into())
}
