//! The log in segment files.
//!
//! ```text
//!   submit ─▶ pending ─┐
//!                      ├─▶ batch ─▶ write, sync ─▶ durable ─▶ events
//!   compaction ────────┘     ▲
//!                            └── the opening of a new segment comes first
//! ```
//!
//! # Invariants
//! - At most one batch is written and not yet synced, and no batch spans two segments. A batch on
//!   disk therefore proves that everything before it is durable.
//! - A segment is freed only when a durable batch in a complete segment says that reopening does not
//!   need it.
//! - After a failed write or sync of a batch, and after any other failed sync, the log reports only
//!   that failure. One exception is described in `segment_pool`.
//!
//! Failed operations of the log are not retried. The process ends, and the next start examines the
//! files.

mod fill;

use std::collections::{BTreeMap, VecDeque};

use ringfort_disk::OperationId;
use ringfort_disk::{DiskCompletion, DiskError, DiskOperation, DiskRequest, Lane};
use ringfort_types::{GroupId, Monotonic};

use crate::builder::{Batch, BatchBuilder, SegmentContext};
use crate::chain::Chain;
use crate::compaction::Compactor;
use crate::format::SegmentId;
use crate::group::Group;
use crate::group_commit::GroupCommit;
use crate::options::opening_bytes;
use crate::record_writer::DroppedGroup;
use crate::segment_pool::SegmentPool;
use crate::submission_queue::SubmissionQueue;
use crate::{Headroom, LogEvent, LogOptions, LogStats, SourceId, Submission, SubmissionId};

/// The state that reopening passes to the running log.
pub(crate) struct ReopenedState {
    pub(crate) options: LogOptions,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) chain: Chain,
    pub(crate) context: SegmentContext,
    /// Number of the next batch.
    pub(crate) sequence: u64,
    pub(crate) pool: SegmentPool,
    /// The newest batch on disk is an opening without carried-over entries, so no marker is needed.
    pub(crate) marked: bool,
}

/// A batch that is being written or synced.
#[derive(Debug)]
struct InFlight {
    write: OperationId,
    sync: OperationId,
    written: bool,
    batch: Batch,
    operations: u64,
    ended: Vec<(SourceId, SubmissionId)>,
    started: Monotonic,
}

/// The log in segment files. [`crate::reopen()`] opens it.
#[derive(Debug)]
pub struct FileLog {
    options: LogOptions,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) chain: Chain,
    builder: BatchBuilder,
    /// Number of the next batch.
    sequence: u64,
    pending: SubmissionQueue,
    /// Since when submissions have been waiting although the disk is free.
    waiting_since: Monotonic,
    /// Submissions whose last record is in the batch that is being filled.
    ended: Vec<(SourceId, SubmissionId)>,
    /// The number of their client operations.
    ended_operations: u64,
    dropped: Vec<DroppedGroup>,
    /// Batches of a new segment's opening that are still to be written.
    opening: VecDeque<Batch>,
    /// The active segment is full, and no other segment is ready.
    waits_for_segment: bool,
    in_flight: Option<InFlight>,
    pub(crate) pool: SegmentPool,
    pool_operation: Option<OperationId>,
    pub(crate) compactor: Compactor,
    /// The last batch had no space for rewritten entries.
    rewrites_deferred: bool,
    compaction_operation: Option<OperationId>,
    group_commit: GroupCommit,
    marker_due: Option<Monotonic>,
    /// The headroom as last reported.
    headroom: Headroom,
    operation: u64,
    disk: VecDeque<DiskRequest>,
    events: VecDeque<LogEvent>,
    failed: bool,
    pub(crate) stats: LogStats,
}

/// The result of filling a batch.
enum Fill {
    /// The batch has records.
    Batch,
    /// There is nothing to write now.
    Nothing,
    /// The next record does not fit into the rest of the segment; the batch needs this many bytes.
    SegmentFull(u64),
}

