//! The index by which the [reaper](super::reaper) finds the hashes with expired fields.
//!
//! Each hash with deadlines has an *alarm*, which rings no later than the hash's first deadline. An alarm may be early, or may outlive its
//! hash, so only a command that sets a deadline or names a hash has to look at the alarm. Times are those of the database's [`Clock`].

use bytes::Bytes;
use ringfort_request::redis::keys::{FIELD_ALARMS, FIELD_ALARMS_BY_NAME, NAME_BYTES_MAX};
use ringfort_types::ShardTime;
use xxhash_rust::xxh3::xxh3_64;

use super::clock::Clock;
use crate::db::Db;
use crate::error::Result;

/// An alarm rings after this time, or after the age of its hash if that is longer. So an alarm also ends if no hint says that it is unused.
const DELAY_MAX_MS: u64 = 60_000;
const TIME_DIGITS: usize = 16;

/// The alarm of a hash.
#[derive(Clone, Copy)]
struct Alarm {
    time: u64,
    /// When the hash got its first alarm.
    since: u64,
}

/// Makes sure that the alarm of a hash rings at this time or earlier, and that the database has a clock.
pub(in crate::commands) fn set(db: &mut Db<'_>, name: &Bytes, due: ShardTime) -> Result<()> {
    let (clock, old) = (Clock::read(db)?, find(db, name)?);
    let new = Alarm::after(old, clock, due);
    clock.renew(db)?;
    match old {
        Some(old) if old.time <= new.time => Ok(()),
        Some(old) => db.set_internal(&old.key(name), None).and_then(|_| new.store(db, name)),
        None => new.store(db, name),
    }
}

/// The name of the hash whose alarm has this key.
pub(super) fn hash_of(db: &mut Db<'_>, key: &[u8]) -> Result<Option<Bytes>> {
    Ok(db.get_internal(key)?.filter(|name| name.len() <= NAME_BYTES_MAX))
}

/// Removes an alarm that has rung, and sets the next alarm of its hash if the hash still has a deadline.
pub(super) fn reset(db: &mut Db<'_>, key: &[u8], next: Option<ShardTime>) -> Result<()> {
    let name = hash_of(db, key)?;
    db.set_internal(key, None)?;
    let Some(name) = name else { return Ok(()) };
    let Some(due) = next else { return db.set_internal(&by_name(&name), None).map(drop) };
    let (clock, old) = (Clock::read(db)?, find(db, &name)?);
    clock.renew(db)?;
    Alarm::after(old, clock, due).store(db, &name)
}

/// Removes the alarms of those of these keys that do not exist, and returns whether there were any.
pub(super) fn remove_unused(db: &mut Db<'_>, names: &[Bytes]) -> Result<bool> {
    for name in names {
        db.prefetch_internal(&by_name(name));
    }
    let mut has_removed = false;
    for name in names.iter().filter(|name| name.len() <= NAME_BYTES_MAX) {
        if let Some(alarm) = find(db, name)?
            && !db.exists(name)?
        {
            db.set_internal(&alarm.key(name), None)?;
            has_removed |= db.set_internal(&by_name(name), None)?;
        }
    }
    Ok(has_removed)
}

/// The time of the alarm with this key.
pub(super) fn time_of(key: &[u8]) -> Option<u64> {
    let digits = key.strip_prefix(FIELD_ALARMS)?.get(..TIME_DIGITS)?;
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

impl Alarm {
    fn after(old: Option<Self>, clock: Clock, due: ShardTime) -> Self {
        let since = old.map_or(clock.now, |old| old.since);
        let delay_max = clock.now.saturating_sub(since).max(DELAY_MAX_MS);
        Self { time: clock.of_shard(due).min(clock.now.saturating_add(delay_max)), since }
    }

    fn key(self, name: &[u8]) -> Vec<u8> {
        let digits = format!("{:0TIME_DIGITS$x}{:016x}", self.time, xxh3_64(name));
        [FIELD_ALARMS, digits.as_bytes()].concat()
    }

    fn store(self, db: &mut Db<'_>, name: &Bytes) -> Result<()> {
        db.set_internal(&self.key(name), Some(name.clone()))?;
        let value = [self.time, self.since].map(u64::to_be_bytes).concat();
        db.set_internal(&by_name(name), Some(value.into())).map(drop)
    }
}

fn by_name(name: &[u8]) -> Vec<u8> {
    [FIELD_ALARMS_BY_NAME, name].concat()
}

fn find(db: &mut Db<'_>, name: &[u8]) -> Result<Option<Alarm>> {
    Ok(db.get_internal(&by_name(name))?.and_then(|value| match value.as_chunks() {
        (&[time, since], []) => {
            Some(Alarm { time: u64::from_be_bytes(time), since: u64::from_be_bytes(since) })
        }
        _ => None,
    }))
}
