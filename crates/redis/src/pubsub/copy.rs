//! This node's copy of the subscriptions of one other node.

use std::sync::Arc;

use bytes::Bytes;
use ringfort_request::redis::{SubscriberCount, SubscriberReceipt, SubscriberReport};

use super::counts::Counts;

#[derive(Debug, Default)]
pub(super) struct Copy {
    pub(super) counts: Counts,
    /// A new copy. It replaces `counts` only when it is complete, so that `counts` never lack a subscription which they have had.
    next: Option<Counts>,
    /// The position of the copy, and the last report.
    receipt: SubscriberReceipt,
}

impl Copy {
    pub(super) fn receipt(&self) -> SubscriberReceipt {
        self.receipt
    }

    /// Whether a later report of the same process has arrived already.
    pub(super) fn is_outdated(&self, report: &SubscriberReport) -> bool {
        self.receipt.boot == report.boot && self.receipt.serial >= report.serial
    }

    /// Takes the changes of a report that is not outdated. Returns whether the copy is now complete.
    pub(super) fn apply(&mut self, report: &mut SubscriberReport) -> bool {
        if self.receipt.boot != report.boot {
            self.clear();
        }
        (self.receipt.boot, self.receipt.serial) = (report.boot, report.serial);
        if report.base == 0 {
            (self.next, self.receipt.began) = (Some(Counts::default()), report.newest);
        } else if !(report.base..=report.version).contains(&self.receipt.version) {
            return false;
        }
        let counts = self.next.as_mut().unwrap_or(&mut self.counts);
        for SubscriberCount { mut subscription, count } in report.counts.drain(..) {
            // A slice would keep the whole frame alive.
            for part in subscription.readable.iter_mut().chain([&mut subscription.name]) {
                *part = Bytes::copy_from_slice(part);
            }
            counts.set(&Arc::new(subscription), count);
        }
        self.receipt.version = report.version;
        let is_complete = report.version == report.newest;
        if let Some(next) = self.next.take_if(|_| is_complete) {
            self.counts = next;
        }
        is_complete
    }

    pub(super) fn clear(&mut self) {
        (self.counts, self.next) = (Counts::default(), None);
        (self.receipt.version, self.receipt.began) = (0, 0);
    }
}
