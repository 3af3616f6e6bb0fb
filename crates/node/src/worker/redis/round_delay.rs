//! Decides whether a round waits for the clients that the previous round has answered.
//!
//! Most clients send their next request as soon as they have their reply. Without a delay, they form two groups that take turns, and each
//! request waits for two syncs. With the delay, one round has almost all clients:
//!
//! ```text
//!   without   │ sync of group A │ sync of group B │ sync of group A │
//!   with      │ sync of A and B │ delay │ sync of A and B │ delay │
//! ```
//!
//! Clients that send at their own pace gain nothing from the delay. A delay was *fruitless* if few clients have returned, or if many requests
//! have still missed the delayed round. Many rounds without a delay then follow.

use std::time::Duration;

use ringfort_types::Monotonic;

/// No delay follows a round with at most this many requests.
const FEW_REQUESTS: usize = 4;
/// After a quicker round, a delay would end before many clients can return.
const DELAY_MIN: Duration = Duration::from_micros(400);
/// A disk that has stalled must not delay the rounds after the stall for long.
const DELAY_MAX: Duration = Duration::from_millis(10);
/// After a fruitless delay, some rounds are not delayed. Their number doubles with each further fruitless delay, up to this limit.
const SKIPPED_MAX: u32 = 64;
/// A shard keeps what it has learned about its clients for this long after its last round.
const MEMORY: Duration = Duration::from_millis(50);

/// The delays of one shard's rounds.
#[derive(Debug, Default)]
pub(super) struct RoundDelay {
    /// When the last round was proposed.
    proposed: Option<Monotonic>,
    /// The moving average of the time from a round's proposal until it is applied.
    round_time: Option<Duration>,
    state: State,
    /// How many rounds follow the last fruitless delay without a delay of their own, and how many of those are still to come.
    skipped: u32,
    skips_left: u32,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Ready,
    /// A round is in the log.
    InLog { requests: usize, was_delayed: bool },
    /// A delay has ended, and most clients have returned.
    Gathered,
    /// The last round has `answered` its requests, and further requests were `queued` at that time.
    Delaying { until: Monotonic, answered: usize, queued: usize },
}

impl RoundDelay {
    pub(super) fn handle_proposed(&mut self, now: Monotonic, requests: usize) {
        let was_delayed = matches!(self.state, State::Gathered);
        (self.proposed, self.state) = (Some(now), State::InLog { requests, was_delayed });
    }

    /// Until when a round of the `waiting` requests has to wait. The last round has been applied.
    pub(super) fn poll(
        &mut self,
        now: Monotonic,
        waiting: usize,
        is_full: impl FnOnce() -> bool,
    ) -> Option<Monotonic> {
        if let State::InLog { requests, was_delayed } = self.state {
            if was_delayed {
                self.handle_outcome(waiting * 3 <= requests);
            }
            self.handle_applied(now, requests, waiting);
        }
        let State::Delaying { until, answered, queued } = self.state else { return None };
        if now < until && waiting * 10 < (answered + queued) * 9 && !is_full() {
            return Some(until);
        }
        self.state = State::Gathered;
        if waiting.saturating_sub(queued) * 2 < answered {
            self.state = State::Ready;
            self.handle_outcome(false);
        }
        None
    }

    /// Whether the last round is so old that it says nothing about the next round.
    pub(super) fn is_idle(&self, now: Monotonic) -> bool {
        self.proposed.is_none_or(|proposed| now.since(proposed) >= MEMORY)
    }

    fn handle_outcome(&mut self, is_fruitful: bool) {
        self.skipped = if is_fruitful { 0 } else { (2 * self.skipped).clamp(1, SKIPPED_MAX) };
        self.skips_left = self.skipped;
    }

    /// A delay of a whole round's time costs the waiting requests as much as it saves the others.
    fn handle_applied(&mut self, now: Monotonic, answered: usize, queued: usize) {
        let took = now.since(self.proposed.unwrap_or(now)).min(DELAY_MAX);
        let length = self.round_time.map_or(took, |average| (average * 7 + took) / 8);
        self.round_time = Some(length);
        self.state = match answered > FEW_REQUESTS && length >= DELAY_MIN && self.skips_left == 0 {
            true => State::Delaying { until: now + length, answered, queued },
            false => State::Ready,
        };
        self.skips_left = self.skips_left.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_millis(1);

    /// A shard whose rounds each take the same time in the log.
    #[derive(Default)]
    struct Shard {
        delay: RoundDelay,
        now: Monotonic,
    }

    impl Shard {
        /// Runs a round while further requests are `queued`, and returns the delay of the next round.
        fn round(&mut self, took: Duration, requests: usize, queued: usize) -> Option<Duration> {
            self.delay.handle_proposed(self.now, requests);
            self.now = self.now + took;
            self.delay.poll(self.now, queued, || false).map(|until| until.since(self.now))
        }

        fn waits_with(&mut self, after: Duration, waiting: usize) -> bool {
            self.now = self.now + after;
            self.delay.poll(self.now, waiting, || false).is_some()
        }
    }

    #[test]
    fn a_round_waits_for_nine_tenths_of_the_writers_but_at_most_one_sync() {
        let mut shard = Shard::default();
        assert_eq!(shard.round(SYNC, 25, 25), Some(SYNC));
        assert!(shard.waits_with(SYNC / 4, 44));
        assert!(!shard.waits_with(Duration::ZERO, 45));
        assert_eq!(shard.round(SYNC, 45, 5), Some(SYNC));
        assert!(!shard.waits_with(SYNC, 30));
    }

    #[test]
    fn few_requests_a_fast_disk_and_a_full_round_cause_no_delay() {
        assert_eq!(Shard::default().round(SYNC, FEW_REQUESTS, 100), None);
        assert_eq!(Shard::default().round(DELAY_MIN / 2, 25, 25), None);
        let mut shard = Shard::default();
        assert!(shard.round(SYNC, 25, 25).is_some());
        assert_eq!(shard.delay.poll(shard.now, 26, || true), None);
    }

    #[test]
    fn a_stall_does_not_cause_a_long_delay() {
        assert_eq!(Shard::default().round(10_000 * SYNC, 25, 25), Some(DELAY_MAX));
    }

    #[test]
    fn clients_that_return_at_once_are_always_gathered_and_clients_that_stay_away_are_not() {
        let mut shard = Shard::default();
        for _ in 0..100 {
            assert!(shard.round(SYNC, 45, 5).is_some());
            assert!(!shard.waits_with(SYNC / 2, 45));
        }
        assert!(shard.round(SYNC, 45, 5).is_some());
        assert!(!shard.waits_with(SYNC, 6));
        assert_eq!(shard.round(SYNC, 6, 5), None);
    }

    #[test]
    fn clients_at_a_fixed_rate_are_rarely_delayed() {
        // In each sync, 20 requests arrive.
        let (mut shard, mut requests, mut delays) = (Shard::default(), 20, 0);
        for _ in 0..1000 {
            let delay = shard.round(SYNC, requests, 20);
            requests = if delay.is_some() { 40 } else { 20 };
            delays += usize::from(delay.is_some());
            assert!(!shard.waits_with(delay.unwrap_or_default(), requests));
        }
        assert!(delays < 30, "{delays}");
    }
}
