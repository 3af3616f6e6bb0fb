//! The figures of streams and their groups, in a form whose size does not depend on their number.

use std::cmp::Reverse;

use bytes::Bytes;
use ringfort_request::{GroupInfo, StreamInfo};

/// The number of streams that are named, and the number of groups that are named for each of the [`WEIGHTS`].
const NAMED_MAX: usize = 16;
/// The reasons for which an operator looks at a group.
const WEIGHTS: [fn(&GroupInfo) -> u64; 4] = [
    |group| group.oldest_waiting_ms,
    |group| group.dead,
    |group| group.missed,
    |group| group.backlog + group.pending + group.waiting,
];

/// The totals of some streams, with the streams and groups that matter most.
#[derive(Clone, Debug, Default)]
pub struct QueueFigures {
    pub streams: u64,
    pub messages: u64,
    /// The size of the values of the messages.
    pub bytes: u64,
    pub groups: u64,
    /// Whether the groups of some streams were not read, as on a mirror.
    pub lacks_groups: bool,
    /// The sums of the counts of all groups, and their highest age. It has no name and no settings.
    pub total: GroupInfo,
    /// The 16 largest streams, each with the size of its values. The largest comes first.
    pub largest: Vec<(Bytes, u64)>,
    /// At most 64 groups, each with the name of its stream. They include the 16 with the highest age, with the most dead messages, with
    /// the most missed messages, and with the most unfinished messages.
    pub named: Vec<(Bytes, GroupInfo)>,
}

impl QueueFigures {
    /// Adds the figures of other streams.
    pub fn add(&mut self, other: &Self) {
        self.streams += other.streams;
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.groups += other.groups;
        self.lacks_groups |= other.lacks_groups;
        self.count(&other.total);
        self.largest.extend_from_slice(&other.largest);
        self.named.extend_from_slice(&other.named);
        self.shorten();
    }

    /// Adds one stream. The lists exceed their limits until the caller shortens them.
    pub(crate) fn add_stream(&mut self, name: &Bytes, info: StreamInfo) {
        self.streams += 1;
        self.messages += info.stream.count;
        self.bytes += info.stream.bytes;
        self.largest.push((name.clone(), info.stream.bytes));
        for group in info.groups {
            self.groups += 1;
            self.count(&group);
            self.named.push((name.clone(), group));
        }
    }

    /// Drops the streams and groups that matter least. Names decide ties, so that the choice stays the same while nothing changes.
    pub(crate) fn shorten(&mut self) {
        self.largest.sort_unstable_by(|a, b| (Reverse(a.1), &a.0).cmp(&(Reverse(b.1), &b.0)));
        self.largest.truncate(NAMED_MAX);
        if self.named.len() <= NAMED_MAX * WEIGHTS.len() {
            return;
        }
        for (round, weight) in WEIGHTS.iter().enumerate() {
            self.named[round * NAMED_MAX..].select_nth_unstable_by(NAMED_MAX, |a, b| {
                (Reverse(weight(&a.1)), &a.0, &a.1.name).cmp(&(
                    Reverse(weight(&b.1)),
                    &b.0,
                    &b.1.name,
                ))
            });
        }
        self.named.truncate(NAMED_MAX * WEIGHTS.len());
    }

    fn count(&mut self, group: &GroupInfo) {
        let total = &mut self.total;
        total.backlog += group.backlog;
        total.delayed += group.delayed;
        total.pending += group.pending;
        total.waiting += group.waiting;
        total.dead += group.dead;
        total.missed = total.missed.saturating_add(group.missed);
        total.oldest_waiting_ms = total.oldest_waiting_ms.max(group.oldest_waiting_ms);
    }
}
