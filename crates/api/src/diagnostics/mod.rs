//! What a process remembers about its requests, for `GET /v1/diagnostics` and for traces.
//!
//! ```text
//!   a request ends ──▶ Recorder, one for each API of a worker ─┬─ slowest, failed ─▶ Recent  ─┬─▶ Diagnostics ─▶ document
//!                                                              ├─ 1 key in 32 ─────▶ Traffic ─┘
//!                                                              └─ sampled, slow, failed ─▶ TraceQueue ─▶ the exporter's thread
//! ```
//!
//! # Invariants
//! - A request that is none of these costs a few comparisons. No record is built for it.
//! - No request waits for the exporter, and everything here is bounded.
//! - No record contains a value.

mod inquiry;
mod queue;
mod recent;
mod recorder;
mod samples;
mod sampling;
mod timeline;
mod traffic;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ringfort_status::diagnostics::{RequestsView, TrafficView};
use ringfort_types::Monotonic;

pub use crate::backend::{Inquiry, InquiryAnswers};
pub(crate) use inquiry::INQUIRED_REQUESTS;
pub use queue::{TraceQueue, TraceStatus, TracedRequest};
use recent::Recent;
pub(crate) use recorder::Recorder;
use samples::Samples;
pub(crate) use samples::SamplesView;
pub use samples::{SAMPLE_STEP, Sample};
pub use sampling::{Sampling, SpanIds};
pub(crate) use timeline::Timeline;
use traffic::Traffic;

/// The document has at most this many slow requests, and as many failed ones.
const REQUESTS_MAX: usize = 100;

/// A handle to what the workers of a process remember. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Diagnostics {
    /// Which requests become traces, and where they go. `None`: none does.
    pub tracing: Option<(Sampling, Arc<TraceQueue>)>,
    /// Why no trace is exported although that is configured.
    pub trace_error: Option<String>,
    /// Whether traces and the log may contain keys.
    pub shows_keys: bool,
    /// The settings of the process, without secrets.
    pub settings: Arc<BTreeMap<String, serde_json::Value>>,
    /// Returns the latest lines of the log.
    pub log: Option<fn() -> Vec<String>>,
    samples: Arc<Mutex<Samples>>,
    workers: Arc<Mutex<Vec<Weak<Mutex<WorkerMemory>>>>>,
}

/// The part of a [`Recorder`] that other threads read.
#[derive(Debug, Default)]
struct WorkerMemory {
    recent: Recent,
    traffic: Traffic,
}

impl Diagnostics {
    /// The slowest and the latest failed requests of the last ten minutes.
    pub(crate) fn requests(&self, now: Monotonic) -> RequestsView {
        let mut view = RequestsView::default();
        self.each_worker(|memory| memory.recent.add_to(now, &mut view));
        view.keep(REQUESTS_MAX);
        view
    }

    /// The operations on keys of the last 10 to 20 seconds.
    #[must_use]
    pub fn traffic(&self, now: Monotonic) -> TrafficView {
        let mut view = TrafficView::default();
        self.each_worker(|memory| view.add(memory.traffic.view(now)));
        view
    }

    /// Remembers the figures of the step that ends now.
    pub fn add_sample(&self, now: Monotonic, sample: Sample) {
        locked(&self.samples).add(now, sample);
    }

    /// How the export of traces goes. `None`: it is off.
    #[must_use]
    pub fn trace_status(&self) -> Option<TraceStatus> {
        let broken = || {
            Some(TraceStatus { warning: Some(self.trace_error.clone()?), ..TraceStatus::default() })
        };
        self.tracing.as_ref().map(|(_, queue)| queue.status()).or_else(broken)
    }

    fn each_worker(&self, mut read: impl FnMut(&mut WorkerMemory)) {
        let workers: Vec<_> = locked(&self.workers).iter().filter_map(Weak::upgrade).collect();
        for worker in workers {
            read(&mut locked(&worker));
        }
    }
}

/// After a panic, at worst a record is missing.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
