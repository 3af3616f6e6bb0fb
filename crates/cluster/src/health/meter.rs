//! Measures how long one worker waits for the log, for the flushes of its engine and for the processor.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_log::SubmissionId;
use ringfort_types::Monotonic;

/// A write that takes this long is slow, and a tick that follows the last one after this time is late.
pub(super) const SLOW: Duration = Duration::from_millis(100);
/// The usual time between two ticks.
const TICK: Duration = Duration::from_millis(20);
/// The disk is slow when the worker has waited this long for slow writes, without a fast one between them.
const WAITED_MAX: Duration = Duration::from_millis(500);
/// Slow writes are forgotten after this time without a write.
const IDLE: Duration = Duration::from_secs(10);
/// The disk is slow when the engine has taken no changes for this long, because its buffers await their flushes.
pub(super) const WRITE_STALL_MAX: Duration = Duration::from_secs(2);
/// A late tick counts with at most this time: a single pause that is over says nothing about the future.
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// The processor is slow when late ticks have taken this much more time than the others.
const LATE_MAX: Duration = Duration::from_millis(1_000);

/// What a worker has measured since its last vitals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The longest wait for the log or the processor.
    pub(crate) delay: Duration,
    /// The longest write stall of the engine. Short stalls are the usual answer to a heavy load, and are left out.
    pub(crate) write_stall: Option<Duration>,
    /// The longest time by which a tick was late.
    pub late: Duration,
    pub(crate) has_slow_disk: bool,
    pub(crate) has_slow_processor: bool,
    pub(crate) has_full_disk: bool,
    pub(crate) requests: u64,
}

/// The measurements of one worker. Large writes are left out: they take long on any disk.
#[derive(Debug, Default)]
pub struct Meter {
    /// How long the worker has run. A pause of the process counts little, so that it is not blamed on the disk.
    time: Duration,
    seen: Option<Monotonic>,
    ticked: Option<Monotonic>,
    /// Submissions that are not durable, and when they were made.
    under_way: VecDeque<(SubmissionId, Duration)>,
    /// When the latest submission became durable.
    written: Duration,
    waited: Duration,
    late: Duration,
    /// The present write stall of the engine, and when it began.
    write_stall: Option<(u64, Duration)>,
    vitals: Vitals,
}

impl Meter {
    /// Counts a request.
    pub fn handle_request(&mut self) {
        self.vitals.requests += 1;
    }

    /// Notes that a submission goes to the log.
    pub fn handle_submitted(&mut self, now: Monotonic, id: SubmissionId) {
        self.advance(now);
        if self.under_way.is_empty() && self.time - self.written >= IDLE {
            self.waited = Duration::ZERO;
        }
        self.under_way.push_back((id, self.time));
    }

    /// This submission and all earlier ones are durable.
    pub fn handle_durable(&mut self, now: Monotonic, id: SubmissionId) {
        self.advance(now);
        if self.under_way.front().is_some_and(|(oldest, _)| *oldest <= id) {
            self.waited = self.note_oldest();
            self.written = self.time;
        }
        while self.under_way.pop_front_if(|(oldest, _)| *oldest <= id).is_some() {}
    }

    /// Lets the next tick be this late, because of work that would delay any other leader just as much.
    pub fn excuse(&mut self, pause: Duration) {
        self.vitals.late = self.vitals.late.max(pause);
        self.ticked = self.ticked.map(|ticked| ticked + pause);
    }

    /// Handles a tick of the worker.
    pub fn handle_tick(&mut self, now: Monotonic) {
        self.advance(now);
        self.note_oldest();
        let gap = self.ticked.replace(now).map_or(Duration::ZERO, |ticked| now.since(ticked));
        self.vitals.late = self.vitals.late.max(gap.saturating_sub(TICK));
        if gap >= SLOW {
            self.late = (self.late + gap.min(PAUSE_MAX)).min(LATE_MAX);
            self.vitals.delay = self.vitals.delay.max(gap);
            self.vitals.has_slow_processor |= self.late >= LATE_MAX;
        } else {
            self.late = self.late.saturating_sub(gap);
        }
    }

    /// Handles the number of the engine's present write stall, after each tick.
    pub fn handle_write_stall(&mut self, stall: Option<u64>) {
        let known = self.write_stall.filter(|(known, _)| Some(*known) == stall);
        self.write_stall = known.or(stall.map(|stall| (stall, self.time)));
        let age = known.map_or(Duration::ZERO, |(_, began)| self.time - began);
        if age >= WRITE_STALL_MAX {
            self.vitals.write_stall = self.vitals.write_stall.max(Some(age));
            self.vitals.has_slow_disk = true;
        }
    }

