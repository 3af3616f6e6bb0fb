//! What the echoes of one other node prove: that frames pass in both directions on the present path, and how long they take.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ringfort_proto::peer::Echo;
use ringfort_types::Monotonic;

/// A path without a new echo for this long is silent. Echoes that cross can leave a gap of 2 s.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(3);
/// A path is steady after this time without silence. By then, the other connections of a node that has just returned are up too.
const STEADY_AFTER: Duration = Duration::from_secs(4);
/// A thread that is this late is starved. An echo needs several turns of that thread, so its delay says nothing about the network.
const STARVED: Duration = Duration::from_millis(100);
/// The number of round trips that are kept.
const TRIPS_KEPT: usize = 5;
/// The echoes of every eighth second are longer than a packet, so that a link which loses large packets falls silent.
const PADDED_EVERY: u64 = 8;
static PADDING: [u8; 2_048] = [0; 2_048];

/// Durations that name a moment are in running time.
#[derive(Debug, Default)]
pub(super) struct Echoes {
    /// The latest echo, and when it arrived.
    pub(super) latest: Echo,
    arrived: Monotonic,
    /// Whether one of the two threads was starved when that echo arrived.
    is_starved: bool,
    /// Whether the connection has broken since the path was last proven.
    pub(super) is_disconnected: bool,
    /// When the path was last proven, or else when the path began.
    pub(super) proven: Duration,
    /// Since when the path has been proven without a gap.
    unbroken_since: Option<Duration>,
    /// When the path was last steady.
    steady: Duration,
    /// The latest round trips, each with the part that late threads cannot explain.
    trips: VecDeque<(Duration, Duration)>,
}

impl Echoes {
    /// Forgets the measurements, because the path is new.
    pub(super) fn restart(&mut self, time: Duration) {
        (self.proven, self.unbroken_since) = (time, None);
        self.trips.clear();
    }

    pub(super) fn handle_disconnected(&mut self) {
        (self.unbroken_since, self.is_disconnected) = (None, true);
    }

    /// An echo with the times filled in.
    pub(super) fn answer(&self, now: Monotonic, late: Duration) -> Echo {
        let is_padded = Duration::from_nanos(now.0).as_secs().is_multiple_of(PADDED_EVERY);
        Echo {
            padding: Bytes::from_static(if is_padded { &PADDING } else { &[] }),
            sent: now.0 / 1_000 + 1,
            echoed: self.latest.sent,
            held: micros(now.since(self.arrived)),
            late: micros(late),
            ..Echo::default()
        }
    }

    /// Handles an echo. `late` is the longest recent delay of this node's own thread.
    pub(super) fn handle(&mut self, now: Monotonic, time: Duration, echo: Echo, late: Duration) {
        self.is_starved = late.max(Duration::from_micros(echo.late)) >= STARVED;
        // If only the other node has found a relay, its first echo answers one from before the link broke.
        let is_recent = echo.held < micros(SILENT_AFTER);
        if echo.echoed != 0 && echo.echoed != self.latest.echoed && is_recent {
            if self.is_silent(time) {
                self.restart(time);
            }
            (self.proven, self.is_disconnected) = (time, false);
            self.steady = self.round_trip(time).map_or(self.steady, |_| time);
            // The first echo after a gap may answer an earlier process, or may have waited for a connection.
            if *self.unbroken_since.get_or_insert(time) < time {
                let trip = (now.0 / 1_000).saturating_sub(echo.echoed).saturating_sub(echo.held);
                let of_network = trip.saturating_sub(echo.late).saturating_sub(micros(late));
                let of_network = if self.is_starved { 0 } else { of_network };
                self.trips.truncate(TRIPS_KEPT - 1);
                self.trips
                    .push_front((Duration::from_micros(trip), Duration::from_micros(of_network)));
            }
        }
        (self.latest, self.arrived) = (Echo { padding: Bytes::new(), ..echo }, now);
    }

    /// Whether no echo has proven the path since its connection broke.
    pub(super) fn is_broken(&self) -> bool {
        self.unbroken_since.is_none()
    }

    /// Whether a starved thread may explain that echoes are missing. Starvation does not explain a broken connection.
    pub(super) fn is_excused(&self, time: Duration) -> bool {
        self.is_starved && !self.is_disconnected && time < self.proven + 2 * STEADY_AFTER
    }

    /// Whether the path has not been steady for a while, although single echoes may pass.
    pub(super) fn is_unsteady(&self, time: Duration) -> bool {
        time >= self.steady + 2 * STEADY_AFTER
    }

    pub(super) fn is_silent(&self, time: Duration) -> bool {
        time >= self.proven + SILENT_AFTER
    }

    /// A cautious estimate of the round trip, which rises at once when the path becomes slow. `None`: the path is not steady.
    pub(super) fn round_trip(&self, time: Duration) -> Option<Duration> {
        self.unbroken_since
            .filter(|since| time >= *since + STEADY_AFTER && !self.is_silent(time))?;
        Some(self.trips.front()?.0.max(self.usual_round_trip()))
    }

    /// The median of the recent round trips, or `Duration::MAX` if none is known.
    pub(super) fn usual_round_trip(&self) -> Duration {
        self.median(|(trip, _)| trip)
    }

    /// The time that the network has certainly added to each recent round trip.
    pub(super) fn lasting_delay(&self) -> Duration {
        let least = self
            .trips
            .iter()
            .map(|(trip, _)| *trip)
            .min()
            .filter(|_| self.trips.len() == TRIPS_KEPT);
        least.map_or(Duration::ZERO, |least| least.min(self.median(|(_, of_network)| of_network)))
    }

    fn median(&self, part: fn((Duration, Duration)) -> Duration) -> Duration {
        let mut times = [Duration::MAX; TRIPS_KEPT];
        times.iter_mut().zip(&self.trips).for_each(|(time, trip)| *time = part(*trip));
        times.sort_unstable();
        times[self.trips.len() / 2]
    }
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_echo_that_the_other_node_has_held_for_long_proves_nothing() {
        let (mut echoes, time) = (Echoes::default(), Duration::from_secs(5));
        for (echoed, held, is_silent) in [(1, 4_000_000, true), (2, 900_000, false)] {
            echoes.handle(
                Monotonic(0) + time,
                time,
                Echo { echoed, held, ..Echo::default() },
                Duration::ZERO,
            );
            assert_eq!(echoes.is_silent(time), is_silent);
        }
    }

    #[test]
    fn a_starved_thread_is_neither_a_slow_link_nor_at_once_a_broken_one() {
        for (late_ms, delay_ms, is_excused) in [(10, 590, false), (200, 0, true)] {
            let mut echoes = Echoes::default();
            for time in (1..=6).map(Duration::from_secs) {
                let echo = Echo {
                    echoed: micros(time) - 600_000,
                    late: late_ms * 1_000,
                    ..Echo::default()
                };
                echoes.handle(Monotonic(0) + time, time, echo, Duration::ZERO);
            }
            assert_eq!(echoes.lasting_delay(), Duration::from_millis(delay_ms));
            assert_eq!(
                [10, 14].map(|at| echoes.is_excused(Duration::from_secs(at))),
                [is_excused, false]
            );
            echoes.handle_disconnected();
            assert!(!echoes.is_excused(Duration::from_secs(10)));
        }
    }
}
