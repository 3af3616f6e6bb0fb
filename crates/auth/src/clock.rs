//! The wall clock, by which tokens and old passwords expire.

use std::time::SystemTime;

/// The time of the wall clock.
#[must_use]
pub fn unix_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}
