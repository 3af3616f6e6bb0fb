//! The trace context that a client sends with its requests.

use std::panic::AssertUnwindSafe;

use http::{HeaderName, HeaderValue};
use ringfort_request::Trace;

use crate::encoding::wire;

const STATE: HeaderName = HeaderName::from_static("tracestate");

/// The headers of W3C Trace Context, as a tracing library writes them.
#[derive(Clone, Debug)]
pub struct TraceContext {
    parent: HeaderValue,
    state: Option<HeaderValue>,
}

impl TraceContext {
    /// Reads a `traceparent`. `None`: it is malformed.
    #[must_use]
    pub fn new(traceparent: &str) -> Option<Self> {
        Self::of(&Trace::parse(traceparent.as_bytes()))
    }

    /// The context of a request that a gateway passes on. `None`: it is empty or malformed.
    pub(crate) fn of(trace: &Trace) -> Option<Self> {
        let parent = HeaderValue::from_maybe_shared(trace.parent.clone()).ok()?;
        let context = (!parent.is_empty()).then_some(Self { parent, state: None })?;
        Some(context.with_state(trace.state.as_deref().unwrap_or_default()))
    }

    /// Adds a `tracestate`, unless it is empty or does not fit into a header.
    #[must_use]
    pub fn with_state(self, tracestate: &str) -> Self {
        let state = HeaderValue::from_str(tracestate).ok().filter(|state| !state.is_empty());
        Self { state, ..self }
    }

    pub(crate) fn headers(self) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        [(wire::TRACE, self.parent)].into_iter().chain(self.state.map(|state| (STATE, state)))
    }
}

/// Returns the context of the calling task.
pub(crate) type CurrentTrace =
    AssertUnwindSafe<Box<dyn Fn() -> Option<TraceContext> + Send + Sync>>;
