//! What a request notes while it runs, in case that it is worth a record when it ends.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use http::HeaderMap;
use ringfort_request::{Code, Refusal, Stages, Trace};
use ringfort_types::{Key, Monotonic};

use crate::Serving;
use crate::diagnostics::{Recorder, SpanIds};

/// A longer `tracestate` is dropped. W3C Trace Context asks for at least this much.
const STATE_BYTES_MAX: usize = 512;

/// What a request is about.
#[derive(Default)]
pub(crate) enum Subject {
    #[default]
    Nothing,
    Key(Key),
    /// The first key, and the number of operations.
    Batch(Key, u16),
    Prefix(Bytes),
}

/// The notes of one request.
pub(crate) struct Notes<'a> {
    pub(crate) recorder: &'a Recorder,
    /// Its request id.
    pub(crate) number: u64,
    headers: &'a HeaderMap,
    /// When the backend got it.
    pub(crate) handed_over: Cell<Option<Monotonic>>,
    pub(crate) subject: Cell<Subject>,
    pub(crate) stages: Cell<Stages>,
    /// Its refusal or that of one of its operations, if that is a failure.
    pub(crate) failure: RefCell<Option<Box<Refusal>>>,
}

impl<'a> Notes<'a> {
    pub(crate) fn new(recorder: &'a Recorder, number: u64, headers: &'a HeaderMap) -> Self {
        let (handed_over, subject, stages, failure) = Default::default();
        Self { recorder, number, headers, handed_over, subject, stages, failure }
    }

    /// Counts an operation towards the traffic of its key.
    #[inline]
    pub(crate) fn count(&self, backend: &impl Serving, key: &Key) {
        self.recorder
            .count(self.handed_over.get().unwrap_or_default(), key, || backend.shard_of(key));
    }

    /// Notes the first refusal that is neither an ordinary answer nor the client's fault.
    pub(crate) fn note_refusal(&self, refusal: &Refusal) {
        if refusal.code == Code::Overloaded || refusal.code.status() >= 500 {
            self.failure.borrow_mut().get_or_insert_with(|| Box::new(refusal.clone()));
        }
    }

    /// The trace context that the client has sent. A malformed or repeated one is no error of the request: it has none then.
    pub(crate) fn given_trace(&self) -> Trace {
        let mut parents = self.headers.get_all("traceparent").iter();
        let (Some(parent), None) = (parents.next(), parents.next()) else {
            return Trace::default();
        };
        let mut trace = Trace::parse(parent.as_bytes());
        if !trace.parent.is_empty() {
            let lines = self.headers.get_all("tracestate").iter().map(|line| line.to_str().ok());
            let state = lines.collect::<Option<Vec<_>>>().unwrap_or_default().join(",");
            trace.state = (1..=STATE_BYTES_MAX).contains(&state.len()).then(|| state.into());
        }
        trace
    }

    /// The context for the backend. A router that exports spans becomes the parent of the node's.
    #[inline]
    pub(crate) fn onward_trace(&self, is_given: bool, has_span: bool) -> Trace {
        let trace = if is_given { self.given_trace() } else { Trace::default() };
        let tracing = self.recorder.diagnostics.tracing.as_ref();
        let Some((sampling, _)) = tracing.filter(|_| has_span) else { return trace };
        let ids = SpanIds::new(self.number, trace.fields());
        Trace { parent: ids.for_node(sampling.takes(&ids)).to_string().into(), ..trace }
    }

    /// The id of its trace as text, if it came with one or the process exports traces.
    pub(crate) fn trace_id(&self) -> Option<String> {
        let parent = self.given_trace().fields();
        let has_trace = parent.is_some() || self.recorder.diagnostics.tracing.is_some();
        has_trace.then(|| format!("{:032x}", SpanIds::new(self.number, parent).trace_id))
    }
}
