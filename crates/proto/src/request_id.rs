//! The ids of forwarded requests.

/// Identifies a request that a worker has forwarded. The high 16 bits are the worker, so that the response is delivered to it.
/// The low 48 bits are a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

const COUNTER_BITS: u32 = 48;

impl RequestId {
    /// The largest counter.
    pub const COUNTER_MAX: u64 = (1 << COUNTER_BITS) - 1;

    /// The id of a worker's request. A counter above [`RequestId::COUNTER_MAX`] starts again at 0.
    #[must_use]
    pub fn new(worker: u16, counter: u64) -> Self {
        Self(u64::from(worker) << COUNTER_BITS | (counter & Self::COUNTER_MAX))
    }

    /// The worker that forwarded the request.
    #[must_use]
    pub fn worker(self) -> u16 {
        // Only 16 bits remain.
        u16::try_from(self.0 >> COUNTER_BITS).unwrap_or(u16::MAX)
    }

    /// The counter of the request in its worker.
    #[must_use]
    pub fn counter(self) -> u64 {
        self.0 & Self::COUNTER_MAX
    }
}
