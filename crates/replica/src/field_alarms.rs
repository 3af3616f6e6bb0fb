//! Notes which Redis databases may have hashes with expiring fields, so that the reaper looks only at those, and only when needed.
//!
//! The notes are hints, and no part of the state. Every replica keeps them, so they survive an election.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_request::redis::AlarmHints;
use ringfort_request::redis::keys::{DATABASES, FIELD_ALARMS};
use ringfort_types::ShardTime;

/// New alarms make the reaper list the alarms of a database at most once in this many milliseconds.
const REST_MS: u64 = 50;
/// The most memory for the names of removed keys. If more keys are removed, the reaper checks all alarms of their database instead.
const REMOVED_BYTES_MAX: usize = 512 << 10;

/// The databases of a shard that may have alarms.
#[derive(Debug, Default)]
pub struct FieldAlarms {
    databases: BTreeMap<u32, Lookout>,
    /// Whether any other database may have alarms too, as after a start.
    is_unknown: bool,
    removed_bytes: usize,
}

/// What is known about the alarms of one database.
#[derive(Debug, Default)]
struct Lookout {
    /// When the reaper has to look again, and when it has looked last.
    due: ShardTime,
    looked: ShardTime,
    hints: AlarmHints,
}

impl Lookout {
    fn hasten(&mut self) {
        self.due = self.due.min(ShardTime(self.looked.0.saturating_add(REST_MS)));
    }

    fn removed_bytes(&self) -> usize {
        self.hints.removed.iter().map(|name| bytes_of(name)).sum()
    }
}

fn bytes_of(name: &[u8]) -> usize {
    size_of::<Bytes>() + name.len()
}

impl FieldAlarms {
    pub(crate) fn new(has_keys: bool) -> Self {
        Self { is_unknown: has_keys, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_unknown && self.databases.is_empty()
    }

    /// The databases to look at, beginning with the one that has waited longest. `is_own` tells whether the shard has a database.
    pub fn due(&mut self, now: ShardTime, is_own: impl Fn(&u32) -> bool) -> Vec<u32> {
        if std::mem::take(&mut self.is_unknown) {
            let unknown = || Lookout { hints: AlarmHints::unknown(), ..Lookout::default() };
            self.databases = (0..DATABASES).filter(is_own).map(|it| (it, unknown())).collect();
            self.removed_bytes = 0;
        }
        let due = self.databases.iter().filter(|(_, lookout)| lookout.due <= now);
        let mut due = Vec::from_iter(due.map(|(database, _)| *database));
        due.sort_by_key(|database| self.databases[database].looked);
        due
    }

    /// Lets the reaper look at a database. `reap` works off the hints, and returns the time of the next look.
    /// `None`: the database has no alarm.
    pub fn look(
        &mut self,
        now: ShardTime,
        database: u32,
        reap: impl FnOnce(&mut AlarmHints) -> Option<ShardTime>,
    ) {
        let mut lookout = self.databases.remove(&database).unwrap_or_default();
        self.removed_bytes -= lookout.removed_bytes();
        if let Some(due) = reap(&mut lookout.hints) {
            self.removed_bytes += lookout.removed_bytes();
            self.databases.insert(database, Lookout { due, looked: now, ..lookout });
        }
    }

    /// A key that clients name has been removed. Its value was not read, so any key may have been a hash with an alarm.
    #[inline]
    pub(crate) fn note_removal(&mut self, database: u32, name: &[u8]) {
        let Some(lookout) = self.databases.get_mut(&database) else { return };
        lookout.hasten();
        if self.removed_bytes + bytes_of(name) > REMOVED_BYTES_MAX {
            self.removed_bytes -= lookout.removed_bytes();
            (lookout.hints.removed, lookout.hints.walks_again) = (Vec::new(), true);
        } else if !lookout.hints.walks_again {
            self.removed_bytes += bytes_of(name);
            lookout.hints.removed.push(Bytes::copy_from_slice(name));
        }
    }

    /// The clock or an alarm with this internal name has been written.
    pub(crate) fn note_put(&mut self, database: u32, name: &[u8]) {
        let lookout = self.databases.entry(database).or_default();
        lookout.hasten();
        if name.starts_with(FIELD_ALARMS)
            && let Some(after) = lookout.hints.after.as_mut().filter(|after| after[..] >= *name)
        {
            *after = Bytes::copy_from_slice(&name[..name.len() - 1]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_keys_are_noted_only_beside_alarms_and_in_bounded_memory() {
        let mut alarms = FieldAlarms::new(false);
        alarms.note_removal(0, b"a");
        assert!(alarms.is_empty());
        alarms.note_put(0, FIELD_ALARMS);
        for (count, expected) in [(3, (3, false)), (REMOVED_BYTES_MAX, (0, true))] {
            (0..count).for_each(|_| alarms.note_removal(0, b"a"));
            alarms.look(ShardTime(0), 0, |hints| {
                assert_eq!((hints.removed.len(), hints.walks_again), expected);
                Some(ShardTime(0))
            });
        }
        assert_eq!(alarms.removed_bytes, 0);
    }
}