impl FileLog {
    pub(crate) fn new(parts: ReopenedState, now: Monotonic) -> Self {
        let options = parts.options;
        let mut log = Self {
            options,
            groups: parts.groups,
            chain: parts.chain,
            builder: BatchBuilder::new(parts.context),
            sequence: parts.sequence,
            pending: SubmissionQueue::default(),
            waiting_since: now,
            ended: Vec::new(),
            ended_operations: 0,
            dropped: Vec::new(),
            opening: VecDeque::new(),
            waits_for_segment: false,
            in_flight: None,
            pool: parts.pool,
            pool_operation: None,
            compactor: Compactor::new(options.log_bytes_target, options.segment_bytes),
            rewrites_deferred: false,
            compaction_operation: None,
            group_commit: GroupCommit::new(options.sync_delay_max),
            marker_due: (!parts.marked).then(|| now + options.marker_delay),
            headroom: Headroom::default(),
            operation: 0,
            disk: VecDeque::new(),
            events: VecDeque::new(),
            failed: false,
            stats: LogStats::default(),
        };
        let terms = log.groups.values().map(|group| group.live.terms().len());
        if terms.map(opening_bytes).sum::<u64>() > options.states_bytes_soft() {
            log.request_fewer_terms();
        }
        log.advance(now);
        log
    }

    /// Does everything that is possible now.
    fn advance(&mut self, now: Monotonic) {
        if self.failed {
            return;
        }
        self.advance_compaction();
        while self.in_flight.is_none() && self.start_batch(now) {}
        self.advance_background(now);
        self.report_headroom();
    }

    /// Reports the headroom if it changed.
    fn report_headroom(&mut self) {
        let why = self.pool.shortage();
        // Records are written in order, so compaction records come behind the pending ones.
        let left = self.headroom_bytes().saturating_sub(self.pending.bytes());
        let used_up = left <= self.options.exhausted_bytes();
        // Half of a start's short segment would leave nothing above what is kept for compaction.
        let kept = (self.chain.active().capacity / 2).max(self.options.exhausted_bytes() * 3 / 2);
        // One put can fill that short segment. After a restart, there may be data whose deletion needs the space.
        let is_short_restart = self.chain.active().capacity < self.options.segment_bytes
            && self.chain.previous().is_some();
        let is_late = self.pool.ready() == 0 && (left < kept || is_short_restart);
        let headroom = match why {
            None if is_late => Headroom::Pending,
            None => Headroom::Ample,
            Some(_) if self.waits_for_segment || used_up => Headroom::Exhausted,
            Some(_) => Headroom::Short,
        };
        if !self.failed && headroom != self.headroom {
            self.headroom = headroom;
            self.events.push_back(LogEvent::Headroom { headroom, why: why.cloned() });
        }
    }

    /// Bytes that can be written before another segment must be created.
    fn headroom_bytes(&self) -> u64 {
        let active = self.chain.active();
        let ready = self.pool.ready() as u64;
        active.capacity.saturating_sub(active.end) + ready * self.options.segment_bytes
    }

    /// Starts the next batch if one is due. Returns whether to call this again.
    fn start_batch(&mut self, now: Monotonic) -> bool {
        if let Some(batch) = self.opening.pop_front() {
            self.launch(now, batch);
            return false;
        }
        if self.waits_for_segment && self.pool.ready() == 0 {
            return false;
        }
        let submissions_due = !self.pending.is_empty() && now >= self.batch_due();
        let marker_due = self.marker_due.is_some_and(|due| now >= due);
        if !submissions_due && !marker_due && self.compactor.rewrites.is_empty() {
            return false;
        }
        match self.fill() {
            Fill::Batch => {
                self.finish_and_launch(now);
                false
            }
            Fill::Nothing if marker_due => {
                self.finish_and_launch(now);
                false
            }
            Fill::Nothing => {
                self.report_durable();
                false
            }
            Fill::SegmentFull(needed) => self.rotate(needed),
        }
    }

    /// When to write the pending submissions.
    fn batch_due(&self) -> Monotonic {
        self.group_commit.due(self.pending.operations(), self.waiting_since)
    }

    fn finish_and_launch(&mut self, now: Monotonic) {
        let batch = self.builder.finish(0, self.chain.oldest_needed());
        self.sequence += 1;
        self.launch(now, batch);
    }

