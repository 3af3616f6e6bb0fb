//! Keeps events that repeat, such as one for each connection, from filling the log.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// At most one line in this time.
const INTERVAL: Duration = Duration::from_secs(30);

/// Limits how often an event is logged. Threads share it as a static.
pub struct LogThrottle {
    state: Mutex<State>,
}

struct State {
    last: Option<Instant>,
    suppressed: u64,
}

impl Default for LogThrottle {
    fn default() -> Self {
        Self::new()
    }
}

impl LogThrottle {
    pub const fn new() -> Self {
        Self { state: Mutex::new(State { last: None, suppressed: 0 }) }
    }

    /// Returns the number of events that were not logged since the last line, if a line is due.
    pub fn due(&self, now: Instant) -> Option<u64> {
        // Changed by single assignments: valid even after a panic.
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.last.is_some_and(|last| now.saturating_duration_since(last) < INTERVAL) {
            state.suppressed += 1;
            return None;
        }
        state.last = Some(now);
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_interval_counts_the_suppressed_ones() {
        let (throttle, start) = (LogThrottle::new(), Instant::now());
        assert_eq!(throttle.due(start), Some(0));
        assert_eq!(throttle.due(start + INTERVAL / 2), None);
        assert_eq!(throttle.due(start + INTERVAL / 2), None);
        assert_eq!(throttle.due(start + INTERVAL), Some(2));
        assert_eq!(throttle.due(start + INTERVAL * 2), Some(0));
    }
}