    /// The log takes no entries for lack of space. The time that writes have waited so far says nothing about the speed of the disk.
    pub fn handle_full_log(&mut self) {
        self.under_way.iter_mut().for_each(|(_, submitted)| *submitted = self.time);
    }

    /// Takes what was measured since the last call.
    pub fn take(&mut self, has_full_disk: bool) -> Vitals {
        Vitals { has_full_disk, ..std::mem::take(&mut self.vitals) }
    }

    fn advance(&mut self, now: Monotonic) {
        let step = self.seen.replace(now).map_or(Duration::ZERO, |seen| now.since(seen));
        self.time += step.min(SLOW / 2);
    }

    /// Notes the age of the oldest write under way. Returns how long the worker has waited for slow writes if it is slow, or else zero.
    fn note_oldest(&mut self) -> Duration {
        let Some((_, submitted)) = self.under_way.front() else { return Duration::ZERO };
        let age = self.time - *submitted;
        self.vitals.delay = self.vitals.delay.max(age);
        if age < SLOW {
            return Duration::ZERO;
        }
        let waited = self.waited + (self.time - self.written.max(*submitted));
        self.vitals.has_slow_disk |= waited >= WAITED_MAX;
        waited
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A worker that ticks every 20 ms unless it is paused.
    #[derive(Default)]
    struct Bench {
        meter: Meter,
        now: Monotonic,
        id: u64,
    }

    impl Bench {
        fn pause(&mut self, millis: u64) {
            self.now = self.now + Duration::from_millis(millis);
            self.meter.handle_tick(self.now);
        }

        fn run(&mut self, millis: u64) {
            (0..millis / 20).for_each(|_| self.pause(20));
        }

        fn write(&mut self, wait: impl FnOnce(&mut Self)) {
            self.id += 1;
            self.meter.handle_submitted(self.now, SubmissionId(self.id));
            wait(self);
            self.meter.handle_durable(self.now, SubmissionId(self.id));
        }

        fn found(&mut self) -> (bool, bool) {
            let vitals = self.meter.take(false);
            (vitals.has_slow_disk, vitals.has_slow_processor)
        }
    }

    #[test]
    fn a_disk_is_slow_after_a_stall_or_a_series_of_slow_writes() {
        let mut bench = Bench::default();
        for millis in [20, 400, 20, 400, 80, 400, 20] {
            bench.write(|bench| bench.run(millis));
        }
        assert_eq!(bench.found(), (false, false), "single slow writes");
        for _ in 0..3 {
            bench.write(|bench| bench.run(200));
            bench.run(1_000);
        }
        assert_eq!(bench.found(), (true, false));
        bench.run(10_000);
        bench.write(|bench| {
            bench.run(480);
            assert_eq!(bench.found(), (false, false));
            bench.run(20);
            assert_eq!(bench.found(), (true, false), "before the write has ended");
        });
    }

    #[test]
    fn a_disk_is_slow_during_a_long_write_stall_but_not_during_many_short_ones() {
        let mut bench = Bench::default();
        let mut stall = |number, millis| {
            for _ in 0..millis / 20 {
                bench.run(20);
                bench.meter.handle_write_stall(number);
            }
            bench.found().0
        };
        assert_eq!([1, 2, 3].map(|number| stall(Some(number), 1_900)), [false; 3]);
        assert!(stall(Some(3), 200));
        assert!(!stall(None, 3_000));
    }

    #[test]
    fn a_full_disk_is_not_slow() {
        let mut bench = Bench::default();
        bench.write(|bench| {
            for _ in 0..100 {
                bench.meter.handle_full_log();
                bench.run(20);
            }
        });
        assert_eq!(bench.found(), (false, false));
    }

    #[test]
    fn only_repeated_pauses_count_and_not_against_the_disk() {
        let mut bench = Bench::default();
        for _ in 0..5 {
            bench.run(1_000);
            bench.write(|bench| bench.pause(5_000));
        }
        assert_eq!(bench.found(), (false, false));
        for _ in 0..4 {
            bench.write(|bench| bench.pause(300));
            bench.run(40);
        }
        assert_eq!(bench.found(), (false, true));
    }
}
