//! Filling batches with pending submissions and rewritten entries, and switching to the next
//! segment.

use ringfort_disk::{DiskErrorKind, DiskOperation};

use super::{FileLog, Fill};
use crate::LogEvent;
use crate::builder::SegmentContext;
use crate::format::{ALIGNMENT, BATCH_HEADER_BYTES, RECORD_HEADER_BYTES, SegmentChecksum};
use crate::group::Group;
use crate::opening::Opening;
use crate::record_writer::RecordWriter;
use crate::submission_queue::QueueItem;

/// Limits the rewritten entries of one batch, so that they hardly delay submissions.
const REWRITE_BYTES_PER_BATCH: u64 = 256 << 10;
/// Length of a marker, which is a batch without records.
const MARKER_BYTES: u64 = ALIGNMENT;

const _: () = assert!((BATCH_HEADER_BYTES + RECORD_HEADER_BYTES) as u64 <= MARKER_BYTES);

impl FileLog {
    /// Fills a batch with submissions first and rewritten entries second, or in reverse order if
    /// the last batch had no space for the latter. A batch ends at a target size unless it consists
    /// of one larger record: a start must be able to carry over the last batch.
    pub(super) fn fill(&mut self) -> Fill {
        let active = *self.chain.active();
        let available = active.capacity - active.end;
        if available < MARKER_BYTES {
            return Fill::SegmentFull(MARKER_BYTES);
        }
        self.builder.begin(active.end, self.sequence);
        self.dropped.clear();
        let full = if std::mem::take(&mut self.rewrites_deferred) {
            self.fill_rewrites(available).or_else(|| self.fill_submissions(available))
        } else {
            self.fill_submissions(available).or_else(|| self.fill_rewrites(available))
        };
        if !self.builder.is_empty() {
            return Fill::Batch;
        }
        full.map_or(Fill::Nothing, Fill::SegmentFull)
    }

    /// Writes records of submissions until the batch is full. Returns the required length if the
    /// segment has no space for the next record.
    fn fill_submissions(&mut self, available: u64) -> Option<u64> {
        let soft = self.options.batch_bytes_soft();
        self.pending.begin_batch();
        let mut writer = RecordWriter {
            groups: &mut self.groups,
            chain: &mut self.chain,
            builder: &mut self.builder,
            dropped: &mut self.dropped,
        };
        while let Some(item) = self.pending.front() {
            if let QueueItem::End(source, id, operations) = item {
                self.ended.push((source, id));
                self.ended_operations += u64::from(operations);
            } else {
                let length = writer.builder.length_with(item.record_bytes());
                let is_first = writer.builder.is_empty();
                if length > available || (length > soft && !is_first) {
                    if !is_first {
                        self.pending.end_batch();
                    }
                    return (length > available).then_some(length);
                }
                self.compactor.add_rewrite_budget(item.record_bytes() as u64);
                writer.write(item);
            }
            self.pending.advance();
        }
        None
    }

    /// Does the same for rewritten entries. If no other segment is ready, they do not wait for one,
    /// which would also stop submissions. They also leave some headroom: if no segment can be
    /// created, compaction records need it.
    fn fill_rewrites(&mut self, available: u64) -> Option<u64> {
        let from = self.compactor.segment()?;
        let is_last = self.pool.ready() == 0;
        let kept = if is_last { self.options.exhausted_bytes() } else { 0 };
        let soft = self.options.batch_bytes_soft();
        let mut bytes = 0;
        let mut writer = RecordWriter {
            groups: &mut self.groups,
            chain: &mut self.chain,
            builder: &mut self.builder,
            dropped: &mut self.dropped,
        };
        while let Some(entry) = self.compactor.rewrites.front() {
            let length = writer.builder.length_with(entry.record_bytes());
            if length + kept > available {
                return (!is_last).then_some(length);
            }
            if length > soft && !writer.builder.is_empty() {
                self.rewrites_deferred = bytes == 0;
                return None;
            }
            if bytes > REWRITE_BYTES_PER_BATCH {
                return None;
            }
            if writer.rewrite(entry, from) {
                bytes += entry.record_bytes() as u64;
                self.stats.entries_rewritten += 1;
            }
            self.compactor.rewrites.pop_front();
        }
        None
    }

    /// Switches to a segment with space for `needed` bytes. Returns whether one was ready.
    pub(super) fn rotate(&mut self, needed: u64) -> bool {
        let old = *self.chain.active();
        let soft = self.options.batch_bytes_soft().max(MARKER_BYTES);
        let Some((id, segment_bytes)) = self.pool.take(self.options.segment_for(needed)) else {
            self.stats.segment_waits += u64::from(!self.waits_for_segment);
            self.waits_for_segment = true;
            return false;
        };
        self.waits_for_segment = false;
        self.chain.push(id, segment_bytes, 0);
        self.builder.set_context(SegmentContext {
            segment: id,
            checksum: SegmentChecksum::new(self.options.salt, id),
            previous: old.id,
            previous_end: old.end,
            flags: self.builder.context().flags,
        });
        let opening = Opening {
            builder: &mut self.builder,
            chain: &self.chain,
            sequence: self.sequence,
            batch_bytes: soft,
        };
        let batches = opening.build(&self.groups, &[]);
        let opened = batches.last().map_or(0, |batch| batch.header.end());
        if opened + needed > segment_bytes {
            let message = format!(
                "a segment of {segment_bytes} bytes cannot hold its opening of {opened} and a batch of {needed}"
            );
            let operation = DiskOperation::SyncData(id.file());
            self.fail(operation.error(DiskErrorKind::Other, message));
            return false;
        }
        self.sequence += batches.len() as u64;
        self.opening = batches.into();
        if opened > self.options.states_bytes_soft() {
            self.request_fewer_terms();
        }
        true
    }

    /// Asks groups whose live entries have many terms to compact their logs, because every term
    /// makes the openings of segments longer.
    pub(super) fn request_fewer_terms(&mut self) {
        let long = |group: &Group| group.may_be_compacted() && group.live.terms().len() > 1;
        let groups = self.groups.iter().filter(|(_, group)| long(group));
        let groups: Vec<_> = groups.map(|(id, _)| *id).collect();
        if !groups.is_empty() {
            self.events.push_back(LogEvent::CompactionNeeded { groups });
        }
    }
}
