//! The steps of a cut at a leader.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::Group;
use ringfort_request::{CutRead, ShardFigures, ShardRole, ShardState, UNDECIDED_KEYS_MAX};
use ringfort_types::Monotonic;

use super::follow::{Attempt, Attempted};
use super::holds::Holds;
use super::state::AppliedState;
use crate::layout::DATA_PREFIX_BYTES;

impl AppliedState {
    /// Reads the shard's state for a cut. The caller has confirmed that this replica leads.
    pub(super) fn read_for_cut(
        &self,
        raft: &mut Group,
        holds: &mut Holds,
        now: Monotonic,
        read: &CutRead,
        attempt: &mut Attempt,
    ) -> Attempted<ShardState> {
        // The end of a hold may commit more, so the index is taken before.
        let index = raft.commit();
        let mut state = ShardState {
            index: index.0,
            position: self.machine.history().end,
            time_ms: self.machine.time().0,
            fingerprint: self.machine.history().fingerprint,
            wait_us: u64::try_from(self.wait_for_cut(holds, now).as_micros()).ok(),
            half_applied: self.committed_programs().next().map(|it| it.owner.database),
            ..ShardState::default()
        };
        let locked = || self.machine.locks.all().keys().map(ToString::to_string);
        let Some(hold) = read.hold_us.map(Duration::from_micros) else {
            let waits = !read.resolved.is_empty() && locked().any(|id| read.resolved.contains(&id));
            return if waits { Attempted::Later } else { Attempted::Answer(state) };
        };
        let until = holds.set(now, read.holder, attempt.asked + hold);
        raft.hold_commit(now, until);
        attempt.needs_poll |= raft.commit() != index;
        if !hold.is_zero() {
            if raft.applied() != index {
                return Attempted::Later;
            }
            state.figures = self.figures_for_cut(now);
            state.locked = locked().collect();
            state.committed = self.machine.commits.keys().map(ToString::to_string).collect();
            (state.undecided, state.undecided_keys) = self.undecided(&read.missing);
        }
        Attempted::Answer(state)
    }

    /// A fenced shard has no writes that a hold could delay, and a switchover waits for its final cut.
    fn wait_for_cut(&self, holds: &mut Holds, now: Monotonic) -> Duration {
        match self.machine.intake.mirror.role() {
            ShardRole::Fenced => Duration::ZERO,
            _ => holds.wait(now),
        }
    }

    fn figures_for_cut(&self, now: Monotonic) -> ShardFigures {
        // A promoted shard keeps its last position in the source, which no longer describes the data.
        let mirror = self.not_primary();
        let closed_in_source = || mirror?.position.as_ref()?.figures.restoring.clone();
        let closed_here = self.machine.restore_claim().map(|claim| claim.prefix.clone());
        // A superseded shard has the time at which the other cluster was promoted, but may have accepted writes long after that.
        let is_superseded = self.machine.is_disowned();
        let copied = mirror.filter(|mirror| mirror.role() != ShardRole::Fenced || !is_superseded);
        ShardFigures {
            revision: self.revision().0,
            keys: self.size().keys,
            bytes: self.size().bytes,
            clock_ms: self.clock.now(now).0,
            restoring: closed_here.or_else(closed_in_source),
            mirrored: self.machine.intake.mirror.label,
            as_of_unix_ms: copied.map_or(0, |mirror| mirror.as_of_unix_ms),
        }
    }

    /// The transactions with a lock here whose home is missing, and the keys that they would write.
    fn undecided(&self, missing: &[u32]) -> (Vec<String>, Vec<Bytes>) {
        let locks = self.machine.locks.all().iter();
        let locks = locks.filter(|(id, _)| missing.binary_search(&id.home.0).is_ok());
        let written =
            locks.clone().flat_map(|(_, lock)| &lock.keys).filter(|key| key.change.is_some());
        let keys = written.map(|key| Bytes::copy_from_slice(&key.data_key[DATA_PREFIX_BYTES..]));
        (locks.map(|(id, _)| id.to_string()).collect(), keys.take(UNDECIDED_KEYS_MAX).collect())
    }
}
