//! Exponential backoff with jitter, so that requests that failed together are not repeated together.

use std::time::Duration;

use ringfort_types::random::Random;

/// The maximum length of the first pause.
pub const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The maximum length of any pause.
pub const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// The number of pauses so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff(u8);

impl Backoff {
    /// Returns the next pause: up to twice the previous maximum, at most [`BACKOFF_MAX`]. Its second half is random.
    pub(crate) fn next(&mut self, random: &mut Random) -> Duration {
        let longest = BACKOFF_MIN.saturating_mul(1 << self.0.min(8)).min(BACKOFF_MAX);
        self.0 = self.0.saturating_add(1);
        let half = longest / 2;
        let jitter = random.below(u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).max(1));
        half + Duration::from_nanos(jitter)
    }
}
