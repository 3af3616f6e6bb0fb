//! The warning about workers whose budget for requests and answers stays full.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfort_types::Monotonic;

/// Refusals for a shorter time are ordinary backpressure. A pause of this length ends a shortage.
const PERIOD: Duration = Duration::from_secs(10);
const WARNING: &str = "large requests and reads keep getting 429, because the memory for requests and answers is full; look for clients that \
                       read large values slowly, or raise limits.inflight_bytes";

/// The refusals of each worker's budget, by the number of the worker.
#[derive(Debug, Default)]
pub(crate) struct BudgetShortage(Mutex<BTreeMap<usize, Refusals>>);

#[derive(Debug, Default)]
struct Refusals {
    total: u64,
    /// The times of the first and the last refusal of the present shortage.
    span: Option<(Monotonic, Monotonic)>,
}

impl Refusals {
    fn persist(&self) -> bool {
        self.span.is_some_and(|(first, last)| last.since(first) >= PERIOD)
    }
}

impl BudgetShortage {
    /// Takes the number of reservations that a worker has refused so far. Logs when the warning begins.
    pub(crate) fn handle_worker(&self, now: Monotonic, worker: usize, total: u64) {
        let mut all = self.lock();
        let warned = all.values().any(Refusals::persist);
        let refusals = all.entry(worker).or_default();
        refusals.span.take_if(|(_, last)| now.since(*last) >= PERIOD);
        if std::mem::replace(&mut refusals.total, total) < total {
            refusals.span.get_or_insert((now, now)).1 = now;
        }
        if !warned && refusals.persist() {
            tracing::warn!("{WARNING}");
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.lock().values().any(Refusals::persist).then(|| WARNING.to_owned())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, Refusals>> {
        // Changed by single calls: valid even after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_that_go_on_are_a_warning() {
        let shortage = BudgetShortage::default();
        let warns =
            [(0, 9), (15, 10), (20, 11), (25, 12), (30, 12), (35, 12)].map(|(second, total)| {
                shortage.handle_worker(Monotonic(second * 1_000_000_000), 0, total);
                shortage.warning().is_some()
            });
        assert_eq!(warns, [false, false, false, true, true, false]);
    }
}
