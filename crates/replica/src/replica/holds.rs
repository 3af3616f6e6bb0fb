//! The holds of a leader's commit index, and the time that they have cost (`docs/rfd/0029-cuts.md`).
//!
//! Cuts are taken by any worker of any node, so only a leader sees all of them. The leader grants every hold, and tells each new cut how
//! long to wait until the earlier holds amount to a tenth of the time.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_request::HOLD_MAX;
use ringfort_types::Monotonic;

/// A hold is paid for after this multiple of its duration.
const SPACING: u32 = 10;
/// The most cuts that hold a shard together. A further cut holds nothing, and fails unless the other holds cover it.
const HOLDERS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Holds {
    /// When the hold of each cut ends at the latest.
    ends: BTreeMap<u64, Monotonic>,
    /// Since when the shard has been held without a break.
    began: Monotonic,
    /// The holds before this time are included in `paid`.
    charged: Monotonic,
    /// When the holds so far amount to a tenth of the time.
    paid: Monotonic,
}

impl Holds {
    /// Sets the end of one cut's hold. An end that has passed releases the hold. Returns the time until which the shard is held.
    pub(super) fn set(&mut self, now: Monotonic, holder: u64, end: Monotonic) -> Monotonic {
        self.charge(now);
        if self.ends.is_empty() {
            self.began = now;
        }
        self.ends.remove(&holder);
        if end > now && self.ends.len() < HOLDERS_MAX {
            self.ends.insert(holder, end.min(self.began + HOLD_MAX));
        }
        self.ends.values().max().copied().unwrap_or(now)
    }

    /// How long a cut that begins now has to wait.
    pub(super) fn wait(&mut self, now: Monotonic) -> Duration {
        self.charge(now);
        self.paid.since(now)
    }

    fn charge(&mut self, now: Monotonic) {
        if let Some(end) = self.ends.values().map(|end| now.min(*end)).max() {
            self.paid = self.paid.max(self.charged) + end.since(self.charged) * SPACING;
        }
        self.charged = self.charged.max(now);
        self.ends.retain(|_, end| *end > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000_000)
    }

    #[test]
    fn overlapping_holds_end_with_the_last_and_are_charged_once() {
        let mut holds = Holds::default();
        assert_eq!(holds.set(at(1000), 1, at(1200)), at(1200));
        assert_eq!(holds.set(at(1050), 2, at(1250)), at(1250));
        assert_eq!(holds.set(at(1100), 1, at(1100)), at(1250));
        assert_eq!(holds.set(at(1150), 2, at(1150)), at(1150));
        assert_eq!(holds.wait(at(1500)), Duration::from_secs(1));
        assert_eq!(holds.wait(at(2500)), Duration::ZERO);
    }

    #[test]
    fn a_hold_that_is_never_released_is_charged_up_to_its_end() {
        let mut holds = Holds::default();
        holds.set(at(1000), 1, at(1200));
        assert_eq!(holds.wait(at(2000)), Duration::from_secs(1));
    }

    #[test]
    fn no_chain_of_holds_outlasts_the_ceiling() {
        let mut holds = Holds::default();
        assert_eq!(holds.set(at(0), 1, at(60_000)), at(0) + HOLD_MAX);
        assert_eq!(holds.set(at(900), 2, at(1800)), at(0) + HOLD_MAX);
    }
}
