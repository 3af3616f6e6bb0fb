//! The clock of a consumer group, by which its pending entries and its consumers become idle.
//!
//! The clock begins at the Unix time, and then advances with the shard's time, so no step of a wall clock changes an idle time. Each write
//! of a consumer stores a *reading*: the group's time, together with the shard's time and the wall time.
//!
//! | the last reading | the group's time |
//! | --- | --- |
//! | is of this cluster | advances by the shard's time since the reading |
//! | came with a restore or through a mirror | advances by the wall time since the reading, because the shard's time is unrelated |
//! | is missing | is the wall time, by which version 0.4.0 has stored its times |

use crate::db::Db;

/// A smaller difference between the clock and the wall clock counts as none, so that rounding does not change the times in replies.
const ROUNDING_MS: u64 = 100;

/// The group's first time, the id of the shard's clock, and the group's time with the shard's time and the wall time.
pub(super) type Reading = [u64; 5];

/// The clock during one command. Times are in milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub(super) now: u64,
    /// The time of the first reading. `None`: the group has no reading.
    began: Option<u64>,
    unix_ms: u64,
}

impl Clock {
    pub(super) fn new(db: &Db<'_>, reading: Option<Reading>) -> Self {
        let unix_ms = db.unix_ms();
        let Some([began, id, time, shard_ms, wall_ms]) = reading else {
            return Self { now: unix_ms, began: None, unix_ms };
        };
        // A recovery from a lost majority can take the shard's time back.
        let own = db.time().0.checked_sub(shard_ms).filter(|_| db.leader.clock_id == Some(id));
        let passed = own.unwrap_or(unix_ms.saturating_sub(wall_ms));
        Self { now: time.saturating_add(passed), began: Some(began), unix_ms }
    }

    /// The reading to store. `None`: the cluster's feature level does not allow one.
    pub(super) fn reading(self, db: &Db<'_>) -> Option<Reading> {
        Some([
            self.began.unwrap_or(self.now),
            db.leader.clock_id?,
            self.now,
            db.time().0,
            self.unix_ms,
        ])
    }

    pub(super) fn has_begun(self) -> bool {
        self.began.is_some()
    }

    /// Corrects a time from before the first reading, which a wall clock that was ahead may have given.
    pub(super) fn of_earlier(self, time: u64) -> u64 {
        time.min(self.began.unwrap_or(self.now))
    }

    pub(super) fn since(self, time: u64) -> u64 {
        self.now.saturating_sub(time)
    }

    /// The group's time for a Unix time that a client names. A time in the future becomes the present.
    pub(super) fn of_unix(self, unix_ms: u64) -> u64 {
        self.now.saturating_sub(self.wall().saturating_sub(unix_ms))
    }

    /// The Unix time to show for a time of the group.
    pub(super) fn to_unix(self, time: u64) -> u64 {
        self.wall().saturating_sub(self.since(time))
    }

    fn wall(self) -> u64 {
        if self.now.abs_diff(self.unix_ms) <= ROUNDING_MS { self.now } else { self.unix_ms }
    }
}
