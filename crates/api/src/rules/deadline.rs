//! The time of a request: how long it may take, and how old its answer is.

use std::time::Duration;

use ringfort_types::limits::{TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};

/// The timeout of a request that names none.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_millis(TIMEOUT_MS_DEFAULT);
/// The longest time for which a backend works on a request.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_millis(TIMEOUT_MS_MAX);

/// How old an answer is at most that was so old when it was read: it has come from other threads and nodes since, or waited
/// for what they gave.
pub(crate) fn aged(under_way: Duration, staleness_ms: Option<u64>) -> Option<u64> {
    let under_way = u64::try_from(under_way.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
    staleness_ms.map(|staleness_ms| staleness_ms.saturating_add(under_way))
}
