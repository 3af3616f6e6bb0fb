//! The two clocks of the state machines: the machine's monotonic clock, and the time of a shard. No wall clock is used.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// A time of the machine's monotonic clock that also runs while the machine is suspended (`CLOCK_BOOTTIME`), in nanoseconds since an
/// arbitrary origin. Only times of the same boot of the same machine can be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(pub u64);

impl Monotonic {
    /// The time since `earlier`. Zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Monotonic {
    type Output = Self;

    fn add(self, rest: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(rest.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Monotonic {
    type Output = Self;

    fn sub(self, rest: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(rest.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The time of a shard, in milliseconds: the latest timestamp in its log, advanced by the leader's monotonic clock. It starts near 0,
/// and never goes back. After an outage, it jumps forward by the downtime that a majority confirms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardTime(pub u64);

impl ShardTime {
    /// This time plus a duration. Fractions of a millisecond are dropped.
    #[must_use]
    pub fn advanced_by(self, passed: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(passed.as_millis()).unwrap_or(u64::MAX)))
    }

    /// The milliseconds since `earlier`. 0 if `earlier` is later.
    #[must_use]
    pub fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for ShardTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}
