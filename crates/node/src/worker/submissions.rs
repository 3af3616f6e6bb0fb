//! Owns what a worker submits to the log, in two queues, so that large writes do not delay small ones.
//!
//! The writes of one group keep their order: while a large write of a group is under way, its later writes follow in the second queue.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringfort_log::{GroupWrite, SourceId, Submission, SubmissionId};
use ringfort_raft::PersistId;
use ringfort_types::{GroupId, Monotonic};

use super::maintenance::flush::Record;

/// A healthy disk never takes this long.
const SLOW_SYNC: Duration = Duration::from_millis(100);

/// What follows once a submission is durable.
#[derive(Debug)]
pub(super) struct UnderWay {
    id: SubmissionId,
    pub(super) persists: Vec<(GroupId, PersistId)>,
    pub(super) record: Option<Record>,
}

/// The writes of one turn.
#[derive(Debug, Default)]
pub(super) struct Writes {
    pub(super) writes: Vec<GroupWrite>,
    pub(super) persists: Vec<(GroupId, PersistId)>,
    pub(super) record: Option<Record>,
    /// Number of client operations in the writes.
    pub(super) operations: u32,
}

#[derive(Debug, Default)]
struct Queue {
    last: SubmissionId,
    under_way: VecDeque<UnderWay>,
}

/// The queues of small and of large writes that wait to be submitted to the log.
#[derive(Debug)]
pub(super) struct Submissions {
    source: SourceId,
    /// A write of more bytes than this is large.
    bulk_bytes: usize,
    small: Queue,
    bulk: Queue,
    /// Groups with writes in the second queue, and the last submission of each.
    behind: BTreeMap<GroupId, SubmissionId>,
    ready: VecDeque<Submission>,
    /// When the latest submission became durable.
    pub(super) last_durable: Monotonic,
}

impl Submissions {
    pub(super) fn new(now: Monotonic, source: SourceId, bulk_bytes: usize) -> Self {
        Self {
            source,
            bulk_bytes,
            small: Queue::default(),
            bulk: Queue::default(),
            behind: BTreeMap::new(),
            ready: VecDeque::new(),
            last_durable: now,
        }
    }

    /// Submits writes to the log. The writes of one group become durable in order.
    pub(super) fn submit(&mut self, all: Writes) {
        let large = all.writes.iter().filter(|write| write_bytes(write) > self.bulk_bytes);
        let large: Vec<_> = large.map(group_of).collect();
        if large.is_empty() && self.behind.is_empty() {
            return self.push(self.source, all);
        }
        let next = SubmissionId(self.bulk.last.0 + 1);
        self.behind.extend(large.into_iter().map(|group| (group, next)));
        let is_bulk = |group: GroupId| self.behind.contains_key(&group);
        let (bulk, small) = all.writes.into_iter().partition(|write| is_bulk(group_of(write)));
        let (persists, others) = all.persists.into_iter().partition(|(group, _)| is_bulk(*group));
        let mut bulk = Writes { writes: bulk, persists, ..Writes::default() };
        let mut small = Writes { writes: small, persists: others, ..Writes::default() };
        // A record is always submitted alone. The log adapts its batching to the number of operations, so the submission that it gets first
        // names them.
        let first = if small.writes.is_empty() { &mut bulk } else { &mut small };
        (first.record, first.operations) = (all.record, all.operations);
        for write in &bulk.writes {
            self.behind.insert(group_of(write), next);
        }
        for (source, writes) in [(self.source, small), (self.source.bulk(), bulk)] {
            if !writes.writes.is_empty() {
                self.push(source, writes);
            }
        }
    }

    fn push(&mut self, source: SourceId, writes: Writes) {
        let queue = if source.is_bulk() { &mut self.bulk } else { &mut self.small };
        queue.last = SubmissionId(queue.last.0 + 1);
        let id = queue.last;
        let Writes { writes, persists, record, operations } = writes;
        queue.under_way.push_back(UnderWay { id, persists, record });
        self.ready.push_back(Submission { source, id, writes, operations });
    }

    /// Whether the log has work, and has made nothing durable after this time, or for long.
    pub(super) fn is_stalled_since(&self, now: Monotonic, time: Monotonic) -> bool {
        (self.last_durable <= time || now.since(self.last_durable) >= SLOW_SYNC)
            && !(self.small.under_way.is_empty() && self.bulk.under_way.is_empty())
    }

