//! Log compaction: what to do when the log is longer than its target.
//!
//! The oldest segment has to become free. If only a few of its entries are still needed, the log
//! reads them and writes them again in the active segment. Otherwise it asks their groups to flush
//! their stores and compact their logs. It does the same if no further segment is ready, unless
//! the remaining headroom suffices both for these entries and for the compaction records.
//!
//! Some groups never compact their logs: those that lost their hard state, and those that were
//! closed and therefore ignore requests. Their entries are rewritten regardless of their number.
//! The budget for that grows with each submitted byte, so rewriting never costs more than the
//! submissions themselves and cannot loop.

mod segment_scan;

use std::collections::{BTreeMap, VecDeque};

use ringfort_disk::{DiskAnswer, DiskError, DiskOperation};
use ringfort_types::GroupId;

use crate::Base;
use crate::chain::{Chain, Segment};
use crate::format::{Body, Record, Rewrite, SegmentId};
use crate::group::Group;
use segment_scan::SegmentScan;

/// If more than this fraction of a usual segment is still needed, groups are asked to compact
/// instead.
const REWRITE_SHARE: u64 = 8;
/// After so many requests without effect, a group's entries are rewritten regardless of their
/// number.
const REQUESTS_MAX: u32 = 3;

/// What to do about the oldest segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The log is short enough, or the oldest segment cannot be freed now.
    Nothing,
    /// Rewrite the live entries of the oldest segment.
    Rewrite,
    /// Ask groups to compact their logs.
    Ask,
}

/// Decides from the number of segments, the size of their files, and the live entries of the oldest
/// segment.
fn choose(chain: &Chain, target: u64, segment_bytes: u64) -> Choice {
    let oldest = chain.oldest();
    // The active segment and the one before it are always kept.
    if chain.file_bytes() <= target || chain.len() <= 2 || oldest.live_entries == 0 {
        Choice::Nothing
    } else if oldest.live_bytes <= segment_bytes / REWRITE_SHARE {
        Choice::Rewrite
    } else {
        Choice::Ask
    }
}

/// The requests that a group has received.
#[derive(Clone, Copy, Debug)]
struct CompactionRequest {
    /// The start of its log at that time.
    base: Base,
    /// The number of requests since the log started there.
    times: u32,
}

/// The result of examining an oldest segment with many live entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Assessment {
    segment: SegmentId,
    /// The total size of the live entries in the segment, in bytes.
    live_bytes: u64,
    /// Few of these bytes belong to groups that may still compact their logs.
    asking_is_useless: bool,
}

/// The state of log compaction.
#[derive(Debug)]
pub(crate) struct Compactor {
    target: u64,
    segment_bytes: u64,
    scan: Option<SegmentScan>,
    /// Entries that were read and are still to be written.
    pub(crate) rewrites: VecDeque<Rewrite>,
    /// A segment that was read completely and whose entries are all written again.
    ended: Option<SegmentId>,
    /// A segment that was read completely and still has live entries.
    unreadable: Option<SegmentId>,
    /// The oldest and the active segment at the time of the last requests.
    requested_for: Option<(SegmentId, SegmentId)>,
    /// Send the requests again although these segments are the same.
    repeat_requests: bool,
    /// The groups that received the last requests.
    requests: BTreeMap<GroupId, CompactionRequest>,
    assessment: Option<Assessment>,
    /// Bytes that may be rewritten from segments with many live entries.
    rewrite_budget: u64,
}

impl Compactor {
    pub(crate) fn new(target: u64, segment_bytes: u64) -> Self {
        Self {
            target,
            segment_bytes,
            scan: None,
            rewrites: VecDeque::new(),
            ended: None,
            unreadable: None,
            requested_for: None,
            repeat_requests: false,
            requests: BTreeMap::new(),
            assessment: None,
            rewrite_budget: segment_bytes,
        }
    }

    /// Sets the target for a log whose files have `file_bytes`. If the log is longer than that, all
    /// groups are asked again: right after a start, a group may have missed the request or had
    /// nothing to flush.
    pub(crate) fn set_target(&mut self, bytes: u64, file_bytes: u64) {
        self.repeat_requests |= bytes < file_bytes;
        self.target = bytes;
    }

    /// Extends the budget for rewriting by the bytes of submissions.
    pub(crate) fn add_rewrite_budget(&mut self, bytes: u64) {
        self.rewrite_budget = self.rewrite_budget.saturating_add(bytes).min(self.segment_bytes);
    }

    /// The segment whose entries are being rewritten.
    pub(crate) fn segment(&self) -> Option<SegmentId> {
        self.scan.as_ref().map(|scan| scan.segment)
    }

    /// A segment was freed.
    pub(crate) fn remove_segment(&mut self, segment: SegmentId) {
        if self.segment() == Some(segment) {
            self.stop();
        }
        self.ended = self.ended.filter(|ended| *ended != segment);
        self.unreadable = self.unreadable.filter(|unreadable| *unreadable != segment);
    }

    fn stop(&mut self) {
        self.scan = None;
        self.rewrites.clear();
    }

    /// Starts rewriting the oldest segment, or returns the groups that should compact their logs,
    /// once for each pair of oldest and active segment. Rewrites nothing unless the live entries of
    /// the oldest segment fit into the remaining headroom (`fits`).
    pub(crate) fn decide(
        &mut self,
        chain: &Chain,
        groups: &BTreeMap<GroupId, Group>,
        fits: bool,
    ) -> Option<Vec<GroupId>> {
        if !fits {
            self.stop();
        }
        if self.scan.is_some() {
            return None;
        }
        let oldest = *chain.oldest();
        let may_rewrite = fits && self.unreadable != Some(oldest.id);
        match choose(chain, self.target, self.segment_bytes) {
            Choice::Nothing => None,
            Choice::Rewrite if may_rewrite => {
                self.begin(&oldest);
                None
            }
            Choice::Rewrite | Choice::Ask => {
                self.request_or_rewrite(&oldest, chain.active().id, groups, may_rewrite)
            }
        }
    }

