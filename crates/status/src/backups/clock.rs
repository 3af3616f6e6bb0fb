//! Keeps steps of the wall clock, and clocks that differ, from falsifying the ages in the record of the backups.
//!
//! The record stores wall-clock times of any node. A node notes when it first sees each of these times, and later takes the larger of the
//! two ages: that by the wall clock, and that by its monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_request::{CLOCK_STEP_MS, ClockReadings};
use ringfort_types::Monotonic;

use super::record::{DAY, HOUR, MINUTE};
use super::{BackupsView, WantedBackup};

/// For this long, the clock from before a step may be the right one.
const STEP_KEPT: Duration = Duration::from_secs(24 * 3600);
/// A step is forgotten if the clock returns within this time.
const LEAP_MAX: Duration = Duration::from_secs(600);
const STEPS_MAX: usize = 16;
/// Within this time after a step, the other nodes have shown whether this node's clock is wrong.
pub const SETTLING_TIME: Duration = Duration::from_secs(15);
/// A time that a process sees this soon may be from before its start.
const START_TIME: Duration = Duration::from_secs(30);

/// A node's knowledge about the clocks. An *offset* is the reading of a wall clock less that of the monotonic clock, in milliseconds.
#[derive(Clone, Debug, Default)]
pub struct BackupClock {
    started: Option<Monotonic>,
    offset: i64,
    /// The offset before each recent step, and the time of that step.
    steps: Vec<(i64, Monotonic)>,
    /// How far the wall clock is ahead of most other nodes.
    ahead_ms: i64,
    /// For each time in the record: when this node first saw it, and the agreed time then.
    seen: BTreeMap<u64, (Monotonic, u64)>,
}

impl BackupClock {
    /// Takes a reading of the wall clock, which is `ahead_ms` ahead of most other nodes.
    pub fn handle_reading(&mut self, now: Monotonic, wall_ms: u64, ahead_ms: i64) {
        let offset = offset(now, wall_ms);
        if self.started.is_some() && offset.abs_diff(self.offset) > CLOCK_STEP_MS {
            let is_undone = |(before, at): &(i64, Monotonic)| {
                offset.abs_diff(*before) <= CLOCK_STEP_MS && now.since(*at) < LEAP_MAX
            };
            match self.steps.iter().position(is_undone) {
                Some(first) => self.steps.truncate(first),
                // Even a step towards the other nodes counts, because they may all have had this clock a moment ago.
                None => self.remember(now, self.offset),
            }
        }
        self.steps.retain(|(_, at)| now.since(*at) < STEP_KEPT);
        (self.started, self.offset, self.ahead_ms) = (self.started.or(Some(now)), offset, ahead_ms);
    }

    /// Takes a new version of the stored record, after a reading at the same time.
    pub fn handle_record(&mut self, now: Monotonic, mut record: BackupsView) {
        let now_ms = self.agreed_ms(millis(now).saturating_add_signed(self.offset));
        // A clock that was set back while the process did not run has left no other trace.
        let latest = record.run.as_ref().and_then(|run| run.ended_unix_ms.or(run.seen_unix_ms));
        if let Some(latest) = latest.filter(|latest| {
            self.is_starting(now)
                && *latest > now_ms + CLOCK_STEP_MS
                && !self.seen.contains_key(latest)
        }) {
            self.remember(now, offset(now, latest));
        }
        let seen = |time: &mut u64| (*time, self.seen.get(time).copied().unwrap_or((now, now_ms)));
        self.seen = times(&mut record).map(seen).collect();
    }

