//! The deadlines of writes that a leader has proposed and not applied yet. The store does not have
//! them, so the leader cannot tell from it which keys have expired.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_request::Operation;
use ringfort_types::{Index, ShardTime};

/// Knows the earliest deadline of all pending writes.
#[derive(Debug, Default)]
pub(super) struct PendingDeadlines {
    /// The shortest time to live in the queue.
    queued: Option<Duration>,
    /// The earliest deadline of the rounds in the queue.
    queued_deadline: Option<ShardTime>,
    /// Entries with their earliest deadlines. Both rise: an entry is left out if a later one has an
    /// earlier deadline.
    proposed: VecDeque<(Index, ShardTime)>,
}

impl PendingDeadlines {
    pub(super) fn handle_queued(&mut self, operations: &[Operation]) {
        for ttl in operations
            .iter()
            .filter(|operation| operation.namespace() != Operation::STREAMS)
            .filter_map(Operation::ttl)
        {
            self.queued = Some(self.queued.map_or(ttl, |queued| queued.min(ttl)));
        }
    }

    pub(super) fn handle_queued_deadline(&mut self, due: ShardTime) {
        self.queued_deadline = Some(self.queued_deadline.map_or(due, |queued| queued.min(due)));
    }

    /// The queue has become an entry with this time stamp.
    pub(super) fn handle_proposed(&mut self, index: Index, stamp: ShardTime) {
        let of_ttl = self.queued.take().map(|ttl| stamp.advanced_by(ttl));
        let Some(due) = of_ttl.into_iter().chain(self.queued_deadline.take()).min() else { return };
        while self.proposed.pop_back_if(|(_, earlier)| *earlier >= due).is_some() {}
        self.proposed.push_back((index, due));
    }

    pub(super) fn handle_refused(&mut self) {
        (self.queued, self.queued_deadline) = (None, None);
    }

    pub(super) fn handle_applied(&mut self, index: Index) {
        while self.proposed.pop_front_if(|(proposed, _)| *proposed <= index).is_some() {}
    }

    /// No pending write expires before this time. `None`: none has a time to live.
    pub(super) fn earliest(&self) -> Option<ShardTime> {
        self.proposed.front().map(|(_, due)| *due).into_iter().chain(self.queued_deadline).min()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringfort_request::Condition;
    use ringfort_types::Key;

    use super::*;

    fn put(ttl_ms: u64) -> Operation {
        let (key, ttl) = (Key::new("k").unwrap(), Some(Duration::from_millis(ttl_ms)));
        Operation::Put { key, value: Bytes::new(), ttl, condition: Condition::Always }
    }

    #[test]
    fn the_earliest_deadline_counts_until_its_entry_is_applied() {
        let mut pending = PendingDeadlines::default();
        for (index, ttl_ms) in [(1, 900), (2, 50), (3, 700)] {
            pending.handle_queued(&[put(5_000), put(ttl_ms)]);
            pending.handle_proposed(Index(index), ShardTime(1_000));
        }
        pending.handle_queued(&[put(1)]);
        pending.handle_refused();
        pending.handle_proposed(Index(4), ShardTime(1_000));
        for (applied, earliest) in [(1, Some(1_050)), (2, Some(1_700)), (3, None)] {
            pending.handle_applied(Index(applied));
            assert_eq!(pending.earliest(), earliest.map(ShardTime));
        }
    }
}
