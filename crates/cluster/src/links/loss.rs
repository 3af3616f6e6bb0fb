//! Finds packet loss in the kernel's counters of the connection for consensus.
//!
//! Delays cannot tell loss from a busy machine or from distance. Retransmissions can, because the other kernel acknowledges a packet even
//! while its process is starved or stopped.

use std::collections::VecDeque;
use std::time::Duration;

/// The loss is calculated over this time.
const WINDOW: Duration = Duration::from_secs(30);
/// A link becomes lossy at this limit. A single burst, or the end of an outage, affects fewer readings.
const BEGINS: Limit = Limit { percent: 3, readings: 5 };
/// A link stays lossy down to this limit, so that the few packets of an idle link do not make the status flap.
const LASTS: Limit = Limit { percent: 1, readings: 2 };

/// The kernel's counters of one TCP connection. The counters of segments wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TcpCounters {
    /// The local port, which tells the connection from its predecessor.
    pub port: u16,
    /// The segments with data that were sent, including retransmissions.
    pub sent: u32,
    pub retransmitted: u32,
    /// The segments that the receiver has reported as duplicates (RFC 2883). Their retransmission was needless.
    pub duplicates: u32,
    pub acknowledged_bytes: u64,
}

struct Limit {
    /// The share of the segments that were lost.
    percent: u8,
    /// The number of readings that found a loss.
    readings: usize,
}

/// What has happened between two readings.
#[derive(Debug)]
struct Interval {
    /// In running time.
    ended: Duration,
    sent: i64,
    /// Negative if the report of a duplicate arrives one reading after the retransmission.
    lost: i64,
}

/// The recent loss on the way to one other node.
#[derive(Debug, Default)]
pub(super) struct Loss {
    latest: Option<TcpCounters>,
    intervals: VecDeque<Interval>,
    is_lossy: bool,
}

impl Loss {
    /// Handles a reading. The host takes one each second.
    pub(super) fn handle_counters(&mut self, time: Duration, counters: TcpCounters) {
        // Retransmissions without any progress mean a broken link or a stopped machine, which other rules report.
        let has_advanced = |before: &TcpCounters| {
            before.port == counters.port && before.acknowledged_bytes < counters.acknowledged_bytes
        };
        if let Some(before) = self.latest.replace(counters).filter(has_advanced) {
            let growth = |now: u32, before: u32| i64::from(now.wrapping_sub(before));
            self.intervals.push_back(Interval {
                ended: time,
                sent: growth(counters.sent, before.sent),
                lost: growth(counters.retransmitted, before.retransmitted)
                    - growth(counters.duplicates, before.duplicates),
            });
        }
        self.review(time);
    }

    /// Forgets old readings, and judges the others.
    pub(super) fn review(&mut self, time: Duration) {
        self.intervals.retain(|interval| time < interval.ended + WINDOW);
        let limit = if self.is_lossy { LASTS } else { BEGINS };
        let readings = self.intervals.iter().filter(|interval| interval.lost > 0).count();
        self.is_lossy = readings >= limit.readings && self.percent() >= Some(limit.percent);
    }

    /// The share of the segments that were lost. `None`: nothing was measured.
    pub(super) fn percent(&self) -> Option<u8> {
        let sum = |part: fn(&Interval) -> i64| self.intervals.iter().map(part).sum::<i64>();
        let percent = (100 * sum(|it| it.lost)).checked_div(sum(|it| it.sent))?;
        percent.clamp(0, 100).try_into().ok()
    }

    pub(super) fn is_lossy(&self) -> bool {
        self.is_lossy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which the verdict changes. `second` returns the sent, retransmitted, duplicate and acknowledged segments of a second.
    fn changes(second: impl Fn(u64) -> [u32; 4]) -> Vec<u64> {
        let mut loss = Loss::default();
        let mut counters = TcpCounters { sent: u32::MAX - 20, ..TcpCounters::default() };
        let changes = |at: &u64| {
            let [sent, retransmitted, duplicates, acknowledged] = second(*at);
            counters.sent = counters.sent.wrapping_add(sent);
            counters.retransmitted += retransmitted;
            counters.duplicates += duplicates;
            counters.acknowledged_bytes += u64::from(acknowledged);
            let before = loss.is_lossy();
            loss.handle_counters(Duration::from_secs(*at), counters);
            loss.is_lossy() != before
        };
        (0..200).filter(changes).collect()
    }

    #[test]
    fn lasting_loss_is_reported_once_on_a_busy_link_and_on_an_idle_one() {
        assert_eq!(changes(|at| [1_000, if at < 100 { 120 } else { 0 }, 0, 880]), [5, 127]);
        assert_eq!(changes(|at| [3, (at < 100 && at % 3 == 0).into(), 0, 2]), [15, 126]);
    }

    #[test]
    fn a_loss_near_the_limit_does_not_flap() {
        assert_eq!(changes(|at| [100, if at / 40 % 2 == 0 { 4 } else { 2 }, 0, 96]), [5]);
    }

    #[test]
    fn a_small_loss_and_single_bursts_are_not_reported() {
        assert_eq!(changes(|_| [1_000, 20, 0, 980]), [0; 0]);
        assert_eq!(changes(|at| [100, if at % 10 == 0 { 90 } else { 0 }, 0, 10]), [0; 0]);
    }

    #[test]
    fn retransmissions_after_late_acknowledgements_are_no_loss() {
        assert_eq!(changes(|_| [10, 2, 2, 8]), [0; 0]);
        let reported_a_second_later = |at| if at % 2 == 1 { [10, 1, 0, 9] } else { [30, 0, 1, 30] };
        assert_eq!(changes(reported_a_second_later), [0; 0]);
    }

    #[test]
    fn retransmissions_to_a_stopped_machine_are_no_loss() {
        assert_eq!(changes(|at| if at % 20 < 12 { [1, 1, 0, 0] } else { [3, 0, 0, 3] }), [0; 0]);
    }

    #[test]
    fn the_counters_of_two_connections_are_not_compared() {
        let mut loss = Loss::default();
        for (port, retransmitted, acknowledged_bytes) in [(1, 9, 1), (2, 0, 2)] {
            let counters = TcpCounters {
                port,
                sent: port.into(),
                retransmitted,
                duplicates: 0,
                acknowledged_bytes,
            };
            loss.handle_counters(Duration::ZERO, counters);
        }
        assert_eq!(loss.percent(), None);
    }
}
