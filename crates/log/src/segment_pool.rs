//! Segment files that are not in use: creates them in advance, recycles and deletes them. All
//! operations run in the background lane, one at a time, so that other background work can run in
//! between.
//!
//! ```text
//!   create:   create ─ (write zeros ... ─ sync) ... ─ sync directory ─▶ ready
//!   lengthen: (write zeros ... ─ sync) ... ─ sync directory ─▶ ready
//!   recycle:  rename ─ sync directory ─▶ ready
//!   delete:   delete ─ sync directory
//! ```
//!
//! After an error, an incomplete file is deleted and the job is tried again later. This includes a
//! failed sync of a new segment when the disk is full: network disks and quotas may report that
//! only at the sync, and nothing refers to the new file yet. Every other failed sync is fatal.
//!
//! Ids rise and are never reused. Old content of a recycled file is therefore never valid under its
//! new id.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ringfort_disk::{DiskAnswer, DiskError, DiskErrorKind, DiskOperation};
use ringfort_types::Monotonic;

use crate::format::SegmentId;

/// Number of segments to keep ready before the first one is taken. A start should not write many
/// zeros.
const READY_AT_START: usize = 1;
/// Number of segments to keep ready afterwards. If other work occupies the background lane for
/// long, the log can fill one and continue in the next. On a full disk, each start also uses one,
/// and frees the one of the previous start.
const READY: usize = 2;
/// A freed segment is recycled if fewer than this are ready, and deleted otherwise. This is one
/// more than are created: the next segment taken is then replaced by a freed one, not by a new one.
const READY_MAX: usize = 3;
/// Length of one write of zeros. Even a host that handles completions only between two batches
/// creates a segment before another one is full, unless batches are larger than half of this.
const ZEROS_BYTES: usize = 1 << 20;
/// Bytes written between two syncs. Syncing a whole segment at once takes long and would delay the
/// sync of a batch.
const SYNC_BYTES: u64 = 1 << 20;
/// Delay before a failed job is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

static ZEROS: [u8; ZEROS_BYTES] = [0; ZEROS_BYTES];

