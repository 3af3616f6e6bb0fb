//! What a replica can testify about the shard's time when a new leader asks: the time that a leader last showed it, plus the time since.
//!
//! The shard's clock follows every time stamp that arrives. A replica that catches up after an outage gets old ones, and would forget how
//! long it was down. A witness therefore follows only times that are current: the time stamp of an entry that the present leader is still
//! committing, or that leader's answer to a question. The host saves the witness's [`ClockReading`], and gives it to the next process.

use std::time::Duration;

use ringfort_types::{Monotonic, ShardTime, Term};

/// The host saves a reading again when the clock has moved against it by more than this.
pub const CLOCK_TOLERANCE: Duration = Duration::from_millis(200);

/// A replica's lower bound of the shard's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// The term of the leader whose clock the replica has last followed.
    pub term: Term,
    /// The shard's time at the moment of the reading.
    pub time: ShardTime,
    /// The shard is known to have had a leader until this time.
    pub led_until: ShardTime,
}

impl ClockReading {
    /// The same reading after some time has passed.
    #[must_use]
    pub fn advanced_by(self, passed: Duration) -> Self {
        Self { time: self.time.advanced_by(passed), ..self }
    }
}

/// Why the host has to save the readings again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClockChange {
    /// The leader's clock has moved against this machine's.
    Moved,
    /// The replica follows the clock of another term, or its first clock in this process.
    NewTerm,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Source {
    /// No earlier process has saved a reading, and no leader has shown its clock yet.
    #[default]
    Nothing,
    /// An earlier process has saved a reading, which the host has not passed in yet.
    Awaited,
    /// The reading rests on the machine's clocks across a restart.
    Saved,
    /// A leader has shown its clock to this process, but the log has later time stamps.
    Outdated,
    /// A leader has shown its clock to this process since the last time stamp of the log.
    Current,
}

#[derive(Debug, Default)]
pub(super) struct Witness {
    source: Source,
    /// The last reading, and when it was taken.
    last: Option<(ClockReading, Monotonic)>,
    /// The reading of the last change that the host was told about.
    reported: Option<(ClockReading, Monotonic)>,
    change: Option<ClockChange>,
    /// Whether the shard has a leader, so that `led_until` is the present.
    is_led: bool,
}

impl Witness {
    pub(super) fn new(has_saved: bool) -> Self {
        Self {
            source: if has_saved { Source::Awaited } else { Source::Nothing },
            ..Self::default()
        }
    }

    pub(super) fn reading(&self, now: Monotonic) -> Option<ClockReading> {
        let (last, since) = self.last?;
        let reading = last.advanced_by(now.since(since));
        Some(if self.is_led {
            ClockReading { led_until: reading.time, ..reading }
        } else {
            reading
        })
    }

    /// Whether the witness cannot testify yet, because it waits for its saved reading.
    pub(super) fn awaits_saved(&self) -> bool {
        self.source == Source::Awaited
    }

    /// Whether a leader has shown its clock to this process.
    pub(super) fn has_heard(&self) -> bool {
        matches!(self.source, Source::Outdated | Source::Current)
    }

    /// Whether the reading needs no confirmation: it rests only on the monotonic clock, and covers the whole log.
    pub(super) fn is_current(&self) -> bool {
        self.source == Source::Current
    }

    /// Whether the reading is current, and from the leader of this term.
    pub(super) fn follows(&self, term: Term) -> bool {
        self.is_current() && self.last.is_some_and(|(last, _)| last.term == term)
    }

    pub(super) fn handle_saved(&mut self, now: Monotonic, reading: ClockReading) {
        if !self.has_heard() {
            (self.source, self.last) = (Source::Saved, Some((reading, now)));
        }
    }

    /// The clock of the leader of `term` shows at least `time`.
    pub(super) fn handle_current(&mut self, now: Monotonic, term: Term, time: ShardTime) {
        let led_until = self.reading(now).map_or(time, |before| before.led_until.min(time));
        self.last = Some((ClockReading { term, time, led_until }, now));
        self.source = Source::Current;
        let change = match self.reported {
            Some((reported, since)) if reported.term == term => {
                let moved_ms = reported.advanced_by(now.since(since)).time.0.abs_diff(time.0);
                (Duration::from_millis(moved_ms) > CLOCK_TOLERANCE).then_some(ClockChange::Moved)
            }
            _ => Some(ClockChange::NewTerm),
        };
        if change.is_some() {
            (self.reported, self.change) = (self.last, self.change.max(change));
        }
    }

    /// The log has got a time stamp of unknown age.
    pub(super) fn handle_old(&mut self, term: Term, stamp: ShardTime) {
        if self.is_current() && self.last.is_some_and(|(it, _)| (it.term, it.time) < (term, stamp))
        {
            self.source = Source::Outdated;
        }
    }

    pub(super) fn set_led(&mut self, now: Monotonic, is_led: bool) {
        if self.is_led && !is_led {
            self.last = self.last.zip(self.reading(now)).map(|((last, since), present)| {
                (ClockReading { led_until: present.time, ..last }, since)
            });
        }
        self.is_led = is_led;
    }

    pub(super) fn take_change(&mut self) -> Option<ClockChange> {
        self.change.take()
    }
}