    fn launch(&mut self, now: Monotonic, batch: Batch) {
        let file = batch.header.segment.file();
        let offset = batch.header.offset;
        let bytes = batch.bytes.clone();
        self.chain.set_active_end(batch.header.end());
        self.marker_due = None;
        let write = DiskOperation::WriteAt { file: file.clone(), offset, bytes };
        let write = self.request(Lane::Log, write);
        let sync = self.request(Lane::Log, DiskOperation::SyncData(file));
        self.in_flight = Some(InFlight {
            write,
            sync,
            written: false,
            batch,
            operations: std::mem::take(&mut self.ended_operations),
            ended: std::mem::take(&mut self.ended),
            started: now,
        });
        self.waiting_since = now;
    }

    fn request(&mut self, lane: Lane, operation: DiskOperation) -> OperationId {
        self.operation += 1;
        let id = OperationId(self.operation);
        self.disk.push_back(DiskRequest { id, lane, operation });
        id
    }

    fn handle_write(&mut self) {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.written = true;
        }
    }

    /// The batch in flight is durable.
    fn handle_synced(&mut self, now: Monotonic) {
        let Some(in_flight) = self.in_flight.take() else {
            return;
        };
        assert!(in_flight.written, "operations of a lane end in order");
        let header = in_flight.batch.header;
        self.stats.batches += 1;
        self.stats.syncs += 1;
        self.stats.records += u64::from(header.records);
        self.stats.bytes += header.end() - header.offset;
        let took = now.since(in_flight.started);
        if in_flight.operations > 0 {
            self.group_commit.observe(in_flight.operations, self.pending.operations(), took);
        }
        // The next batch could start now. Any further wait is deliberate.
        self.waiting_since = now;
        self.ended = in_flight.ended;
        self.report_durable();
        // A segment counts only when its opening is complete. Until then, reopening uses the
        // previous one.
        if !header.more_opening() {
            self.release_before(header.oldest);
        }
        let unmarked = header.records > 0 && !header.is_opening();
        let freeable = self.chain.oldest().id < self.chain.oldest_needed();
        if unmarked || freeable {
            self.marker_due = Some(now + self.options.marker_delay);
        }
    }

    fn release_before(&mut self, oldest: SegmentId) {
        while let Some(segment) = self.chain.pop_before(oldest) {
            self.compactor.remove_segment(segment.id);
            self.pool.release(segment.id, segment.capacity);
        }
    }

    /// Reports that the submissions in `ended` are durable, with one event per source.
    fn report_durable(&mut self) {
        self.ended_operations = 0;
        let first = self.events.len();
        for (source, id) in self.ended.drain(..) {
            let known = self.events.iter_mut().skip(first).find_map(|event| match event {
                LogEvent::Durable { source: known, id } if *known == source => Some(id),
                _ => None,
            });
            match known {
                Some(newest) => *newest = id,
                None => self.events.push_back(LogEvent::Durable { source, id }),
            }
        }
    }

    /// From now on, the log only reports this error.
    fn fail(&mut self, error: DiskError) {
        self.failed = true;
        self.in_flight = None;
        self.opening.clear();
        self.disk.clear();
        self.events.clear();
        self.events.push_back(LogEvent::Failed(error));
    }

    fn advance_compaction(&mut self) {
        // Twice the headroom reserved for compaction records: a batch is a little longer than its
        // records.
        let needed = self.chain.oldest().live_bytes + 2 * self.options.exhausted_bytes();
        // The creation of a segment that is not ready may still fail.
        let has_more = self.pool.shortage().is_none() && self.pool.ready() > 0;
        let fits = has_more || needed <= self.headroom_bytes();
        if let Some(groups) = self.compactor.decide(&self.chain, &self.groups, fits) {
            self.events.push_back(LogEvent::CompactionNeeded { groups });
        }
    }

    fn advance_background(&mut self, now: Monotonic) {
        if self.pool_operation.is_none()
            && let Some(operation) = self.pool.poll(now)
        {
            self.pool_operation = Some(self.request(Lane::Background, operation));
        }
        self.poll_compaction();
        if let Some(segment) = self.compactor.take_finished() {
            self.release_missing(segment);
            if self.chain.oldest().id < self.chain.oldest_needed() {
                self.marker_due.get_or_insert(now + self.options.marker_delay);
            }
        }
    }

    fn poll_compaction(&mut self) {
        if self.compaction_operation.is_none()
            && let Some(operation) = self.compactor.poll()
        {
            self.compaction_operation = Some(self.request(Lane::Background, operation));
        }
    }

    /// A segment was read completely, and the entries found in it are written again. If a damaged
    /// group is missing others, the segment is no longer kept for them.
    fn release_missing(&mut self, segment: SegmentId) {
        let active = self.chain.active().id;
        for group in self.groups.values_mut().filter(|group| group.damage.is_some()) {
            group.live.give_up(&mut self.chain, segment, active);
        }
        let oldest = self.chain.oldest();
        if oldest.id == segment && oldest.live_entries > 0 {
            self.compactor.mark_unreadable(segment);
        }
    }
}

