//! Decides whether a leader's writers wait for the paired mirror (`docs/rfd/0062-mirrors-that-fall-behind.md`).
//!
//! The leader knows only what the mirror's reads tell it. A mirror that is away, full or stuck sends no read that asks to be awaited, so
//! the backpressure ends by itself. Nothing here is a part of the replicated state.

use std::cell::Cell;
use std::time::Duration;

use ringfort_engine::StorageEngine;
use ringfort_request::{BackupPage, BackupRead};
use ringfort_types::{Monotonic, ShardTime};

use super::state::AppliedState;
use crate::machine::MachineError;
use crate::meta::Extent;
use crate::{history, layout};

/// Writers wait for at most this long after a read. A mirror that is busy reads each shard every second, and any other one every 2 s.
const PRESENCE: Duration = Duration::from_secs(3);
/// The unread changes that leave space for items in a page of a copy.
const COPY_WINDOW_BYTES: u64 = 128 << 10;

#[derive(Debug, Default)]
pub(super) struct Backpressure {
    mirror: Option<Awaited>,
    /// Whether a write has had to wait since the mirror's last read.
    has_delayed: Cell<bool>,
}

#[derive(Clone, Copy, Debug)]
struct Awaited {
    heard: Monotonic,
    progress: Progress,
    /// A limit on the unread bytes that applies however large the history may be.
    window_bytes: u64,
    /// Whether the mirror copies the shard, and has fallen behind meanwhile.
    is_starved: bool,
}

/// The values of [`Extent::total`] at the first record that the mirror has not staged, and at the first record that it has not been sent.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    staged_bytes: u64,
    sent_bytes: u64,
}

impl Backpressure {
    /// Whether writes should wait, if the history may reach `bytes_max`.
    #[inline]
    pub(super) fn delays(
        &self,
        now: Monotonic,
        extent: &Extent,
        bytes_max: impl FnOnce() -> u64,
    ) -> bool {
        let Some(mirror) = &self.mirror else { return false };
        let Progress { staged_bytes, sent_bytes } = mirror.progress;
        // Waiting does not bring back changes that are trimmed.
        if sent_bytes < extent.trimmed.bytes || now.since(mirror.heard) >= PRESENCE {
            return false;
        }
        // The last page may not arrive, so its changes have to stay too. A trim keeps seven eighths of the history.
        let (bytes_max, total) = (bytes_max(), extent.total);
        let is_behind = total.saturating_sub(sent_bytes) > mirror.window_bytes.min(bytes_max / 2)
            || total.saturating_sub(staged_bytes) > bytes_max / 4 * 3;
        self.has_delayed.update(|has| has || is_behind);
        is_behind
    }

    /// Takes note of a page for a mirror, and tells that mirror whether writes have waited. The history keeps records for `age_max`.
    pub(super) fn handle_page(
        &mut self,
        (engine, state): (&mut dyn StorageEngine, &AppliedState),
        now: Monotonic,
        age_max: Duration,
        read: &BackupRead,
        page: &mut BackupPage,
    ) -> Result<(), MachineError> {
        let is_awaited = read.mirror.is_some_and(|mirror| mirror.is_awaited);
        if !is_awaited || page.withheld_bytes.is_some() {
            return Ok(());
        }
        page.has_delayed_writes = self.has_delayed.take();
        if page.is_gone {
            self.mirror = None;
        } else if read.after.is_none() && read.cursor.is_none() {
            self.mirror = self.mirror.map(|mirror| Awaited { heard: now, ..mirror });
        } else {
            let (progress, age) = progress_of(engine, state, now, read, page)?;
            self.handle_position(now, progress, age > age_max / 2, page);
        }
        Ok(())
    }

    /// A page has items only after all changes. A copy that stayed half a history behind would therefore never end.
    fn handle_position(
        &mut self,
        now: Monotonic,
        progress: Progress,
        is_old: bool,
        page: &BackupPage,
    ) {
        let was_starved = self.mirror.is_some_and(|mirror| mirror.is_starved);
        let is_starved = page.cursor.is_some() && (was_starved || page.has_delayed_writes);
        let window_bytes = if is_old || is_starved && page.through < page.end {
            0
        } else if is_starved {
            COPY_WINDOW_BYTES
        } else {
            u64::MAX
        };
        self.mirror = Some(Awaited { heard: now, progress, window_bytes, is_starved });
    }
}

