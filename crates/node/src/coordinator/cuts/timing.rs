//! The time limits of a cut, which follow the distance between the sites of the cluster.
//!
//! The distance is the fastest recent round trip to the most distant zone, and grows while most nodes wait for their processors. A cut's
//! own probe sets the length of its hold, but cannot raise these limits. So one leader that answers slowly delays cuts, and no write.

use std::time::Duration;

use ringfort_request::HOLD_MAX;

/// A hold lasts at most this long and two probes. That is doubled for each attempt, up to the limit.
const HOLD_MIN: Duration = Duration::from_millis(5);
/// The limit of a probe and of a hold without any distance.
const NEAR_LIMIT: Duration = Duration::from_millis(100);
/// The pause after a failure, in holds.
const PAUSE_HOLDS: u32 = 10;
/// The time for which a round waits for its answers, without any distance.
const ROUND_TIME: Duration = Duration::from_secs(2);

/// The limits for one distance.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timing {
    pub(super) distance: Duration,
}

impl Timing {
    /// After a slower probe, nothing is held. A leader without a lease needs a second round trip to confirm that it leads.
    pub(super) fn probe_max(self) -> Duration {
        (NEAR_LIMIT + 2 * self.distance).min(HOLD_MAX)
    }

    /// The longest hold of an attempt, after a probe of this duration and so many failed attempts.
    pub(super) fn hold(self, probe: Duration, failed: u32) -> Duration {
        let limit = (NEAR_LIMIT + 4 * self.distance).min(HOLD_MAX);
        ((HOLD_MIN + 2 * probe) * (1 << failed.min(5))).min(limit)
    }

    /// How long a round waits. A late part needs the most round trips: to its shard, to a second replica, and again after an election.
    pub(super) fn round(self) -> Duration {
        ROUND_TIME + 8 * self.distance.min(HOLD_MAX)
    }
}

/// The pause after a failure, if the last hold had this limit. Leaders add the wait for longer holds.
pub(super) fn pause(hold: Duration) -> Duration {
    hold.clamp(HOLD_MIN, NEAR_LIMIT) * PAUSE_HOLDS
}
