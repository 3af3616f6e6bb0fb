//! The results of the latest census of the databases, which all workers share.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// The estimate for one database.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) keys: u64,
    pub(super) is_complete: bool,
    pub(super) samples: u64,
    /// The samples that have a time to live, and the sum of those times.
    pub(super) expiring: u64,
    pub(super) ttl_ms: u64,
}

impl Count {
    pub(super) fn expires(&self) -> u64 {
        self.keys * self.expiring / self.samples.max(1)
    }

    pub(super) fn average_ttl_ms(&self) -> u64 {
        self.ttl_ms / self.expiring.max(1)
    }
}

pub(super) type Counts = BTreeMap<u32, Count>;

#[derive(Default)]
pub(crate) struct Census {
    pub(super) wanted: Notify,
    /// The databases that have keys, and until when those counts are valid.
    pub(super) latest: watch::Sender<(Counts, Option<Instant>)>,
}

impl Census {
    /// The latest counts. If they are outdated, this waits for new counts, but no longer than `patience`.
    pub(super) async fn counts(&self, patience: Duration) -> Counts {
        let mut latest = self.latest.subscribe();
        if self.is_outdated() {
            self.wanted.notify_one();
            // The earlier counts serve if the census takes longer.
            drop(timeout(patience, latest.changed()).await);
        }
        latest.borrow().0.clone()
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.latest.borrow().1.is_none_or(|until| until <= Instant::now())
    }
}
