//! The live entries of a group during replay, with their payloads.

use std::collections::{BTreeMap, VecDeque};

use ringfort_types::{Index, Term};

use super::Location;
use super::payload::Payload;
use crate::Base;
use crate::format::{SegmentId, StateRecord};

/// The term of an entry of which nothing is known. No real entry has it.
pub(super) const TERM_UNKNOWN: Term = Term(0);
/// If more consecutive entries are missing, everything before the gap is given up.
const GAP_MAX: u64 = 1 << 16;

/// One live entry.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) term: Term,
    /// `None` if the entry is lost, or stored further on in the log.
    pub(super) payload: Option<Payload>,
    /// The segment that stores the entry.
    pub(super) stored_in: SegmentId,
    /// The sequence number of the record that first wrote the entry.
    pub(super) sequence: u64,
}

impl Slot {
    /// A missing entry.
    fn lost(term: Term) -> Self {
        Self { term, payload: None, stored_in: SegmentId::default(), sequence: 0 }
    }
}

/// Entries from the one after the base on, without gaps.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    base: Index,
    slots: VecDeque<Slot>,
    /// The damaged places that caused the loss of entries, where known.
    locations: BTreeMap<Index, Location>,
    /// The full state that announced entries which are stored further on.
    expected_at: Option<Location>,
}

impl Slots {
    pub(super) fn empty(base: Index) -> Self {
        Self { base, ..Self::default() }
    }

    pub(super) fn base(&self) -> Index {
        self.base
    }

    pub(super) fn last(&self) -> Index {
        Index(self.base.0 + self.slots.len() as u64)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (Index, Slot)> {
        let first = self.base.0 + 1;
        self.slots.into_iter().enumerate().map(move |(at, slot)| (Index(first + at as u64), slot))
    }

    fn at(&self, index: Index) -> Option<usize> {
        let at = usize::try_from(index.0.checked_sub(self.base.0 + 1)?).ok()?;
        (at < self.slots.len()).then_some(at)
    }

    pub(super) fn get(&self, index: Index) -> Option<&Slot> {
        self.at(index).map(|at| &self.slots[at])
    }

    /// Stores an entry at its index and removes all later ones. Missing entries before it count as
    /// lost. Returns whether it follows or replaces known entries.
    pub(super) fn append(&mut self, index: Index, slot: Slot, location: Location) -> bool {
        if index <= self.base {
            return false;
        }
        if index.0 > self.last().0.saturating_add(GAP_MAX) {
            *self = Self::empty(Index(index.0 - 1));
            self.slots.push_back(slot);
            return false;
        }
        while self.last() >= index {
            self.slots.pop_back();
        }
        if !self.locations.is_empty() {
            self.locations.split_off(&index);
        }
        while self.last().next() < index {
            let missing = self.last().next();
            self.locations.insert(missing, location);
            self.slots.push_back(Slot::lost(TERM_UNKNOWN));
        }
        if slot.payload.is_none() {
            self.locations.insert(index, location);
        }
        self.slots.push_back(slot);
        true
    }

    /// Stores a rewritten entry if the entry at this index has the same term. Returns it otherwise.
    pub(super) fn fill(&mut self, index: Index, slot: Slot) -> Option<Slot> {
        match self.at(index).filter(|at| self.slots[*at].term == slot.term) {
            Some(at) => {
                self.slots[at] = slot;
                self.locations.remove(&index);
                None
            }
            None => Some(slot),
        }
    }

    /// Marks all entries from `first` on as lost: unseen records may have replaced them.
    pub(super) fn mark_lost_from(&mut self, first: Index, location: Location) {
        let from = first.max(self.base.next());
        let mut index = from;
        while let Some(at) = self.at(index) {
            self.slots[at].term = TERM_UNKNOWN;
            self.slots[at].payload = None;
            self.locations.insert(index, location);
            index = index.next();
        }
    }

    /// Adds lost entries after the last one.
    pub(super) fn append_lost(&mut self, entries: u64, location: Location) {
        for _ in 0..entries {
            self.locations.insert(self.last().next(), location);
            self.slots.push_back(Slot::lost(TERM_UNKNOWN));
        }
    }

    /// Moves the base. Returns whether it is known if the log contains the entry at the base. If it
    /// is unknown, later entries are kept.
    pub(super) fn compact(&mut self, old: &Base, new: &Base) -> bool {
        let index = new.applied.index;
        let at_base = (index == self.base).then_some(old.applied.term);
        let term = at_base.or_else(|| self.get(index).map(|slot| slot.term));
        let known = term != Some(TERM_UNKNOWN) || at_base.is_some();
        let held = !known || term == Some(new.applied.term);
        if held {
            let gone = usize::try_from(index.0 - self.base.0).unwrap_or(usize::MAX);
            self.slots.drain(..gone.min(self.slots.len()));
            self.locations = self.locations.split_off(&index.next());
            self.base = index;
        } else {
            *self = Self::empty(index);
        }
        known
    }

    /// Adopts the live entries that a full state lists. Known entries of the same term and
    /// incarnation are kept. The others are missing until they are found further on.
    pub(super) fn apply_full_state(&mut self, state: &StateRecord, location: Location) {
        let base = state.base.applied.index;
        let mut adopted = Self::empty(base);
        let mut runs = state.terms.iter().peekable();
        let mut term = TERM_UNKNOWN;
        let mut index = base;
        while index < state.last {
            index = index.next();
            while let Some(run) = runs.next_if(|run| run.first <= index) {
                term = run.term;
            }
            let known = self.at(index).map(|at| &mut self.slots[at]);
            let same = |slot: &&mut Slot| slot.term == term && slot.sequence >= state.created;
            adopted.slots.push_back(match known.filter(same) {
                Some(slot) => Slot { payload: slot.payload.take(), ..slot.clone() },
                None => Slot::lost(term),
            });
        }
        let mut locations = std::mem::take(&mut self.locations);
        locations.retain(|index, _| adopted.get(*index).is_some_and(|slot| slot.payload.is_none()));
        adopted.locations = locations;
        adopted.expected_at = Some(location);
        *self = adopted;
    }

    /// The first and the last lost entry, and the damaged place that caused the first loss;
    /// `damaged` if no other is known. Intact entries after the first lost one are lost too,
    /// because a log has no gaps.
    pub(super) fn lost(&self, damaged: Option<Location>) -> Option<(Index, Index, Location)> {
        let at = self.slots.iter().position(|slot| slot.payload.is_none())?;
        let first = Index(self.base.0 + 1 + at as u64);
        let known = self.locations.get(&first).copied();
        Some((first, self.last(), known.or(damaged).or(self.expected_at)?))
    }

    /// The last of the first entries that records up to this sequence number have written.
    pub(super) fn last_written_by(&self, sequence: u64) -> Option<(Index, Term)> {
        let is_earlier = |slot: &&Slot| slot.payload.is_some() && slot.sequence <= sequence;
        let (at, slot) = self.slots.iter().take_while(is_earlier).enumerate().last()?;
        Some((Index(self.base.0 + 1 + at as u64), slot.term))
    }

    /// Removes all entries after this one.
    pub(super) fn truncate_after(&mut self, index: Index) {
        if let Some(at) = self.at(index) {
            self.slots.truncate(at + 1);
        }
    }

    /// Removes all entries from the first lost one on.
    pub(super) fn truncate_lost(&mut self) {
        if let Some(first) = self.slots.iter().position(|slot| slot.payload.is_none()) {
            self.slots.truncate(first);
            self.locations.clear();
        }
    }
}
