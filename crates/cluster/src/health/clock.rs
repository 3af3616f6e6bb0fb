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
/// An older reading decides for this long between this node and the only other node that is still heard.
const WITNESS_KEPT: Duration = Duration::from_secs(3_600);
/// Such a reading clears this node only for this long, unless the other node reports its own clock. The reading drifts with this node's
/// monotonic clock, so both nodes may find that it agrees with them.
const CLEARED_FOR: Duration = Duration::from_secs(15);

/// The clocks of the other nodes.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// The latest reading of each one in milliseconds of Unix time, and when it arrived.
    readings: BTreeMap<NodeNumber, (u64, Monotonic)>,
    differs_since: Option<Monotonic>,
    /// When the only other node that is heard last reported its own clock. A restart interrupts that report.
    admitted: Option<Monotonic>,
    /// Whether the present difference has been reported. The report then stays, or two nodes could withdraw theirs in turns.
    is_reported: bool,
}

impl Clocks {
    pub(super) fn handle_reading(&mut self, now: Monotonic, from: NodeNumber, unix_ms: u64) {
        self.readings.insert(from, (unix_ms, now));
    }

    /// How far this node's clock is ahead of most other clocks, in milliseconds. 0 if there is no such offset, or it has not lasted long.
    /// `admits_offset` says whether a node reports an offset of its own clock.
    pub(super) fn offset_ms(
        &mut self,
        now: Monotonic,
        own_unix_ms: u64,
        admits_offset: impl Fn(NodeNumber) -> bool,
    ) -> i64 {
        self.readings.retain(|_, (_, at)| now.since(*at) < WITNESS_KEPT);
        let offset = |(unix_ms, at): &(u64, Monotonic)| {
            let theirs = i128::from(*unix_ms) + now.since(*at).as_millis().cast_signed();
            i64::try_from(i128::from(own_unix_ms) - theirs).unwrap_or(i64::MIN)
        };
        let (recent, old): (Vec<_>, Vec<_>) =
            self.readings.iter().partition(|(_, (_, at))| now.since(*at) < READING_KEPT);
        let witness = old.into_iter().map(|(_, reading)| reading).max_by_key(|(_, at)| *at);
        let agrees = witness.is_some_and(|it| offset(it).saturating_abs() <= OFFSET_MAX_MS);
        let mut offsets: Vec<_> = recent.iter().map(|(_, reading)| offset(reading)).collect();
        offsets.sort_unstable();
        let (lower, upper) = (offsets.len().saturating_sub(1) / 2, offsets.len() / 2);
        let ahead = offsets.get(lower).filter(|offset| **offset > OFFSET_MAX_MS);
        let behind = offsets.get(upper).filter(|offset| **offset < -OFFSET_MAX_MS);
        let Some(offset) = ahead.or(behind) else {
            (self.differs_since, self.admitted, self.is_reported) = (None, None, false);
            return 0;
        };
        let since = *self.differs_since.get_or_insert(now);
        if matches!(recent[..], [(other, _)] if admits_offset(*other)) {
            self.admitted = Some(now);
        }
        let is_cleared =
            agrees && recent.len() == 1 && now.since(self.admitted.unwrap_or(since)) < CLEARED_FOR;
        self.is_reported |= now.since(since) >= LASTS && !is_cleared;
        if self.is_reported { *offset } else { 0 }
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
        clocks.offset_ms(Monotonic(0), UNIX_MS, |_| false);
        let now = Monotonic(0) + Duration::from_secs(seconds);
        clocks.offset_ms(now, UNIX_MS + 1_000 * seconds, |_| false)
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

    /// The offsets of a node that is a minute ahead of the only node that it hears. A third node was last heard at 0 s, and was
    /// `down_ms` ahead. Each look has its second, and says whether the other node reports its own clock.
    fn of_two<const N: usize>(down_ms: u64, looks: [(u64, bool); N]) -> [i64; N] {
        let mut clocks = Clocks::default();
        clocks.handle_reading(Monotonic(0), NodeNumber(1), down_ms);
        looks.map(|(seconds, admits)| {
            let now = Monotonic(0) + Duration::from_secs(seconds);
            clocks.offset_ms(now, 60_000 + 1_000 * seconds, |_| admits);
            clocks.handle_reading(now, NodeNumber(2), 1_000 * seconds);
            clocks.offset_ms(now, 60_000 + 1_000 * seconds, |_| admits)
        })
    }

    #[test]
    fn the_last_reading_of_a_node_that_is_down_decides_between_two_clocks() {
        assert_eq!(of_two(0, [(30, false), (40, false)]), [0, 60_000]);
        assert_eq!(of_two(60_000, [(30, false), (40, false), (50, true)]), [0; 3]);
        let after_an_outage = [(30, true), (90, true), (100, true), (110, true)];
        assert_eq!(of_two(60_000, after_an_outage), [0; 4]);
        let after_a_restart = [(30, true), (40, true), (50, true), (52, false), (58, true)];
        assert_eq!(of_two(60_000, after_a_restart), [0; 5]);
        assert_eq!(of_two(60_000, [(3_600, true), (3_610, true)]), [0, 60_000], "too old");
    }

    #[test]
    fn two_nodes_that_both_feel_cleared_report_their_difference() {
        let looks = [(30, false), (40, false), (45, false), (50, true)];
        assert_eq!(of_two(60_000, looks), [0, 0, 60_000, 60_000]);
    }
}