    fn begin(&mut self, oldest: &Segment) {
        self.scan = Some(SegmentScan::new(oldest.id, oldest.end));
    }

    /// Requests compaction, or starts rewriting if requests have no effect. Called often; cheap
    /// while nothing changes.
    fn request_or_rewrite(
        &mut self,
        oldest: &Segment,
        active: SegmentId,
        groups: &BTreeMap<GroupId, Group>,
        may_rewrite: bool,
    ) -> Option<Vec<GroupId>> {
        let pair = Some((oldest.id, active));
        let grown = self.requested_for != pair;
        let ask = grown || std::mem::take(&mut self.repeat_requests);
        let is_current = |known: &Assessment| {
            known.segment == oldest.id && known.live_bytes == oldest.live_bytes
        };
        let assessment = self.assessment.filter(is_current).filter(|_| !ask);
        let mut wanted = None;
        let assessment = assessment.unwrap_or_else(|| {
            let holders = holding(oldest.id, groups);
            if grown {
                self.requested_for = pair;
                self.count_requests(&holders);
            }
            let asked = || holders.iter().filter(|holder| holder.group.may_be_compacted());
            let hopeful = asked().filter(|holder| !self.ignores_requests(holder.id));
            let hopeful: u64 = hopeful.map(|holder| holder.bytes).sum();
            wanted = ask.then(|| asked().map(|holder| holder.id).collect::<Vec<_>>());
            Assessment {
                segment: oldest.id,
                live_bytes: oldest.live_bytes,
                asking_is_useless: hopeful <= self.segment_bytes / REWRITE_SHARE,
            }
        });
        self.assessment = Some(assessment);
        let cost = oldest.live_bytes.min(self.segment_bytes);
        if assessment.asking_is_useless && may_rewrite && self.rewrite_budget >= cost {
            self.rewrite_budget -= cost;
            self.begin(oldest);
        }
        wanted.filter(|groups| !groups.is_empty())
    }

    /// Counts the requests that each group received since its last compaction.
    fn count_requests(&mut self, holders: &[Holder<'_>]) {
        let before = std::mem::take(&mut self.requests);
        for holder in holders {
            let base = holder.group.base;
            let known = before.get(&holder.id).filter(|asked| asked.base == base);
            let times = known.map_or(1, |asked| asked.times.saturating_add(1));
            self.requests.insert(holder.id, CompactionRequest { base, times });
        }
    }

    /// Whether requests to this group have had no effect.
    fn ignores_requests(&self, id: GroupId) -> bool {
        self.requests.get(&id).is_some_and(|asked| asked.times >= REQUESTS_MAX)
    }

    /// The next read, once all entries of the previous one are written.
    pub(crate) fn poll(&mut self) -> Option<DiskOperation> {
        let scan = self.scan.as_mut()?;
        if !self.rewrites.is_empty() {
            return None;
        }
        if scan.is_done() {
            self.ended = Some(scan.segment);
            self.scan = None;
            return None;
        }
        Some(scan.poll())
    }

    /// Returns, once, a segment that was read completely and whose entries are all written again.
    pub(crate) fn take_finished(&mut self) -> Option<SegmentId> {
        self.ended.take()
    }

    /// Live entries of this segment were not found in it. Only a compaction by their groups frees
    /// it.
    pub(crate) fn mark_unreadable(&mut self, segment: SegmentId) {
        self.unreadable = Some(segment);
    }

    /// Takes the result of a read.
    pub(crate) fn handle(
        &mut self,
        result: Result<DiskAnswer, DiskError>,
        groups: &BTreeMap<GroupId, Group>,
        salt: u64,
    ) {
        let Some(scan) = &mut self.scan else {
            return;
        };
        let segment = scan.segment;
        let rewrites = &mut self.rewrites;
        scan.handle(result, salt, &mut |record| {
            rewrites.extend(needed(record, segment, groups));
        });
    }
}

/// The entry of a record, if it is live and stored in `segment`.
fn needed(
    record: Record,
    segment: SegmentId,
    groups: &BTreeMap<GroupId, Group>,
) -> Option<Rewrite> {
    let Record { group, sequence, .. } = record;
    let (Body::Append { index, term, payload: Some(payload) }
    | Body::Rewritten { index, term, payload: Some(payload) }) = record.body
    else {
        return None;
    };
    let entry = Rewrite { group, sequence, index, term, payload };
    groups.get(&group)?.is_in_segment(&entry, segment).then_some(entry)
}

/// A group with live entries in a segment.
#[derive(Clone, Copy, Debug)]
struct Holder<'a> {
    id: GroupId,
    group: &'a Group,
    bytes: u64,
}

/// Groups with live entries in a segment, largest first.
fn holding(segment: SegmentId, groups: &BTreeMap<GroupId, Group>) -> Vec<Holder<'_>> {
    let mut holders: Vec<Holder<'_>> = groups
        .iter()
        .filter_map(|(id, group)| {
            let extents = group.live.extents().filter(|extent| extent.segment == segment);
            let bytes: u64 = extents.map(|extent| extent.bytes).sum();
            (bytes > 0).then_some(Holder { id: *id, group, bytes })
        })
        .collect();
    holders.sort_by_key(|holder| (std::cmp::Reverse(holder.bytes), holder.id));
    holders
}
