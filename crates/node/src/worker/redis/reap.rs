//! Gives the [`Reaper`] of expired fields a part of a round, for the databases that a replica has noted.

use ringfort_redis::{Leader, Reaper, Round};
use ringfort_replica::{FieldAlarms, RedisReader};
use ringfort_types::{GroupId, ShardTime};

use super::room::Size;
use super::write_back::group_of;
use crate::worker::WorkerConfig;

/// The fields of one step. If the engine's cache is too small for so many, the step's reads wait for the disk, and the step is smaller.
const STEP_FIELDS: u64 = 64;
const BLOCKING_STEP_FIELDS: u64 = 1;

/// The removal of expired fields in one round.
pub(super) struct Reaping<'a> {
    config: &'a WorkerConfig,
    group: GroupId,
    time: ShardTime,
    /// The size of the effects, and the number of the removed fields.
    pub(super) size: Size,
    pub(super) fields: u64,
    /// The number of hashes whose expired fields could not be removed.
    pub(super) failures: u64,
}

impl<'a> Reaping<'a> {
    pub(super) fn new(config: &'a WorkerConfig, group: GroupId, time: ShardTime) -> Self {
        Self { config, group, time, size: Size { bytes: 0, effects: 0 }, fields: 0, failures: 0 }
    }

    /// Adds removals to a round that has no requests yet.
    pub(super) fn run(
        &mut self,
        round: &mut Round,
        (store, leader): (&mut RedisReader<'_>, &mut Leader),
        alarms: &mut FieldAlarms,
    ) {
        // The reaper writes hashes as a command does, so it must not see one whose key has expired.
        store.show_expired(false);
        store.reading.is_round = true;
        let step = store.reading.blocking_reads.map_or(STEP_FIELDS, |_| BLOCKING_STEP_FIELDS);
        let (mut reaper, (bytes, effects)) = (Reaper::new(round, step), round.size());
        for database in alarms.due(self.time, |it| group_of(*it, self.config) == self.group) {
            if reaper.is_spent(round) || store.failure.is_some() {
                break;
            }
            alarms.look(self.time, database, |hints| {
                reaper.reap(round, (&mut *store, &mut *leader), database, hints)
            });
        }
        let (bytes, effects) =
            (round.size().0.saturating_sub(bytes), round.size().1.saturating_sub(effects));
        (self.size, self.fields) = (Size { bytes, effects }, reaper.fields);
        self.failures = reaper.failures;
    }
}
