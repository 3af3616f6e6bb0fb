//! What a shard that is not a primary refuses, and how old its state is.

use std::time::Duration;

use ringfort_request::{MirrorAnswer, MirrorRead, MirrorShard};
use ringfort_types::{Monotonic, ShardTime};

use super::follow::Attempted;
use super::state::AppliedState;

impl AppliedState {
    /// The shard's mirror state, or `None` if the shard belongs to a primary cluster.
    #[inline]
    #[must_use]
    pub fn not_primary(&self) -> Option<&MirrorShard> {
        (!self.machine.is_primary()).then_some(&self.machine.intake.mirror)
    }

    /// Whether this replica's cluster has ever been a mirror, or has had a mirror.
    #[must_use]
    pub fn knows_mirror(&self) -> bool {
        self.machine.intake.mirror.serial > 0 || self.machine.intake.record.epoch > 0
    }

    /// A number that rises whenever data may have come from elsewhere: with each step of a mirror, and with each stage of a restore.
    #[inline]
    #[must_use]
    pub fn intake_steps(&self) -> u64 {
        self.machine.intake.mirror.serial.wrapping_add(self.machine.restore_serial())
    }

    /// How far this replica may lag behind the primary cluster. `None` if the copy is not complete, or the wall clock is not known.
    #[inline]
    #[must_use]
    pub fn lag(&self, now: Monotonic, unix_ms: Option<u64>) -> Option<Duration> {
        let Some(shard) = self.not_primary() else { return Some(Duration::ZERO) };
        // The worse of both clocks counts. Data of an unknown age count as from 1970, which no limit of staleness accepts.
        let as_of_unix_ms = shard.as_of_unix_ms;
        let lag = match self.age_ms_max(now) {
            Some(age_ms) => unix_ms?.saturating_sub(as_of_unix_ms).max(age_ms),
            None => unix_ms?.max(as_of_unix_ms),
        };
        (!shard.lacks_items()).then(|| Duration::from_millis(lag))
    }

    fn age_ms_max(&self, now: Monotonic) -> Option<u64> {
        let bound = self.machine.intake.age.bound(now)?;
        u64::try_from(bound.as_nanos().div_ceil(1_000_000)).ok()
    }

    fn age_ms(&self, now: Monotonic) -> u64 {
        self.clock.now(now).millis_since(ShardTime(self.machine.intake.mirror.stamp_ms))
    }

    pub(super) fn read_for_mirror(
        &self,
        now: Monotonic,
        read: MirrorRead,
    ) -> Attempted<MirrorAnswer> {
        let machine = &self.machine;
        let expires = |due| due <= machine.expiry_time(self.clock.now(now));
        if read.settled && (!machine.locks.is_empty() || machine.next_due().is_some_and(expires)) {
            return Attempted::Later;
        }
        Attempted::Answer(MirrorAnswer {
            shard: machine.intake.mirror.clone(),
            record: machine.intake.record.clone(),
            age_ms: self.age_ms(now),
            age_ms_max: self.age_ms_max(now),
            history_end: machine.history().end,
            history_safe_bytes: self.history_bytes(),
            ..MirrorAnswer::default()
        })
    }
}