    /// The present time by the clocks of most nodes. Nodes store this time in the record.
    #[must_use]
    pub fn agreed_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add_signed(self.ahead_ms.saturating_neg())
    }

    /// Whether the wall clock has just stepped, or is far from the clocks of the other nodes.
    #[must_use]
    pub fn is_doubtful(&self, now: Monotonic, wall_ms: u64) -> bool {
        self.ahead_ms.unsigned_abs() > MINUTE
            || offset(now, wall_ms).abs_diff(self.offset) > CLOCK_STEP_MS
            || self.steps.last().is_some_and(|(_, at)| now.since(*at) < SETTLING_TIME)
    }

    /// The present time by all clocks that may be right.
    #[must_use]
    pub fn readings(&self, now: Monotonic, wall_ms: u64) -> ClockReadings {
        let agreed_ms = self.agreed_ms(wall_ms);
        let offsets =
            self.steps.iter().map(|(before, _)| *before).chain(self.started.map(|_| self.offset));
        let all = offsets.map(|offset| millis(now).saturating_add_signed(offset)).chain([wall_ms]);
        let (earliest_ms, latest_ms) =
            (all.clone().fold(agreed_ms, u64::min), all.fold(agreed_ms, u64::max));
        ClockReadings { agreed_ms, earliest_ms, latest_ms, is_mirror: false }
    }

    /// The stored record as this node shows and judges it.
    #[must_use]
    pub fn view(&self, now: Monotonic, wall_ms: u64, mut record: BackupsView) -> BackupsView {
        let now_ms = self.agreed_ms(wall_ms);
        // The next backup has labels by the present clock, and tells restores about the step.
        let ended = record.run.as_ref().filter(|run| run.ended_unix_ms.is_some());
        let began = ended.and_then(|run| self.seen.get(&run.began_unix_ms));
        if began.is_some_and(|(at, then_ms)| {
            offset(*at, *then_ms).abs_diff(offset(now, now_ms)) > MINUTE
        }) {
            let reason = "the clock has stepped since the last backup".into();
            record.losses.take_if(|_| record.wanted.is_none());
            record.wanted.get_or_insert(WantedBackup {
                since_unix_ms: now_ms.saturating_sub(MINUTE / 2),
                reason,
                ..WantedBackup::default()
            });
        }
        for time in times(&mut record) {
            let (at, then_ms) = self.seen.get(time).copied().unwrap_or((now, now_ms));
            let age_ms = then_ms.saturating_sub(*time) + millis(now).saturating_sub(millis(at));
            if *time > then_ms + MINUTE && self.is_starting(at) {
                *time = 0;
            } else if *time > now_ms.saturating_sub(age_ms) + CLOCK_STEP_MS {
                *time = now_ms.saturating_sub(age_ms);
            }
        }
        let unproven = record.unproven(now_ms).map(|last| last.backup.name.clone());
        record.last_good.take_if(|good| Some(&good.name) == unproven.as_ref());
        record.manual.retain(|it| {
            now_ms.saturating_sub(it.seen_unix_ms) < if it.is_continuous { 7 * DAY } else { HOUR }
        });
        BackupsView { now_unix_ms: Some(now_ms), ..record }
    }

    fn is_starting(&self, at: Monotonic) -> bool {
        self.started.is_none_or(|started| at.since(started) < START_TIME)
    }

    fn remember(&mut self, now: Monotonic, offset: i64) {
        // The first step stays, because the clock before it has run longest.
        if self.steps.len() == STEPS_MAX {
            self.steps.remove(1);
        }
        self.steps.push((offset, now));
    }
}

fn millis(time: Monotonic) -> u64 {
    time.0 / 1_000_000
}

fn offset(now: Monotonic, unix_ms: u64) -> i64 {
    unix_ms.wrapping_sub(millis(now)).cast_signed()
}

/// All times of a record.
fn times(record: &mut BackupsView) -> impl Iterator<Item = &mut u64> {
    let of_run = record.run.iter_mut().flat_map(|run| {
        [
            Some(&mut run.began_unix_ms),
            run.ended_unix_ms.as_mut(),
            run.seen_unix_ms.as_mut(),
            run.progress_unix_ms.as_mut(),
        ]
    });
    let of_last = record
        .last_scheduled
        .iter_mut()
        .chain(record.lost.iter_mut().filter_map(|lost| lost.remaining.as_mut()))
        .flat_map(|last| [Some(&mut last.backup.unix_ms), last.proven_unix_ms.as_mut()]);
    let others = [
        Some(&mut record.scheduled_unix_ms),
        record.gap_unix_ms.as_mut(),
        record.last_good.as_mut().map(|good| &mut good.unix_ms),
        record.wanted.as_mut().map(|wanted| &mut wanted.since_unix_ms),
    ];
    of_run
        .chain(of_last)
        .chain(others)
        .flatten()
        .chain(record.manual.iter_mut().map(|it| &mut it.seen_unix_ms))
}
