//! Limits how fast large replies enter the log of a full disk.
//!
//! The log stores the reply to each write, and a full disk still admits programs that remove or only read data. Their replies could outrun
//! the flushes that shorten the log. The log would then take the space that those flushes need, and finally refuse deletes too.

use ringfort_types::Monotonic;

/// The bytes that may be logged without a pause. The last reply may exceed this size.
const BURST_BYTES: u64 = 4 << 20;
/// The rate after a burst. It leaves time for the flushes of the followers, which the leader cannot see.
const BYTES_PER_SECOND: u128 = 4 << 20;

/// The large replies that one worker has recently logged for shards with a full disk.
#[derive(Debug, Default)]
pub(super) struct ReplyPace {
    bytes: u64,
    ticked: Monotonic,
}

impl ReplyPace {
    /// No time passes for the pace while this node's full disk `is_flushing`. A flush that cannot begin stops nothing, because a consumer
    /// may have to read the data whose removal lets the flush fit.
    pub(super) fn handle_tick(&mut self, now: Monotonic, is_flushing: bool) {
        let elapsed = now.since(std::mem::replace(&mut self.ticked, now));
        if !is_flushing {
            let drained = elapsed.as_micros() * BYTES_PER_SECOND / 1_000_000;
            self.bytes = self.bytes.saturating_sub(drained.try_into().unwrap_or(u64::MAX));
        }
    }

    /// Whether the next large reply has to wait.
    pub(super) fn is_exceeded(&self) -> bool {
        self.bytes >= BURST_BYTES
    }

    pub(super) fn count(&mut self, bytes: u64) {
        self.bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_time_of_a_flush_does_not_count_as_a_pause() {
        let (mut pace, mut now) = (ReplyPace::default(), Monotonic::default());
        pace.count(10 << 20);
        for (seconds, is_flushing, is_exceeded) in
            [(9, true, true), (1, false, true), (1, false, false)]
        {
            now = now + Duration::from_secs(seconds);
            pace.handle_tick(now, is_flushing);
            assert_eq!(pace.is_exceeded(), is_exceeded);
        }
    }
}
