//! Which requests become traces, and the ids of their spans.

use std::time::Duration;

use ringfort_request::{Stage, TraceParent};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Which requests become traces, besides those that fail and those whose caller has sampled them.
#[derive(Clone, Copy, Debug)]
pub struct Sampling {
    /// This share of all, from 0 to 1.
    pub share: f64,
    /// All that take this long.
    pub slow: Duration,
}

impl Sampling {
    /// The decision follows from the trace id. So a router and its nodes agree, and the requests of one trace are all there or none is.
    pub(crate) fn takes(self, ids: &SpanIds) -> bool {
        let place =
            (xxh3_64_with_seed(&ids.trace_id.to_le_bytes(), 0) >> 11) as f64 / (1_u64 << 53) as f64;
        ids.parent.is_some_and(|parent| parent.flags & TraceParent::SAMPLED != 0)
            || place < self.share
    }
}

/// The ids of a request's spans. They follow from its request id, so nothing is stored while it runs.
#[derive(Clone, Copy, Debug)]
pub struct SpanIds {
    pub trace_id: u128,
    /// The caller's span.
    pub parent: Option<TraceParent>,
    request: u64,
}

impl SpanIds {
    /// The ids of the request with this number.
    #[must_use]
    pub fn new(request: u64, parent: Option<TraceParent>) -> Self {
        let own = || u128::from(derived(request, 100)) << 64 | u128::from(derived(request, 101));
        Self { trace_id: parent.map_or_else(own, |parent| parent.trace_id), parent, request }
    }

    /// The span of the whole request.
    #[must_use]
    pub fn request(&self) -> u64 {
        derived(self.request, 102)
    }

    /// The span of the request at the node to which it was forwarded.
    #[must_use]
    pub fn served(&self) -> u64 {
        derived(self.request, 103)
    }

    /// The span of the stage with this name.
    #[must_use]
    pub fn stage(&self, name: &str) -> u64 {
        let position = Stage::ALL.iter().position(|stage| stage.as_str() == name);
        derived(self.request, position.unwrap_or(Stage::ALL.len()) as u64)
    }

    /// The context that a router passes to a node.
    pub(crate) fn for_node(&self, is_sampled: bool) -> TraceParent {
        let random = self.parent.map_or(0, |parent| parent.flags & TraceParent::RANDOM);
        let flags = random | if is_sampled { TraceParent::SAMPLED } else { 0 };
        TraceParent { trace_id: self.trace_id, span_id: self.stage(Stage::Forward.as_str()), flags }
    }
}

/// Never zero, which is not a valid id.
fn derived(request: u64, purpose: u64) -> u64 {
    let both = u128::from(request) << 64 | u128::from(purpose);
    xxh3_64_with_seed(&both.to_le_bytes(), 1).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(share: f64, parent: impl Fn(u64) -> Option<TraceParent>) -> usize {
        let sampling = Sampling { share, slow: Duration::MAX };
        (1..=100_000)
            .filter(|number| sampling.takes(&SpanIds::new(*number, parent(*number))))
            .count()
    }

    #[test]
    fn the_share_is_taken_also_of_trace_ids_that_are_not_random() {
        let counted = |flags| {
            move |number: u64| Some(TraceParent { trace_id: number.into(), span_id: 1, flags })
        };
        assert!((900..1_100).contains(&taken(0.01, |_| None)));
        assert!((900..1_100).contains(&taken(0.01, counted(0))));
        assert_eq!(
            [taken(0.0, counted(0)), taken(0.0, counted(1)), taken(1.0, |_| None)],
            [0, 100_000, 100_000]
        );
    }

    #[test]
    fn a_node_decides_as_its_router() {
        let sampling = Sampling { share: 0.5, slow: Duration::MAX };
        for router in (0..100).map(|number| SpanIds::new(number, None)) {
            let node = SpanIds::new(7, Some(router.for_node(false)));
            assert_eq!(
                (node.trace_id, sampling.takes(&node)),
                (router.trace_id, sampling.takes(&router))
            );
        }
    }
}
