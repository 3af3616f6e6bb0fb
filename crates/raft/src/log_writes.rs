//! The writes of a group to the host's log: what is durable, in flight, and still to be written.
//!
//! ```text
//!        durable      in flight: 1..., 2...      unsaved
//! ─────────┴──────────────────────────────┴───────────────▶ index
//! ```
//!
//! Writes complete in order, some time after they began. An entry may be replaced, and then
//! replaced again by the original one, while the first write is still in flight. An index is
//! therefore durable only if no later write includes it, regardless of its term (the ABA problem).
//!
//! # Invariants
//!
//! - `durable` never covers an index that a pending or future write will replace.
//! - The ids of writes have no gaps.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_types::{Index, Monotonic};

use crate::effects::PersistId;
use crate::guard::{Guard, Guards};
use crate::shrink::shrink;

/// A write in flight.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    id: PersistId,
    asked: Monotonic,
    /// The first index that this write replaces.
    first: Index,
    /// The last index of the log after this write.
    last: Index,
}

/// The state of a group's writes.
#[derive(Clone, Debug)]
pub(crate) struct LogWrites {
    last_id: PersistId,
    done: PersistId,
    in_flight: VecDeque<InFlight>,
    durable: Index,
    unsaved_from: Index,
    hard_state_unsaved: bool,
    /// The latest write that contains a hard state.
    hard_state_id: PersistId,
    /// When the host's log last made something durable, for any group.
    log_progress: Monotonic,
}

/// While the log makes progress, a write may take this many times longer before the disk counts as
/// stalled.
const BUSY_FACTOR: u32 = 5;

impl LogWrites {
    /// Everything up to `last` is durable.
    pub(crate) fn new(last: Index) -> Self {
        Self {
            last_id: PersistId(0),
            done: PersistId(0),
            in_flight: VecDeque::new(),
            durable: last,
            unsaved_from: last.next(),
            hard_state_unsaved: false,
            hard_state_id: PersistId(0),
            log_progress: Monotonic(0),
        }
    }

    /// The host's log made something durable at `at`.
    pub(crate) fn note_log_progress(&mut self, at: Monotonic) {
        self.log_progress = self.log_progress.max(at);
    }

    /// The last durable index.
    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    /// The last index whose write has begun.
    pub(crate) fn written(&self) -> Index {
        Index(self.unsaved_from.0.saturating_sub(1))
    }

    /// Term or vote changed.
    pub(crate) fn note_hard_state(&mut self) {
        self.hard_state_unsaved = true;
    }

    /// Entries from this index on were removed or replaced.
    pub(crate) fn note_truncated(&mut self, from: Index, guards: Guards) {
        self.unsaved_from = self.unsaved_from.min(from);
        if guards.has(Guard::AckNotOverwritten) {
            self.durable = self.durable.min(Index(from.0.saturating_sub(1)));
        }
    }

    /// A snapshot has durably replaced the log up to `base`, and no entry follows.
    pub(crate) fn note_installed(&mut self, base: Index) {
        for write in &mut self.in_flight {
            write.first = write.first.min(base.next());
            write.last = write.last.min(base);
        }
        self.durable = base;
        self.unsaved_from = base.next();
    }

    /// Whether another write may begin.
    pub(crate) fn may_begin(&self, last: Index, in_flight_max: usize) -> bool {
        self.is_due(last) && self.in_flight.len() < in_flight_max
    }

    /// Whether there is anything to write.
    pub(crate) fn is_due(&self, last: Index) -> bool {
        self.hard_state_unsaved || self.unsaved_from <= last
    }

    /// Begins a write of all changes. Returns its id, whether it contains a hard state, and its
    /// first index.
    pub(crate) fn begin(&mut self, now: Monotonic, last: Index) -> (PersistId, bool, Index) {
        let first = self.unsaved_from;
        self.last_id = PersistId(self.last_id.0 + 1);
        let with_hard_state = std::mem::take(&mut self.hard_state_unsaved);
        if with_hard_state {
            self.hard_state_id = self.last_id;
        }
        self.in_flight.push_back(InFlight { id: self.last_id, asked: now, first, last });
        self.unsaved_from = last.next();
        (self.last_id, with_hard_state, first)
    }

    /// A write and all earlier ones are durable.
    ///
    /// # Panics
    /// The write never began.
    pub(crate) fn complete(&mut self, id: PersistId, guards: Guards) {
        assert!(id <= self.last_id, "raft: write {id:?} was never asked for");
        let mut completed = None;
        while let Some(write) = self.in_flight.pop_front_if(|write| write.id <= id) {
            completed = Some(write.last);
        }
        self.done = self.done.max(id);
        let Some(last) = completed else { return };
        let replaced = self.in_flight.iter().map(|write| write.first);
        let replaced = replaced.chain([self.unsaved_from]).min().unwrap_or(self.unsaved_from);
        let kept = Index(replaced.0.saturating_sub(1));
        let durable = if guards.has(Guard::AckNotOverwritten) { last.min(kept) } else { last };
        self.durable = self.durable.max(durable);
    }

    /// Frees unused capacity.
    pub(crate) fn shrink_buffers(&mut self) {
        shrink(&mut self.in_flight);
    }

    /// The write after which the current hard state is durable.
    pub(crate) fn hard_state_write(&self) -> PersistId {
        if self.hard_state_unsaved { PersistId(self.last_id.0 + 1) } else { self.hard_state_id }
    }

    /// Whether a write is durable.
    pub(crate) fn is_done(&self, id: PersistId) -> bool {
        id <= self.done
    }

    /// Whether the current term and vote are durable.
    pub(crate) fn hard_state_durable(&self) -> bool {
        self.is_done(self.hard_state_write())
    }

    /// Whether nothing is in flight or still to be written.
    pub(crate) fn is_idle(&self, last: Index) -> bool {
        self.in_flight.is_empty() && !self.is_due(last)
    }

    /// Whether the oldest write takes so long that the disk must be stalled. While the log makes
    /// progress, the write is probably only queued.
    pub(crate) fn is_stalled(&self, now: Monotonic, limit: Duration) -> bool {
        let age = self.in_flight.front().map_or(Duration::ZERO, |write| now.since(write.asked));
        age >= limit && (age >= limit * BUSY_FACTOR || now.since(self.log_progress) >= limit)
    }

    /// The distance of a write from the latest durable one; 0 if it is durable.
    pub(crate) fn distance_from_durable(&self, id: PersistId) -> u64 {
        id.0.saturating_sub(self.done.0)
    }

    /// See `group::digest`.
    pub(crate) fn digest(&self, hasher: &mut impl std::hash::Hasher) {
        use std::hash::Hash as _;
        let Self {
            last_id,
            done: _,
            in_flight,
            durable,
            unsaved_from,
            hard_state_unsaved,
            hard_state_id,
            log_progress: _,
        } = self;
        for InFlight { id, asked: _, first, last } in in_flight {
            (self.distance_from_durable(*id), first, last).hash(hasher);
        }
        (self.distance_from_durable(*last_id), self.distance_from_durable(*hard_state_id))
            .hash(hasher);
        (durable, unsaved_from, hard_state_unsaved).hash(hasher);
    }
}
