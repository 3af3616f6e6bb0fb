//! The background work that a worker asks of a leader: [quotas and the sizes of databases](super::quotas),
//! [caches](super::caches), [long programs](super::programs), and trims of the [history](super::history).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringfort_raft::Group;
use ringfort_types::{Index, Monotonic};

use super::cache_use::Caches;
use super::downtime::Timekeeping;
use super::expiry::ExpiryState;
use super::proposals::Proposals;
use super::proposals::proposer::Proposer;
use super::state::AppliedState;

/// The progress of the background work.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    pub(super) programs: OwnPrograms,
    pub(super) caches: Caches,
    /// The entry of the last definitions or counts.
    pub(super) last_step: Index,
    /// The attempts to read the next range of a count that have asked the disk.
    pub(super) fetches: u32,
}

/// The part of a leader's programs that the applied state does not show yet.
#[derive(Debug, Default)]
pub(super) struct OwnPrograms {
    /// The entries of steps that may not be applied yet, each with the id of its program.
    pub(super) steps: VecDeque<(Index, u64)>,
    /// By database: where the last proposed step of a flush ends.
    pub(super) flushed: BTreeMap<u32, Bytes>,
    /// The attempts to read the next keys of a flush that have asked the disk.
    pub(super) fetches: u32,
}

impl Upkeep {
    pub(super) fn new(seed: u64) -> Self {
        Self { caches: Caches::new(seed), ..Self::default() }
    }

    pub(super) fn step_down(&mut self) {
        (self.programs, self.last_step, self.fetches) = Default::default();
        self.caches.led.clear();
    }
}

impl OwnPrograms {
    pub(super) fn steps_under_way(&self, id: u64, applied: Index) -> usize {
        self.steps.iter().filter(|step| step.1 == id && step.0 > applied).count()
    }
}

/// The parts of a replica that the background work needs. That work proposes commands, and only reads the applied state.
pub struct UpkeepTurn<'a> {
    pub(super) upkeep: &'a mut Upkeep,
    pub(super) raft: &'a mut Group,
    pub(super) proposals: &'a mut Proposals,
    pub(super) expiry: &'a mut ExpiryState,
    /// The latest time that the replica has seen.
    pub(super) now: &'a mut Monotonic,
    pub(super) state: &'a AppliedState,
    pub(super) time: &'a Timekeeping,
}

impl UpkeepTurn<'_> {
    /// Proposes the queued commands. Returns the index of the entry, unless Raft has refused the entry.
    pub(super) fn propose(&mut self, now: Monotonic) -> Option<Index> {
        *self.now = now.max(*self.now);
        let Self { raft, proposals, expiry, state, time, .. } = self;
        Proposer { raft, proposals, expiry, state, time, caches: &self.upkeep.caches }
            .propose_at_once(*self.now)
    }
}
