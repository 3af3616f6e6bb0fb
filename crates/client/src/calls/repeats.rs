//! The versions that a watch has returned, so that it can drop the changes that a new connection repeats.
//!
//! A connection repeats only changes after the watch's token, which is a few seconds old. So versions are kept in periods, and a period ends
//! when the token advances or the period is full. The number of periods is limited, also for a watch that never catches up.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// The shortest length of a period.
const PERIOD: Duration = Duration::from_secs(10);
/// No repeat is older than these periods when a connection begins.
const PERIODS: usize = 2;
/// The limit while repeats may still come. Their replay takes much less time, because the caller does not see them.
const PERIODS_MAX: usize = 6;

/// A period with so many keys ends even if the token has not advanced, as during a large initial state.
const KEYS_MAX: usize = 200_000;

pub(super) struct Repeats {
    /// The latest version of each key that was returned in a period, beginning with the present period.
    periods: VecDeque<HashMap<Bytes, u64>>,
    period_begun: Instant,
    /// When the watch has connected again, as long as repeats may come.
    resumed: Option<Instant>,
}

impl Repeats {
    pub(super) fn new(now: Instant) -> Self {
        Self { periods: [HashMap::new()].into(), period_begun: now, resumed: None }
    }

    /// Returns whether a change is to be returned, and remembers it.
    pub(super) fn is_new(&mut self, key: &Bytes, version: u64) -> bool {
        let returned = self.periods.iter().find_map(|period| period.get(key));
        let is_new = returned.is_none_or(|returned| *returned < version);
        if is_new {
            self.periods[0].insert(key.clone(), version);
        }
        if self.periods[0].len() >= KEYS_MAX {
            self.periods.push_front(HashMap::new());
            self.periods.truncate(PERIODS_MAX);
        }
        is_new
    }

    pub(super) fn handle_reconnect(&mut self, now: Instant) {
        self.resumed = Some(now);
    }

    pub(super) fn handle_progress(&mut self, now: Instant, behind: Duration) {
        // A line may have waited in the socket, so this does not depend on the time of its reading alone.
        self.resumed.take_if(|resumed| behind < PERIOD / 4 && now - *resumed > PERIOD / 4);
    }

    pub(super) fn handle_new_token(&mut self, now: Instant) {
        if now - self.period_begun >= PERIOD {
            self.period_begun = now;
            self.periods.push_front(HashMap::new());
            self.periods.truncate(if self.resumed.is_some() { PERIODS_MAX } else { PERIODS });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_watch_that_stays_behind_levels_off() {
        let (start, key) = (Instant::now(), |second: u64| Bytes::from(second.to_string()));
        let mut repeats = Repeats::new(start);
        repeats.handle_reconnect(start);
        for second in 0..1000 {
            let now = start + Duration::from_secs(second);
            assert!(repeats.is_new(&key(second), 1));
            assert!(!repeats.is_new(&key(second.saturating_sub(40)), 1));
            repeats.handle_new_token(now);
            repeats.handle_progress(now, Duration::from_secs(3));
        }
        assert!(repeats.periods.iter().map(HashMap::len).sum::<usize>() <= 60);
    }
}
