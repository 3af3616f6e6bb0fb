//! A Redis client that sets fields with a time to live, each under a new name. No field may expire early, or return after its expiry.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use crate::caller::Caller;
use crate::redis_caller::RedisCaller;

/// The number of fields that are observed at a time.
const PLACES: u64 = 40;

/// The observed fields, by their places.
#[derive(Default)]
pub(crate) struct Fields(BTreeMap<u64, Field>);

struct Field {
    name: u64,
    earliest_end_us: u64,
    has_expired: bool,
}

impl Fields {
    /// Reads a field. Now and then, a new field replaces one that has expired.
    pub(crate) fn step(&mut self, caller: &mut Caller, redis: &mut RedisCaller) -> Result<()> {
        let (place, replaces) = (caller.random.below(PLACES), caller.random.percent(20));
        let Some(field) = self.0.get_mut(&place).filter(|it| !(it.has_expired && replaces)) else {
            return self.set(place, caller, redis);
        };
        let (name, earliest_end_us) = (field.name, field.earliest_end_us);
        let Ok(words) = redis.call(&format!("HEXISTS leases {name}"))? else { return Ok(()) };
        caller.count_served();
        let (exists, early_us) = (words == ["1"], earliest_end_us.saturating_sub(caller.now_us()));
        ensure!(exists || early_us == 0, "the field {name} has expired {early_us} µs early");
        ensure!(!(exists && field.has_expired), "the expired field {name} has returned");
        field.has_expired = !exists;
        Ok(())
    }

    fn set(&mut self, place: u64, caller: &mut Caller, redis: &mut RedisCaller) -> Result<()> {
        // Some fields outlast elections, restarts and switchovers.
        let ttl_ms = 1 + caller.random.below(if place.is_multiple_of(4) { 20_000 } else { 600 });
        // The clock of a shard counts whole milliseconds.
        let (name, earliest_end_us) = (caller.next_number(), caller.now_us() + (ttl_ms - 1) * 1000);
        if redis.call(&format!("HSETEX leases PX {ttl_ms} FIELDS 1 {name} 1"))?.is_ok() {
            self.0.insert(place, Field { name, earliest_end_us, has_expired: false });
        }
        Ok(())
    }
}