/// How far a mirror is before and after a page, and the age of the first record that it lacks afterwards.
fn progress_of(
    engine: &mut dyn StorageEngine,
    state: &AppliedState,
    now: Monotonic,
    read: &BackupRead,
    page: &BackupPage,
) -> Result<(Progress, Duration), MachineError> {
    // The mirror reads the changes beyond its cut again.
    let cut = read.mirror.and_then(|mirror| mirror.cut).map_or(u64::MAX, |cut| cut.position);
    let start = read.after.unwrap_or(page.through);
    let mut reached = page.through.min(cut).max(start);
    // The page has just read its first record, and a later record may be on the disk.
    if reached < page.end && !engine.fetch_head(state.group, &layout::history_key(reached + 1)) {
        reached = start;
    }
    let time = state.clock.now(now);
    let next = |position: u64| -> Result<(ShardTime, u64), MachineError> {
        if position >= page.end {
            return Ok((time, state.machine.history().total));
        }
        let head = engine.head(state.group, &layout::history_key(position + 1))?;
        let head = head.and_then(|head| history::decode_head(&mut head.bytes()));
        head.ok_or(MachineError::Malformed("history"))
    };
    let ((_, staged_bytes), (stamp, sent_bytes)) = (next(start)?, next(reached)?);
    let age_ms = time.millis_since(state.machine.outages.postponed(stamp));
    Ok((Progress { staged_bytes, sent_bytes }, Duration::from_millis(age_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY_BYTES: u64 = 8 << 20;

    fn at(second: u64) -> Monotonic {
        Monotonic(0) + Duration::from_secs(second)
    }

    fn after(page: &BackupPage, is_old: bool) -> Backpressure {
        let mut backpressure = Backpressure::default();
        backpressure.handle_position(at(0), Progress::default(), is_old, page);
        backpressure
    }

    fn delays(backpressure: &Backpressure, second: u64, total: u64) -> bool {
        backpressure.delays(at(second), &Extent { total, ..Extent::default() }, || HISTORY_BYTES)
    }

    #[test]
    fn writers_wait_once_half_of_the_history_is_unread_or_half_of_its_time_has_passed() {
        assert!(!delays(&Backpressure::default(), 0, HISTORY_BYTES));
        let following = after(&BackupPage::default(), false);
        assert!(!delays(&following, 0, HISTORY_BYTES / 2));
        assert!(delays(&following, 0, HISTORY_BYTES / 2 + 1));
        assert!(delays(&after(&BackupPage::default(), true), 0, 1));
    }

    #[test]
    fn the_history_keeps_a_page_that_may_not_have_arrived() {
        let mut backpressure = Backpressure::default();
        let progress = Progress { staged_bytes: 0, sent_bytes: HISTORY_BYTES / 2 };
        backpressure.handle_position(at(0), progress, false, &BackupPage::default());
        let delayed = [0, 1].map(|more| delays(&backpressure, 0, HISTORY_BYTES / 4 * 3 + more));
        assert_eq!(delayed, [false, true]);
    }

    #[test]
    fn writers_do_not_wait_for_a_mirror_that_is_silent_or_has_lost_its_changes() {
        let silent = after(&BackupPage::default(), false);
        assert_eq!([2, 3].map(|second| delays(&silent, second, HISTORY_BYTES)), [true, false]);
        let mut trimmed = Extent { total: HISTORY_BYTES, ..Extent::default() };
        trimmed.trimmed.bytes = 1;
        assert!(!after(&BackupPage::default(), false).delays(at(0), &trimmed, || HISTORY_BYTES));
    }

    #[test]
    fn a_copy_that_has_fallen_behind_gets_to_the_end_of_the_history() {
        let copying = BackupPage { cursor: Some("k".into()), end: 9, ..BackupPage::default() };
        assert!(!delays(&after(&copying, false), 0, HISTORY_BYTES / 2));
        let mut starved = after(&BackupPage { has_delayed_writes: true, ..copying.clone() }, false);
        assert!(delays(&starved, 0, 1));
        starved.handle_position(
            at(0),
            Progress::default(),
            false,
            &BackupPage { through: 9, ..copying },
        );
        assert_eq!([0, 1].map(|more| delays(&starved, 0, COPY_WINDOW_BYTES + more)), [false, true]);
        starved.handle_position(at(0), Progress::default(), false, &BackupPage::default());
        assert!(!delays(&starved, 0, HISTORY_BYTES / 2));
    }
}