/// Zeros to write at `offset` of a file with `total` bytes.
pub(crate) fn zeros(offset: u64, total: u64) -> Bytes {
    let rest = usize::try_from(total.saturating_sub(offset)).unwrap_or(usize::MAX);
    let rest = rest.min(ZEROS_BYTES);
    Bytes::from_static(&ZEROS[..rest])
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    Make(SegmentId),
    /// Makes a segment longer, for an entry that does not fit into a usual one.
    Lengthen {
        id: SegmentId,
        from: u64,
        to: u64,
    },
    Recycle {
        from: SegmentId,
        to: SegmentId,
    },
    Delete(SegmentId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Create,
    /// Writes from this offset on.
    Write(u64),
    /// Syncs everything before this offset.
    Sync(u64),
    Rename,
    Delete,
    SyncDirectory,
}

/// Creates, recycles and deletes segment files.
#[derive(Debug)]
pub(crate) struct SegmentPool {
    segment_bytes: u64,
    next: SegmentId,
    /// Ready segments and their sizes, by id: ids rise along the chain of segments.
    ready: VecDeque<(SegmentId, u64)>,
    /// The newest segment that was taken. A ready segment with a lower id must first get a new one.
    taken: SegmentId,
    /// Number of segments to keep ready.
    wanted: usize,
    /// The disk has little free space, so fewer freed segments are kept.
    low_disk_space: bool,
    jobs: VecDeque<Job>,
    /// Failed jobs that will be tried again.
    failed: Vec<Job>,
    current: Option<(Job, Step)>,
    /// The operation of the current step is in progress.
    running: bool,
    retry_at: Option<Monotonic>,
    /// Why the last attempt to get another segment ready failed, if one is still missing.
    failing: Option<DiskError>,
    pub(crate) recycled: u64,
    pub(crate) failures: u64,
}

impl SegmentPool {
    /// A pool that assigns ids from `next` on. `ready` are segments that exist already.
    pub(crate) fn new(segment_bytes: u64, next: SegmentId, mut ready: Vec<SegmentId>) -> Self {
        ready.sort_unstable();
        Self {
            segment_bytes,
            next,
            ready: ready.into_iter().map(|id| (id, segment_bytes)).collect(),
            taken: SegmentId(0),
            wanted: READY_AT_START,
            low_disk_space: false,
            jobs: VecDeque::new(),
            failed: Vec::new(),
            current: None,
            running: false,
            retry_at: None,
            failing: None,
            recycled: 0,
            failures: 0,
        }
    }

    /// Number of ready segments.
    pub(crate) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// The last error, if fewer segments are ready than needed.
    pub(crate) fn shortage(&self) -> Option<&DiskError> {
        self.failing.as_ref()
    }

    /// Takes the next ready segment and returns its size. If it has fewer than `bytes` bytes, it is
    /// first made longer.
    pub(crate) fn take(&mut self, bytes: u64) -> Option<(SegmentId, u64)> {
        self.wanted = READY;
        let lengthens = |job: &Job| matches!(job, Job::Lengthen { .. });
        if self.jobs.iter().chain(self.current.iter().map(|(job, _)| job)).any(lengthens) {
            return None;
        }
        let (id, from) = self.ready.pop_front()?;
        if from < bytes {
            self.jobs.push_front(Job::Lengthen { id, from, to: bytes });
            return None;
        }
        self.taken = id;
        Some((id, from))
    }

    /// Approximate number of files that are not in use.
    pub(crate) fn files(&self) -> usize {
        let jobs = self.jobs.iter().chain(&self.failed).filter(|job| !matches!(job, Job::Make(_)));
        self.ready.len() + jobs.count() + usize::from(self.current.is_some())
    }

    /// Takes back a segment that is no longer in use.
    pub(crate) fn release(&mut self, id: SegmentId, capacity: u64) {
        let coming = self.making();
        if capacity == self.segment_bytes && self.ready.len() + coming < self.ready_max() {
            let to = self.next_id();
            self.jobs.push_back(Job::Recycle { from: id, to });
        } else {
            self.jobs.push_back(Job::Delete(id));
        }
    }

    fn ready_max(&self) -> usize {
        if self.low_disk_space { READY } else { READY_MAX }
    }

    /// Sets whether free disk space is low. If so, fewer segments are kept ready.
    pub(crate) fn set_low_disk_space(&mut self, is_low: bool) {
        self.low_disk_space = is_low;
        while self.ready.len() > self.ready_max() {
            let last = self.ready.pop_back();
            self.jobs.extend(last.map(|(id, _)| Job::Delete(id)));
        }
    }

    fn making(&self) -> usize {
        let current = self.current.iter().map(|(job, _)| job);
        self.jobs.iter().chain(current).filter(|job| !matches!(job, Job::Delete(_))).count()
    }

    fn next_id(&mut self) -> SegmentId {
        let id = self.next;
        self.next = SegmentId(id.0 + 1);
        id
    }

    /// When to retry failed jobs. Returns `None` while an operation is in progress, because nothing
    /// can start before it ends.
    pub(crate) fn timer(&self) -> Option<Monotonic> {
        self.retry_at.filter(|_| !self.running)
    }

    /// The next operation, if none is in progress.
    pub(crate) fn poll(&mut self, now: Monotonic) -> Option<DiskOperation> {
        if self.running {
            return None;
        }
        if self.retry_at.is_some_and(|at| now >= at) {
            self.retry_at = None;
            self.jobs.extend(self.failed.drain(..));
        }
        if self.current.is_none() {
            self.current = self.next_job();
        }
        let (job, step) = self.current?;
        self.running = true;
        Some(self.operation(job, step))
    }

    fn next_job(&mut self) -> Option<(Job, Step)> {
        let wanted = self.ready.len() + self.making() < self.wanted;
        if wanted && self.retry_at.is_none() {
            let id = self.next_id();
            self.jobs.push_front(Job::Make(id));
        }
        let job = self.jobs.pop_front()?;
        let step = match job {
            Job::Make(_) => Step::Create,
            Job::Lengthen { from, .. } => Step::Write(from),
            Job::Recycle { .. } => Step::Rename,
            Job::Delete(_) => Step::Delete,
        };
        Some((job, step))
    }

    fn operation(&self, job: Job, step: Step) -> DiskOperation {
        let (Job::Make(id)
        | Job::Lengthen { id, .. }
        | Job::Delete(id)
        | Job::Recycle { to: id, .. }) = job;
        match (step, job) {
            (Step::Create, _) => DiskOperation::Create(id.file()),
            (Step::Write(offset), _) => DiskOperation::WriteAt {
                file: id.file(),
                offset,
                bytes: zeros(offset, self.bytes_of(job)),
            },
            (Step::Sync(_), _) => DiskOperation::SyncData(id.file()),
            (Step::Rename, Job::Recycle { from, to }) => {
                DiskOperation::Rename { from: from.file(), to: to.file() }
            }
            (Step::Rename | Step::Delete, _) => DiskOperation::Delete(id.file()),
            (Step::SyncDirectory, _) => DiskOperation::SyncDirectory,
        }
    }

    /// Size of the segment when the job is done.
    fn bytes_of(&self, job: Job) -> u64 {
        if let Job::Lengthen { to, .. } = job { to } else { self.segment_bytes }
    }

    /// Takes the result of the operation that was polled last.
    ///
    /// # Errors
    /// A sync failed, and not because the disk has no space for a new segment. This error is fatal.
    pub(crate) fn handle(
        &mut self,
        now: Monotonic,
        result: Result<DiskAnswer, DiskError>,
    ) -> Result<(), DiskError> {
        self.running = false;
        let Some((job, step)) = self.current.take() else {
            return Ok(());
        };
        match result {
            Ok(_) => self.proceed(job, step),
            Err(error) => return self.handle_step_error(now, job, step, error),
        }
        Ok(())
    }

    fn proceed(&mut self, job: Job, step: Step) {
        let bytes = self.bytes_of(job);
        let next = match step {
            Step::Create => Step::Write(0),
            Step::Write(offset) => {
                let next = offset + zeros(offset, bytes).len() as u64;
                let is_piece = next.is_multiple_of(SYNC_BYTES) || next >= bytes;
                if is_piece { Step::Sync(next) } else { Step::Write(next) }
            }
            Step::Sync(upto) if upto < bytes => Step::Write(upto),
            Step::Sync(_) | Step::Rename | Step::Delete => Step::SyncDirectory,
            Step::SyncDirectory => {
                match job {
                    Job::Make(id) | Job::Lengthen { id, .. } => self.keep_ready(id, bytes),
                    Job::Recycle { to, .. } => {
                        self.keep_ready(to, bytes);
                        self.recycled += 1;
                    }
                    Job::Delete(_) => {}
                }
                return;
            }
        };
        self.current = Some((job, next));
    }

    /// Adds a segment to the ready ones. Jobs may end in another order than that of their ids:
    /// failed jobs are tried again later, and urgent ones run first.
    fn keep_ready(&mut self, id: SegmentId, bytes: u64) {
        if id < self.taken {
            let to = self.next_id();
            self.jobs.push_back(Job::Recycle { from: id, to });
            return;
        }
        self.failing = None;
        let place = self.ready.partition_point(|(ready, _)| *ready < id);
        self.ready.insert(place, (id, bytes));
    }

    fn handle_step_error(
        &mut self,
        now: Monotonic,
        job: Job,
        step: Step,
        error: DiskError,
    ) -> Result<(), DiskError> {
        let gone = error.kind == DiskErrorKind::NotFound;
        if !matches!(job, Job::Delete(_)) && self.ready.len() < self.wanted {
            self.failing = Some(error.clone());
        }
        match (step, job) {
            (Step::SyncDirectory, _) => return Err(error),
            (Step::Sync(_), _) if error.kind != DiskErrorKind::Full => return Err(error),
            (Step::Delete, _) if gone => {
                self.proceed(job, step);
                return Ok(());
            }
            // Deleting the incomplete file frees its space at once. The next attempt uses a new id.
            (_, Job::Make(id) | Job::Lengthen { id, .. }) => {
                self.jobs.push_front(Job::Delete(id));
            }
            (_, Job::Recycle { from, .. }) => self.failed.push(Job::Delete(from)),
            (_, Job::Delete(_)) => self.failed.push(job),
        }
        self.failures += 1;
        self.retry_at = Some(now + RETRY_DELAY);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(segment_bytes: u64, next: u64, ready: Vec<SegmentId>) -> SegmentPool {
        SegmentPool::new(segment_bytes, SegmentId(next), ready)
    }

    #[test]
    fn zeros_are_synced_in_steps() {
        let now = Monotonic(0);
        let mut pool = pool(5 << 19, 1, Vec::new());
        let mut operations = String::new();
        let mut written = 0;
        while let Some(operation) = pool.poll(now) {
            match operation {
                DiskOperation::Create(_) => operations += "create",
                DiskOperation::WriteAt { offset, bytes, .. } => {
                    assert_eq!(offset, written, "{operations}");
                    written += bytes.len() as u64;
                }
                DiskOperation::SyncData(_) => operations += &format!(", {} KiB", written >> 10),
                DiskOperation::SyncDirectory => operations += ", directory",
                other => panic!("{operations}, {other:?}"),
            }
            pool.handle(now, Ok(DiskAnswer::Done)).unwrap();
        }
        assert_eq!(operations, "create, 1024 KiB, 2048 KiB, 2560 KiB, directory");
        assert_eq!(pool.ready(), READY_AT_START);
    }

    /// Network disks may accept zeros and report an exceeded quota only at the sync. The process
    /// must survive that, because it can free space.
    #[test]
    fn a_new_segment_is_deleted_if_its_sync_reports_a_full_disk() {
        let now = Monotonic(0);
        let until_sync = |pool: &mut SegmentPool| loop {
            let operation = pool.poll(now).unwrap();
            if let DiskOperation::SyncData(_) = operation {
                return operation;
            }
            pool.handle(now, Ok(DiskAnswer::Done)).unwrap();
        };
        let mut first = pool(1 << 20, 1, Vec::new());
        let sync = until_sync(&mut first);
        first.handle(now, Err(sync.error(DiskErrorKind::Full, "quota exceeded"))).unwrap();
        assert!(first.shortage().is_some());
        assert!(
            matches!(first.poll(now), Some(DiskOperation::Delete(_))),
            "its space is free again"
        );
        // Every other error of a sync is fatal.
        let mut second = pool(1 << 20, 1, Vec::new());
        let sync = until_sync(&mut second);
        let error = sync.error(DiskErrorKind::Other, "input/output error");
        assert_eq!(second.handle(now, Err(error.clone())), Err(error));
    }

    #[test]
    fn fewer_segments_are_kept_when_disk_space_is_low() {
        let now = Monotonic(0);
        let mut pool = pool(1 << 20, 6, (2..=4).map(SegmentId).collect());
        pool.wanted = READY;
        assert!(pool.poll(now).is_none());
        pool.set_low_disk_space(true);
        assert!(
            matches!(pool.poll(now), Some(DiskOperation::Delete(file)) if file == SegmentId(4).file())
        );
        pool.handle(now, Ok(DiskAnswer::Done)).unwrap();
        assert!(matches!(pool.poll(now), Some(DiskOperation::SyncDirectory)));
        pool.handle(now, Ok(DiskAnswer::Done)).unwrap();
        // A freed segment is deleted, and no new one is created.
        pool.release(SegmentId(1), 1 << 20);
        assert!(matches!(pool.poll(now), Some(DiskOperation::Delete(_))));
        assert_eq!(pool.ready(), 2);
    }

    /// A timer that is due while an operation is in progress would fire again and again without
    /// effect.
    #[test]
    fn no_timer_is_set_while_an_operation_is_in_progress() {
        let now = Monotonic(0);
        let mut pool = pool(1 << 20, 1, Vec::new());
        let create = pool.poll(now).unwrap();
        pool.handle(now, Err(create.error(DiskErrorKind::Full, "full"))).unwrap();
        assert!(matches!(pool.poll(now), Some(DiskOperation::Delete(_))));
        let later = now + RETRY_DELAY;
        assert_eq!(pool.timer(), None);
        pool.handle(later, Ok(DiskAnswer::Done)).unwrap();
        assert_eq!(pool.timer(), Some(later));
        assert!(pool.poll(later).is_some());
    }

    /// Puts are refused while the pool reports a shortage. An error counts as one only if too few
    /// segments are ready.
    #[test]
    fn a_failure_does_not_matter_while_enough_segments_are_ready() {
        let now = Monotonic(0);
        let ready = (2..=5).map(SegmentId).collect();
        let mut pool = pool(1 << 20, 6, ready);
        let fail = |pool: &mut SegmentPool, now| {
            let operation = pool.poll(now).unwrap();
            let error = operation.error(DiskErrorKind::Other, "not now");
            pool.handle(now, Err(error)).unwrap();
            operation
        };
        pool.take(0).unwrap();
        pool.take(0).unwrap();
        pool.release(SegmentId(1), 1 << 20);
        assert!(matches!(fail(&mut pool, now), DiskOperation::Rename { .. }));
        pool.take(0).unwrap();
        assert_eq!(pool.shortage(), None, "no other was tried yet");
        let operation = fail(&mut pool, now + RETRY_DELAY);
        assert!(matches!(operation, DiskOperation::Create(_)));
        assert!(pool.shortage().is_some());
    }
}
