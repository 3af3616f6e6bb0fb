//! Limits how fast large replies enter the log of a full disk.
//!
//! The log stores the reply to each write, and a full disk still admits programs that remove or only read data. Their replies could outrun
//! the flushes that shorten the log. The log would then take the space that those flushes need, and finally refuse deletes too.

use ringfort_types::Monotonic;

/// The bytes that may be logged without a pause. The last reply may exceed this size.
const BURST_BYTES: u64 = 4 << 20;
/// The rate after a burst. It leaves time for the flushes of the followers, which the leader cannot see.
const BYTES_PER_SECOND: u128 = 4 << 20;

/// How the flushes of a worker keep up with its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Flushing {
    /// The log is short, or the disk has space for a longer one.
    #[default]
    KeepsUp,
    /// A flush is about to shorten the log.
    CatchesUp,
    /// The log cannot be shortened until something frees space.
    Stalled,
}

/// What becomes of a program with a large reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    Proceed,
    Wait,
    Refuse,
}

/// The large replies that one worker has recently logged for shards with a full disk.
#[derive(Debug, Default)]
pub(super) struct ReplyPace {
    bytes: u64,
    flushing: Flushing,
    ticked: Monotonic,
}

impl ReplyPace {
    pub(super) fn handle_tick(&mut self, now: Monotonic, flushing: Flushing) {
        if flushing == Flushing::KeepsUp {
            let drained = now.since(self.ticked).as_micros() * BYTES_PER_SECOND / 1_000_000;
            self.bytes = self.bytes.saturating_sub(drained.try_into().unwrap_or(u64::MAX));
        }
        (self.flushing, self.ticked) = (flushing, now);
    }

    /// A program that `frees` about as much as it returns is never refused, because only such programs end a stall.
    pub(super) fn decide(&self, frees: bool) -> Pace {
        match self.flushing {
            _ if self.bytes < BURST_BYTES => Pace::Proceed,
            Flushing::Stalled if frees => Pace::Proceed,
            Flushing::Stalled => Pace::Refuse,
            Flushing::KeepsUp | Flushing::CatchesUp => Pace::Wait,
        }
    }

    /// Counts an admitted reply. The replies that have ended a stall cause no further pause.
    pub(super) fn count(&mut self, bytes: u64) {
        if self.bytes < BURST_BYTES {
            self.bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn replies_wait_for_a_flush_and_only_removals_pass_a_stalled_one() {
        let (mut pace, mut now) = (ReplyPace::default(), Monotonic::default());
        pace.count(10 << 20);
        for (flushing, expected) in [
            (Flushing::CatchesUp, [Pace::Wait; 2]),
            (Flushing::Stalled, [Pace::Refuse, Pace::Proceed]),
            (Flushing::KeepsUp, [Pace::Wait; 2]),
            (Flushing::KeepsUp, [Pace::Proceed; 2]),
        ] {
            now = now + Duration::from_secs(1);
            pace.handle_tick(now, flushing);
            assert_eq!([false, true].map(|frees| pace.decide(frees)), expected, "{flushing:?}");
        }
    }
}
