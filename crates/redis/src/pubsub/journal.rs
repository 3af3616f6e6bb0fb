//! The subscriptions of this node in the order of their last changes, so that another node gets only what it lacks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use prost::Message;
use ringfort_request::redis::{SubscriberCount, SubscriberReport, Subscription};

use super::counts::Counts;

/// The journal remembers so many ended subscriptions, or as many as there are subscriptions, because a larger copy takes longer. A copy that
/// lacks an earlier end begins again.
const ENDED_MIN: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) counts: Counts,
    /// Counts all changes.
    pub(super) newest: u64,
    /// The version of the last change of each subscription, in both directions.
    versions: BTreeMap<Arc<Subscription>, u64>,
    changes: BTreeMap<u64, Arc<Subscription>>,
    /// The versions at which subscriptions have ended, and the last such version that is forgotten.
    ended: VecDeque<u64>,
    forgotten: u64,
}

/// How far another node has copied the journal.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CopyPosition {
    pub(super) version: u64,
    /// The newest version of the journal when the copy began.
    pub(super) began: u64,
}

impl Journal {
    /// Changes the number of connections that have a subscription.
    pub(super) fn add(&mut self, subscription: Subscription, change: i64) {
        self.newest += 1;
        let count = self.counts.get(&subscription).saturating_add_signed(change);
        let earlier = self.versions.get(&subscription).and_then(|it| self.changes.remove(it));
        let subscription = earlier.unwrap_or_else(|| Arc::new(subscription));
        self.counts.set(&subscription, count);
        self.versions.insert(Arc::clone(&subscription), self.newest);
        self.changes.insert(self.newest, subscription);
        self.ended.extend((count == 0).then_some(self.newest));
        while self.ended.len() > ENDED_MIN.max(self.counts.len())
            && let Some(version) = self.ended.pop_front()
        {
            if let Some(subscription) = self.changes.remove(&version) {
                self.versions.remove(&subscription);
                self.forgotten = version;
            }
        }
    }

    /// About `bytes_max` of the changes that a copy lacks.
    pub(super) fn report(
        &self,
        CopyPosition { version, began }: CopyPosition,
        bytes_max: usize,
    ) -> SubscriberReport {
        // A copy cannot have a subscription that had ended before the copy began.
        let base = if version.max(began) < self.forgotten { 0 } else { version.min(self.newest) };
        let mut report = SubscriberReport {
            base,
            version: base,
            newest: self.newest,
            ..SubscriberReport::default()
        };
        let mut bytes = 0;
        for (version, subscription) in self.changes.range(base + 1..) {
            if bytes >= bytes_max {
                return report;
            }
            let count = self.counts.get(subscription);
            if count > 0 || base > 0 {
                bytes += subscription.encoded_len();
                report
                    .counts
                    .push(SubscriberCount { subscription: (**subscription).clone(), count });
            }
            report.version = *version;
        }
        SubscriberReport { version: self.newest, ..report }
    }
}
