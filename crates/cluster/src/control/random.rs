//! Pseudorandom numbers from a seed that the host provides, for cluster ids and jitter.

use std::time::Duration;

use ringfort_types::random::Random as Stream;

/// Two streams of numbers, one for each half of a 128-bit seed.
#[derive(Clone, Debug)]
pub(super) struct Random {
    high: Stream,
    low: Stream,
}

impl Random {
    pub(super) fn new(seed: u128) -> Self {
        let low = u64::try_from(seed & u128::from(u64::MAX)).unwrap_or_default();
        let high = u64::try_from(seed >> 64).unwrap_or_default();
        Self { high: Stream::new(high), low: Stream::new(low) }
    }

    /// 128 random bits.
    pub(super) fn bits(&mut self) -> u128 {
        u128::from(self.high.next()) << 64 | u128::from(self.low.next())
    }

    /// Returns a random duration between three quarters of the given one and all of it.
    pub(super) fn jitter(&mut self, duration: Duration) -> Duration {
        let nanos = u64::try_from(duration.as_nanos() / 4).unwrap_or(u64::MAX);
        let reduction = if nanos == 0 { 0 } else { self.low.below(nanos) };
        duration.saturating_sub(Duration::from_nanos(reduction))
    }
}
