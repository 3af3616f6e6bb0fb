//! Compares this node's wall clock with those of the other nodes.
//!
//! Neither Raft nor times to live use wall clocks. Tokens, certificates and logs do, so an operator has to know of a wrong one.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{Monotonic, NodeNumber};

/// Smaller differences are ignored. They contain the time that a message was under way.
const OFFSET_MAX_MS: i64 = 2_000;
/// A difference has to last this long. After a pause, old messages look like clocks that are behind.
const LASTS: Duration = Duration::from_secs(5);
/// A reading of another node's clock is used for this long.
const READING_KEPT: Duration = Duration::from_secs(20);

/// The clocks of the other nodes.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// The latest reading of each one in milliseconds of Unix time, and when it arrived.
    readings: BTreeMap<NodeNumber, (u64, Monotonic)>,
    differs_since: Option<Monotonic>,
}

impl Clocks {
    pub(super) fn handle_reading(&mut self, now: Monotonic, from: NodeNumber, unix_ms: u64) {
        self.readings.insert(from, (unix_ms, now));
    }

    /// How far this node's clock is ahead of most other clocks, in milliseconds. 0 if there is no such offset, or it has not lasted long.
    pub(super) fn offset_ms(&mut self, now: Monotonic, own_unix_ms: u64) -> i64 {
        self.readings.retain(|_, (_, at)| now.since(*at) < READING_KEPT);
        let offset = |(unix_ms, at): &(u64, Monotonic)| {
            let theirs = i128::from(*unix_ms) + now.since(*at).as_millis().cast_signed();
            i64::try_from(i128::from(own_unix_ms) - theirs).unwrap_or(i64::MIN)
        };
        let mut offsets: Vec<_> = self.readings.values().map(offset).collect();
        offsets.sort_unstable();
        let (lower, upper) = (offsets.len().saturating_sub(1) / 2, offsets.len() / 2);
        let ahead = offsets.get(lower).filter(|offset| **offset > OFFSET_MAX_MS);
        let behind = offsets.get(upper).filter(|offset| **offset < -OFFSET_MAX_MS);
        let Some(offset) = ahead.or(behind) else {
            self.differs_since = None;
            return 0;
        };
        if now.since(*self.differs_since.get_or_insert(now)) >= LASTS { *offset } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This node's offset after `seconds`, if the other clocks are `others_ms` ahead of this node's clock.
    fn offset(others_ms: &[i64], seconds: u64) -> i64 {
        const UNIX_MS: u64 = 1_800_000_000_000;
        let mut clocks = Clocks::default();
        for (node, ahead) in (1..).zip(others_ms) {
            let theirs = UNIX_MS.saturating_add_signed(*ahead);
            clocks.handle_reading(Monotonic(0), NodeNumber(node), theirs);
        }
        clocks.offset_ms(Monotonic(0), UNIX_MS);
        clocks.offset_ms(Monotonic(0) + Duration::from_secs(seconds), UNIX_MS + 1_000 * seconds)
    }

    #[test]
    fn only_the_clock_that_differs_from_most_others_is_wrong() {
        assert_eq!(offset(&[-60_000, -61_000], 5), 60_000);
        assert_eq!(offset(&[60_000, 61_000, 0], 5), -60_000);
        assert_eq!(offset(&[60_000, 0], 5), 0, "the other node reports it");
        assert_eq!(offset(&[60_000, -60_000], 5), 0);
        assert_eq!(offset(&[1_900, 1_900], 5), 0);
        assert_eq!(offset(&[], 5), 0);
        assert_eq!(offset(&[60_000, 60_000], 4), 0, "not for long enough");
        assert_eq!(offset(&[60_000, 60_000], 20), 0, "the readings are old");
        assert!(offset(&[i64::MAX], 5) < 0);
    }
}