/// The interface of the log. After each input, the host executes all operations of
/// [`Self::poll_disk`] and handles all events of [`Self::poll_event`].
impl FileLog {
    /// Submits writes. The log never refuses a submission: each worker limits its own operations in
    /// progress.
    pub fn submit(&mut self, now: Monotonic, submission: Submission) {
        if self.failed {
            return;
        }
        if self.pending.is_empty() {
            self.waiting_since = now;
        }
        self.pending.push(submission);
        self.advance(now);
    }

    /// Takes the result of a disk operation.
    pub fn handle_disk(&mut self, now: Monotonic, completion: DiskCompletion) {
        if self.failed {
            return;
        }
        let DiskCompletion { id, result } = completion;
        let in_flight = self.in_flight.as_ref().map(|in_flight| (in_flight.write, in_flight.sync));
        if Some(id) == self.pool_operation {
            self.pool_operation = None;
            if let Err(error) = self.pool.handle(now, result) {
                self.fail(error);
            }
        } else if Some(id) == self.compaction_operation {
            self.compaction_operation = None;
            self.compactor.handle(result, &self.groups, self.options.salt);
        } else if let Err(error) = result {
            self.fail(error);
        } else if Some(id) == in_flight.map(|(write, _)| write) {
            self.handle_write();
        } else if Some(id) == in_flight.map(|(_, sync)| sync) {
            self.handle_synced(now);
        }
        self.advance(now);
    }

    /// Must be called at the time that [`Self::poll_timer`] returns.
    pub fn handle_timer(&mut self, now: Monotonic) {
        self.advance(now);
    }

    /// Sets the target length of the log, see [`LogOptions::log_bytes_target`].
    pub fn set_log_bytes_target(&mut self, bytes: u64) {
        let bytes = bytes.max(2 * self.options.segment_bytes);
        self.compactor.set_target(bytes, self.chain.file_bytes());
        if !self.failed {
            self.advance_compaction();
            self.poll_compaction();
        }
    }

    /// Sets whether free disk space is low. If so, fewer segments are kept ready.
    pub fn set_low_disk_space(&mut self, now: Monotonic, is_low: bool) {
        self.pool.set_low_disk_space(is_low);
        self.advance(now);
    }

    /// When to call [`Self::handle_timer`] next.
    #[must_use]
    pub fn poll_timer(&self) -> Option<Monotonic> {
        if self.failed {
            return None;
        }
        let idle = self.in_flight.is_none() && self.opening.is_empty();
        let idle = idle && !self.waits_for_segment;
        let batch = (idle && !self.pending.is_empty()).then(|| self.batch_due());
        let marker = self.marker_due.filter(|_| idle);
        [batch, marker, self.pool.timer()].into_iter().flatten().min()
    }

    /// The next disk operation to execute.
    pub fn poll_disk(&mut self) -> Option<DiskRequest> {
        self.disk.pop_front()
    }

    /// The next event.
    pub fn poll_event(&mut self) -> Option<LogEvent> {
        self.events.pop_front()
    }

    /// Current counters.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        LogStats {
            segments_recycled: self.pool.recycled,
            segments: (self.chain.len() + self.pool.files()) as u64,
            live_bytes: self.chain.bytes(),
            segments_failed: self.pool.failures,
            headroom_bytes: self.headroom_bytes(),
            ..self.stats
        }
    }
}
