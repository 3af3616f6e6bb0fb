//! The requests that wait to be exported as traces, and how the export goes.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringfort_status::diagnostics::RequestRecord;

use super::SpanIds;

/// More requests are dropped. Each takes about 2 KiB.
const REQUESTS_MAX: usize = 4_096;
/// The requests of one export. Their spans take less than 1 MiB; collectors accept 4.
const BATCH: usize = 256;
/// A loss from a full queue, or from spans that the collector has rejected, is reported for this long.
const LOSS_SHOWN: Duration = Duration::from_secs(60);

/// A request with what its spans need besides.
#[derive(Debug)]
pub struct TracedRequest {
    pub record: RequestRecord,
    pub ids: SpanIds,
    /// The caller's `tracestate`.
    pub state: Option<Arc<str>>,
    pub method: http::Method,
    /// The route with the names of its parts, or the path of the gRPC method.
    pub route: &'static str,
}

/// How the export goes.
#[derive(Clone, Debug, Default)]
pub struct TraceStatus {
    /// Requests whose spans the collector has accepted.
    pub exported: u64,
    /// Requests whose spans are lost.
    pub dropped: u64,
    /// Spans that the collector has rejected in exports that it has answered.
    pub rejected_spans: u64,
    /// Why spans are lost at present, and the remedy.
    pub warning: Option<String>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<TracedRequest>,
    status: TraceStatus,
    overflowed: Option<Instant>,
    /// When the collector last rejected spans, and the warning about that.
    rejected: Option<(Instant, String)>,
    is_closed: bool,
}

/// A bounded queue from the workers to the exporter.
#[derive(Debug, Default)]
pub struct TraceQueue {
    state: Mutex<State>,
    has_batch: Condvar,
}

impl TraceQueue {
    /// Whether one more request fits. If not, it is counted as dropped. A flood of failures leaves a quarter of the queue to other requests.
    pub(crate) fn admit(&self, is_only_failed: bool) -> bool {
        let mut state = self.state();
        let fits =
            state.waiting.len() < REQUESTS_MAX - if is_only_failed { REQUESTS_MAX / 4 } else { 0 };
        if !fits {
            state.status.dropped += 1;
            state.overflowed = Some(Instant::now());
        }
        fits
    }

    /// Adds a request that was admitted.
    pub(crate) fn push(&self, request: TracedRequest) {
        let mut state = self.state();
        state.waiting.push(request);
        if state.waiting.len() == BATCH {
            self.has_batch.notify_one();
        }
    }

    /// Waits for a whole batch, at most this long, and returns the oldest requests. `None`: the queue is closed and empty.
    pub fn take(&self, timeout: Duration) -> Option<Vec<TracedRequest>> {
        let waits = |state: &mut State| state.waiting.len() < BATCH && !state.is_closed;
        let waited = self.has_batch.wait_timeout_while(self.state(), timeout, waits);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let count = state.waiting.len().min(BATCH);
        (count > 0 || !state.is_closed).then(|| state.waiting.drain(..count).collect())
    }

    /// Notes the end of an export of this many requests. An error is the warning for the operator.
    pub fn handle_export(&self, requests: usize, result: Result<(), String>) {
        let State { status, overflowed, .. } = &mut *self.state();
        // A queue that has filled during a failure says nothing about the collector's speed.
        if result.is_err() || status.warning.is_some() {
            *overflowed = None;
        }
        *(if result.is_ok() { &mut status.exported } else { &mut status.dropped }) +=
            requests as u64;
        status.warning = result.err();
    }

    /// Notes that the collector has rejected these spans of these requests. The warning outlasts later exports that succeed.
    pub fn handle_rejection(&self, requests: u64, spans: u64, warning: String) {
        let mut state = self.state();
        state.status.dropped += requests;
        state.status.rejected_spans += spans;
        state.rejected = Some((Instant::now(), warning));
    }

    /// Ends the waits of [`TraceQueue::take`].
    pub fn close(&self) {
        self.state().is_closed = true;
        self.has_batch.notify_one();
    }

    /// How the export goes.
    pub fn status(&self) -> TraceStatus {
        let state = self.state();
        let overflow = state.overflowed.filter(|at| at.elapsed() < LOSS_SHOWN).map(|_| {
            "traces are lost, because they come faster than the collector takes them: lower tracing.sample, raise tracing.slow, or give the collector more resources".to_owned()
        });
        let rejected = state.rejected.as_ref().filter(|(at, _)| at.elapsed() < LOSS_SHOWN);
        let rejection = rejected.map(|(_, warning)| warning.clone());
        let warning = state.status.warning.clone().or(rejection).or(overflow);
        TraceStatus { warning, ..state.status.clone() }
    }

    /// After a panic, at worst a trace is missing.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_and_says_so() {
        let queue = TraceQueue::default();
        for _ in (0..REQUESTS_MAX + 5).filter(|_| queue.admit(false)) {
            let (record, ids) = (RequestRecord::default(), SpanIds::new(1, None));
            queue.push(TracedRequest {
                record,
                ids,
                state: None,
                method: http::Method::GET,
                route: "",
            });
        }
        assert!(queue.status().warning.unwrap().contains("faster than the collector"));
        queue.close();
        while let Some(batch) = queue.take(Duration::MAX) {
            assert_eq!(batch.len(), BATCH);
            queue.handle_export(batch.len(), Ok(()));
        }
        assert_eq!((queue.status().exported, queue.status().dropped), (REQUESTS_MAX as u64, 5));
        queue.handle_export(0, Err("down".into()));
        queue.handle_export(0, Ok(()));
        assert_eq!(queue.status().warning, None, "a failure explains the loss, and has ended");
    }
}
