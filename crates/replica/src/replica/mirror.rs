//! What a shard that is not a primary refuses, and how old its state is.

use std::time::Duration;

use ringfort_request::{MirrorAnswer, MirrorRead, MirrorShard, ShardRole};
use ringfort_types::{Monotonic, ShardTime};

use super::Replica;
use super::follow::Attempted;

impl Replica {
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

    /// How far this replica may lag behind the primary cluster. `None` if the copy is not complete, or the wall clock is not known.
    #[inline]
    #[must_use]
    pub fn lag(&self, now: Monotonic, unix_ms: Option<u64>) -> Option<Duration> {
        let Some(shard) = self.not_primary() else { return Some(Duration::ZERO) };
        // The shard's time stands still while the cluster is down, and the wall clock may be set back.
        let lag = unix_ms?.saturating_sub(shard.as_of_unix_ms).max(self.age_ms(now));
        (shard.role() != ShardRole::Copying).then(|| Duration::from_millis(lag))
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
            is_applied: false,
            age_ms: self.age_ms(now),
        })
    }
}
