//! Removes the expired fields of hashes, so that their space returns without a read (`docs/rfd/0065-expiring-fields.md`).
//!
//! The reaper runs before the requests of a round, and follows the [alarms] of a database. Commands never depend on its progress.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::redis::keys::{FIELD_ALARMS, FIELD_ALARMS_BY_NAME, Kind};
use ringfort_request::redis::{AlarmHints, Store};
use ringfort_types::ShardTime;

use super::clock::Clock;
use super::{alarms, fields};
use crate::collection::Collection;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::leader::Leader;
use crate::round::Round;

/// The reaper may fill half of a round, so it keeps up with the commands that set deadlines in the other half.
const ROUND_WORK: Duration = Duration::from_micros(2500);
const ROUND_BYTES: usize = 128 << 10;
/// The most alarms that one listing examines.
const LISTED_ALARMS: usize = 128;
const AT_ONCE: Option<ShardTime> = Some(ShardTime(0));

/// The reaper's work in one round.
#[derive(Debug)]
pub struct Reaper {
    /// The most fields that one step removes. The engine's cache has to hold their pages.
    step_fields: u64,
    work_max: Duration,
    bytes_max: usize,
    /// The number of fields that the round removes.
    pub fields: u64,
    /// The number of hashes whose expired fields could not be removed.
    pub failures: u64,
}

/// The first alarms of a database.
#[derive(Default)]
struct Found {
    due: Vec<Bytes>,
    /// A name up to which the database has no alarm.
    after: Option<Bytes>,
    next: Option<ShardTime>,
}

impl Reaper {
    /// Begins the work in a round that has run no request yet.
    #[must_use]
    pub fn new(round: &Round, step_fields: u64) -> Self {
        let (work_max, bytes_max) = (round.work() + ROUND_WORK, round.size().0 + ROUND_BYTES);
        Self { step_fields, work_max, bytes_max, fields: 0, failures: 0 }
    }

    #[must_use]
    pub fn is_spent(&self, round: &Round) -> bool {
        round.work() >= self.work_max || round.size().0 >= self.bytes_max || round.is_full()
    }

    /// Handles the due alarms of a database, once in a round. Returns when the database has to be looked at again, unless it gets a new
    /// alarm before. `None`: the database has no alarm. Both results hold even if the round is lost.
    pub fn reap(
        &mut self,
        round: &mut Round,
        (store, leader): (&mut dyn Store, &mut Leader),
        database: u32,
        hints: &mut AlarmHints,
    ) -> Option<ShardTime> {
        let after = &mut hints.after;
        let found = round.run_internal((store, leader), database, |db| find(db, after.as_deref()));
        // After an obstacle, a later round repeats the listing.
        let Ok(found) = found else { return AT_ONCE };
        *after = found.after.or(after.take());
        for alarm in found.due {
            while !self.is_spent(round) {
                let step = |db: &mut Db<'_>| ring(db, &alarm, self.step_fields);
                match round.run_internal((store, leader), database, step) {
                    Ok(0) | Err(Error::Obstacle(_)) => break,
                    Ok(removed) => self.fields += removed,
                    Err(_) => {
                        // The commands on a damaged hash report the damage. Its alarm must not hold up the others.
                        let later =
                            |db: &mut Db<'_>| alarms::reset(db, &alarm, Some(ShardTime(u64::MAX)));
                        self.failures += 1;
                        // If this fails too, the alarm stays due, and a later round counts the failure again.
                        _ = round.run_internal((store, leader), database, later);
                        break;
                    }
                }
            }
        }
        let next = found.next?;
        let is_done = self.remove_unused(round, (store, leader), database, hints);
        if is_done { Some(next) } else { AT_ONCE }
    }

    /// Removes the alarms of removed hashes, because no quota counts them. Returns whether nothing was left to do.
    fn remove_unused(
        &self,
        round: &mut Round,
        (store, leader): (&mut dyn Store, &mut Leader),
        database: u32,
        hints: &mut AlarmHints,
    ) -> bool {
        let mut has_removed = false;
        while !self.is_spent(round) {
            if hints.walk.is_none() && std::mem::take(&mut hints.walks_again) {
                hints.walk = Some(Bytes::new());
            }
            let count = usize::try_from(self.step_fields).unwrap_or(usize::MAX);
            let rest = hints.removed.len().saturating_sub(count);
            let (names, walk) = (&hints.removed[rest..], hints.walk.as_deref());
            if names.is_empty() && walk.is_none() {
                return !has_removed;
            }
            let step = |db: &mut Db<'_>| check_alarms(db, names, walk, count);
            // After an obstacle, a later round repeats the step.
            let Ok((found, walk)) = round.run_internal((store, leader), database, step) else {
                break;
            };
            hints.removed.truncate(rest);
            (has_removed, hints.walk) = (has_removed || found, walk);
        }
        false
    }
}

/// Checks the alarms of some names, and the next alarms of a walk. Returns whether any was removed, and where the walk continues.
fn check_alarms(
    db: &mut Db<'_>,
    names: &[Bytes],
    walk: Option<&[u8]>,
    count: usize,
) -> Result<(bool, Option<Bytes>)> {
    let (mut names, mut next) = (names.to_vec(), None);
    if walk.is_some() {
        let after = walk.filter(|after| !after.is_empty());
        let listing = db.internal_names(FIELD_ALARMS_BY_NAME, after, count)?;
        names.extend(listing.keys.iter().map(|key| key.slice(FIELD_ALARMS_BY_NAME.len()..)));
        next = listing.resume_after;
    }
    Ok((alarms::remove_unused(db, &names)?, next))
}

fn find(db: &mut Db<'_>, after: Option<&[u8]>) -> Result<Found> {
    let clock = Clock::read(db)?;
    let listing = db.internal_names(FIELD_ALARMS, after, LISTED_ALARMS)?;
    let Some(first) = listing.keys.first() else {
        let has_more = listing.resume_after.is_some() || clock.remove(db)?;
        let next = AT_ONCE.filter(|_| has_more);
        return Ok(Found { after: listing.resume_after, next, ..Found::default() });
    };
    let time_of = |key: &Bytes| alarms::time_of(key).unwrap_or(0);
    let (after, next) = (Bytes::copy_from_slice(&first[..first.len() - 1]), time_of(first));
    let due = Vec::from_iter(listing.keys.into_iter().take_while(|it| time_of(it) <= clock.now));
    Ok(Found { due, after: Some(after), next: Some(clock.to_shard(next)) })
}

/// Removes some expired fields of an alarm's hash, and returns their number. Once no expired field is left, the alarm is reset.
fn ring(db: &mut Db<'_>, alarm: &[u8], count_max: u64) -> Result<u64> {
    let Some(name) = alarms::hash_of(db, alarm)? else {
        return alarms::reset(db, alarm, None).map(|()| 0);
    };
    let mut hash = match Collection::open(db, &name, Kind::Hash) {
        Err(error) if error == Error::WRONG_TYPE => {
            return alarms::reset(db, alarm, None).map(|()| 0);
        }
        opened => opened?,
    };
    let removed = fields::remove_expired(db, &mut hash, count_max)?;
    let next = fields::first_due(db, &mut hash)?;
    hash.save(db, "hexpired")?;
    if next.is_none_or(|next| next > db.time()) {
        alarms::reset(db, alarm, next)?;
    }
    Ok(removed)
}
