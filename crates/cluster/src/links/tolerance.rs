//! Decides how fast a direct link has to be before it replaces its relay.
//!
//! Between distant sites, a detour can always be faster than the direct link. A link therefore also returns when it would no longer count as slow.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_placement::Zone;
use ringfort_types::NodeNumber;

use super::path::SLOWER_BY;

/// What was known when the direct link was last in use. Later, all comparable links may have relays too.
#[derive(Debug, Default)]
pub(super) struct Tolerance {
    /// The round trip above which this node found the link slow.
    pub(super) limit: Duration,
    /// The round trip at which only the other node found the link slow.
    pub(super) blamed_at: Option<Duration>,
    /// A link that was slow needs a margin, so that it does not become slow again at once. A link that was only broken needs none.
    pub(super) was_slow: bool,
}

impl Tolerance {
    /// The longest acceptable round trip. `of_zone` is the limit that comparable links set now, and `longest` that of the election timeout.
    pub(super) fn round_trip(&self, of_zone: Option<Duration>, longest: Duration) -> Duration {
        let own = self.limit.max(of_zone.unwrap_or_default()).min(longest);
        let margin = SLOWER_BY / 2 * u32::from(self.was_slow);
        own.min(self.blamed_at.unwrap_or(own)).saturating_sub(margin)
    }
}

/// The settings from which the limits of links follow.
#[derive(Debug, Default)]
pub(super) struct Basis {
    election_timeout: Duration,
    zones: BTreeMap<NodeNumber, Zone>,
}

impl Basis {
    /// Returns whether earlier limits are outdated. A node that joins or leaves changes no limit.
    pub(super) fn update(
        &mut self,
        election_timeout: Duration,
        zones: BTreeMap<NodeNumber, Zone>,
    ) -> bool {
        let has_moved = |(node, zone)| self.zones.get(node).is_some_and(|old| old != zone);
        let has_changed = election_timeout != self.election_timeout || zones.iter().any(has_moved);
        *self = Self { election_timeout, zones };
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_returns_at_a_round_trip_that_neither_end_would_find_slow() {
        let ms = Duration::from_millis;
        for (case, limit, blamed_at, was_slow, of_zone, expected) in [
            ("the link was only broken", 333, None, false, None, 250),
            ("the link was slow", 130, None, true, None, 105),
            ("the whole zone is further away now", 130, None, false, Some(210), 210),
            ("the other node has a lower limit", 333, Some(180), true, Some(240), 155),
        ] {
            let tolerance = Tolerance { limit: ms(limit), blamed_at: blamed_at.map(ms), was_slow };
            assert_eq!(tolerance.round_trip(of_zone.map(ms), ms(250)), ms(expected), "{case}");
        }
    }

    #[test]
    fn only_a_new_zone_or_timeout_outdates_the_limits() {
        let mut basis = Basis::default();
        let changes = [(1, "a a"), (1, "a a b"), (1, "a a"), (1, "a b"), (3, "a b")].map(
            |(seconds, zones)| {
                let zones =
                    (0..).map(NodeNumber).zip(zones.split(' ').map(|zone| Zone(zone.into())));
                basis.update(Duration::from_secs(seconds), zones.collect())
            },
        );
        assert_eq!(changes, [true, false, false, true, true]);
    }
}
