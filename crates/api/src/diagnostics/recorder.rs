//! One thread's access to what is remembered. It decides without a lock whether a request or a key is of interest.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringfort_status::diagnostics::RequestRecord;
use ringfort_types::{Key, Monotonic, ShardId};

use super::recent::Bar;
use super::traffic::STRIDE;
use super::{Diagnostics, WorkerMemory, locked};

/// The recorder of one API.
pub(crate) struct Recorder {
    pub(crate) diagnostics: Diagnostics,
    memory: Arc<Mutex<WorkerMemory>>,
    bar: Cell<Bar>,
    /// The state of a linear congruential generator. A fixed stride would miss keys that come at the same interval.
    random: Cell<u64>,
}

impl Recorder {
    /// A recorder for one thread.
    pub(crate) fn new(diagnostics: &Diagnostics, seed: u64) -> Self {
        let memory = Arc::default();
        locked(&diagnostics.workers).push(Arc::downgrade(&memory));
        let diagnostics = diagnostics.clone();
        Self { diagnostics, memory, bar: Cell::default(), random: Cell::new(seed) }
    }

    /// Whether a request that has ended now is among the slowest, or among the failed ones to remember.
    pub(crate) fn wants(&self, now: Monotonic, elapsed: Duration, is_failed: bool) -> bool {
        self.bar.get().is_passed(now, elapsed, is_failed)
    }

    pub(crate) fn remember(&self, now: Monotonic, record: &RequestRecord) {
        self.bar.set(locked(&self.memory).recent.add(now, record));
    }

    /// Counts an operation on a key.
    #[inline]
    pub(crate) fn count(&self, now: Monotonic, key: &Key, shard: impl FnOnce() -> ShardId) {
        // The constants are Knuth's, of MMIX.
        let random = self
            .random
            .get()
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        self.random.set(random);
        if random < u64::MAX / u64::from(STRIDE) {
            locked(&self.memory).traffic.add(now, key, shard());
        }
    }
}