    /// The submission that [`Self::poll`] would return.
    pub(super) fn next(&self) -> Option<&Submission> {
        self.ready.front()
    }

    /// The next submission for the log.
    pub(super) fn poll(&mut self) -> Option<Submission> {
        self.ready.pop_front()
    }

    /// Handles the durability of a submission and of all before it in its queue. Returns the next of them, until none is left.
    pub(super) fn durable(&mut self, source: SourceId, id: SubmissionId) -> Option<UnderWay> {
        let queue = if source.is_bulk() { &mut self.bulk } else { &mut self.small };
        let done = queue.under_way.pop_front_if(|under_way| under_way.id <= id);
        if done.is_none() && source.is_bulk() {
            self.behind.retain(|_, last| *last > id);
        }
        done
    }
}

fn group_of(write: &GroupWrite) -> GroupId {
    match write {
        GroupWrite::Create { group, .. }
        | GroupWrite::Append { group, .. }
        | GroupWrite::Compact { group, .. }
        | GroupWrite::Drop { group } => *group,
    }
}

fn write_bytes(write: &GroupWrite) -> usize {
    match write {
        GroupWrite::Append { entries, .. } => entries.iter().map(|entry| entry.payload.len()).sum(),
        GroupWrite::Create { .. } | GroupWrite::Compact { .. } | GroupWrite::Drop { .. } => 0,
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::{Entry, Index, Term};

    use super::*;

    const ONE: GroupId = GroupId(1);
    const TWO: GroupId = GroupId(2);
    const SOURCE: SourceId = SourceId(3);

    fn append(group: GroupId, bytes: usize) -> GroupWrite {
        let entry = Entry { term: Term(1), index: Index(1), payload: vec![0; bytes].into() };
        GroupWrite::Append { group, hard_state: None, entries: vec![entry] }
    }

    fn submit(submissions: &mut Submissions, writes: Vec<GroupWrite>) -> Vec<(bool, Vec<GroupId>)> {
        let persists = writes.iter().map(|write| (group_of(write), PersistId(1))).collect();
        submissions.submit(Writes { writes, persists, ..Writes::default() });
        let ready = std::iter::from_fn(|| submissions.poll());
        ready.map(|of| (of.source.is_bulk(), of.writes.iter().map(group_of).collect())).collect()
    }

    #[test]
    fn writes_follow_a_large_write_of_their_own_group_only() {
        let mut submissions = Submissions::new(Monotonic::default(), SOURCE, 100);
        assert_eq!(
            submit(&mut submissions, vec![append(ONE, 100), append(TWO, 1)]),
            [(false, vec![ONE, TWO])]
        );
        assert_eq!(
            submit(&mut submissions, vec![append(ONE, 101), append(TWO, 1)]),
            [(false, vec![TWO]), (true, vec![ONE])]
        );
        assert_eq!(submit(&mut submissions, vec![append(ONE, 1)]), [(true, vec![ONE])]);
        let done = submissions.durable(SOURCE.bulk(), SubmissionId(1)).unwrap();
        assert_eq!(done.persists, [(ONE, PersistId(1))]);
        assert!(submissions.durable(SOURCE.bulk(), SubmissionId(1)).is_none());
        assert_eq!(
            submit(&mut submissions, vec![append(ONE, 1)]),
            [(true, vec![ONE])],
            "the second one is still on its way"
        );
        while submissions.durable(SOURCE.bulk(), SubmissionId(3)).is_some() {}
        assert_eq!(submit(&mut submissions, vec![append(ONE, 1)]), [(false, vec![ONE])]);
    }

    #[test]
    fn each_queue_numbers_its_submissions_without_gaps() {
        let mut submissions = Submissions::new(Monotonic::default(), SOURCE, 0);
        for _ in 0..3 {
            let writes = vec![append(ONE, 1), append(TWO, 0)];
            submissions.submit(Writes { writes, ..Writes::default() });
        }
        let ids: Vec<_> = std::iter::from_fn(|| submissions.poll()).map(|of| of.id.0).collect();
        assert_eq!(ids, [1, 1, 2, 2, 3, 3]);
    }
}
