//! The live entries of a group during replay, with their payloads.
//!
//! Only entries that were found take memory. A full state can announce far more entries than the
//! segments hold, because a later compaction may have freed their segments. Missing entries are
//! therefore described by ranges.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ringfort_types::{Index, Term};

use super::location::Location;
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
    /// `None` if the payload is damaged.
    pub(super) payload: Option<Payload>,
    /// The segment that stores the entry.
    pub(super) stored_in: SegmentId,
    /// The sequence number of the record that first wrote the entry.
    pub(super) sequence: u64,
}

/// Entries from the one after the base to the last one. An entry that is not found is lost, or
/// stored further on in the log.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    base: Index,
    last: Index,
    /// The entries whose payloads were found.
    found: BTreeMap<Index, Slot>,
    /// The terms of all entries.
    terms: Runs<Term>,
    /// The damaged places that caused the loss of entries, where known.
    locations: Runs<Option<Location>>,
    /// The full state that announced entries which are stored further on.
    expected_at: Option<Location>,
}

impl Slots {
    pub(super) fn empty(base: Index) -> Self {
        Self { base, last: base, ..Self::default() }
    }

    pub(super) fn base(&self) -> Index {
        self.base
    }

    pub(super) fn last(&self) -> Index {
        self.last
    }

    /// The entries that were found, in order.
    pub(super) fn into_entries(self) -> impl Iterator<Item = (Index, Slot)> {
        self.found.into_iter()
    }

    /// The term of a live entry.
    pub(super) fn term(&self, index: Index) -> Option<Term> {
        self.terms.get(index).filter(|_| self.base < index && index <= self.last)
    }

    /// Stores an entry at its index and removes all later ones. Missing entries before it count as
    /// lost. Returns whether it follows or replaces known entries.
    pub(super) fn append(&mut self, index: Index, slot: Slot, location: Location) -> bool {
        if index <= self.base {
            return false;
        }
        let follows = index.0 <= self.last.0.saturating_add(GAP_MAX);
        if !follows {
            *self = Self::empty(Index(index.0 - 1));
        }
        self.append_lost((index.0 - 1).saturating_sub(self.last.0), location);
        self.replace_from(index, slot.term, slot.payload.is_none().then_some(location));
        self.last = index;
        if slot.payload.is_some() {
            self.found.insert(index, slot);
        }
        follows
    }

    /// Stores a rewritten entry if the entry at this index has the same term. Returns it otherwise.
    pub(super) fn fill(&mut self, index: Index, slot: Slot) -> Option<Slot> {
        if self.term(index) != Some(slot.term) {
            return Some(slot);
        }
        self.found.insert(index, slot);
        None
    }

    /// Marks all entries from `first` on as lost: unseen records may have replaced them.
    pub(super) fn mark_lost_from(&mut self, first: Index, location: Location) {
        self.replace_from(first.max(self.base.next()), TERM_UNKNOWN, Some(location));
    }

    /// Adds lost entries after the last one.
    pub(super) fn append_lost(&mut self, entries: u64, location: Location) {
        if entries > 0 {
            self.mark_lost_from(self.last.next(), location);
            self.last = Index(self.last.0 + entries);
        }
    }

    /// Moves the base. Returns whether it is known if the log contains the entry at the base. If it
    /// is unknown, later entries are kept.
    pub(super) fn compact(&mut self, old: &Base, new: &Base) -> bool {
        let index = new.applied.index;
        let at_base = (index == self.base).then_some(old.applied.term);
        let term = at_base.or_else(|| self.term(index));
        let known = term != Some(TERM_UNKNOWN) || at_base.is_some();
        let held = !known || term == Some(new.applied.term);
        if held {
            self.found = self.found.split_off(&index.next());
            self.base = index;
        } else {
            *self = Self::empty(index);
        }
        known
    }

    /// Adopts the live entries that a full state lists. Known entries of the same term and
    /// incarnation are kept. The others are missing until they are found further on.
    pub(super) fn apply_full_state(&mut self, state: &StateRecord, location: Location) {
        self.locations.set_from(self.last.next(), None);
        (self.base, self.last) = (state.base.applied.index, state.last);
        self.terms = Runs(state.terms.iter().map(|run| (run.first, run.term)).collect());
        self.expected_at = Some(location);
        let mut found = std::mem::take(&mut self.found);
        found.retain(|index, slot| {
            self.term(*index) == Some(slot.term) && slot.sequence >= state.created
        });
        self.found = found;
    }

    /// The first and the last lost entry, and the damaged place that caused the first loss;
    /// `damaged` if no other is known. Intact entries after the first lost one are lost too,
    /// because a log has no gaps.
    pub(super) fn lost(&self, damaged: Option<Location>) -> Option<(Index, Index, Location)> {
        let first = Some(self.last_intact()).filter(|intact| *intact < self.last)?.next();
        let known = self.locations.get(first).flatten();
        Some((first, self.last, known.or(damaged).or(self.expected_at)?))
    }

    /// The last of the first entries that records up to this sequence number have written.
    pub(super) fn last_written_by(&self, sequence: u64) -> Option<(Index, Term)> {
        let (index, slot) =
            self.intact().take_while(|(_, slot)| slot.sequence <= sequence).last()?;
        Some((*index, slot.term))
    }

    /// Removes all entries after this one.
    pub(super) fn truncate_after(&mut self, index: Index) {
        self.last = index.clamp(self.base, self.last);
        self.forget_from(self.last.next());
    }

    /// Removes all entries from the first lost one on.
    pub(super) fn truncate_lost(&mut self) {
        self.truncate_after(self.last_intact());
    }

    /// The entries before the first missing one.
    fn intact(&self) -> impl Iterator<Item = (&Index, &Slot)> {
        let numbered = self.found.iter().zip(1..);
        let is_next = |index: &Index, number: u64| index.0 - self.base.0 == number;
        numbered.map_while(move |(entry, number)| is_next(entry.0, number).then_some(entry))
    }

    fn last_intact(&self) -> Index {
        self.intact().last().map_or(self.base, |(index, _)| *index)
    }

    /// Makes the entries from `first` on missing ones of this term.
    fn replace_from(&mut self, first: Index, term: Term, location: Option<Location>) {
        self.forget_from(first);
        self.terms.set_from(first, term);
        self.locations.set_from(first, location);
    }

    fn forget_from(&mut self, first: Index) {
        while self.found.last_key_value().is_some_and(|(index, _)| *index >= first) {
            self.found.pop_last();
        }
    }
}

/// A value for each index, stored as the ascending indexes at which the value changes.
#[derive(Clone, Debug, Default)]
struct Runs<T>(Vec<(Index, T)>);

impl<T: Copy + PartialEq> Runs<T> {
    fn get(&self, index: Index) -> Option<T> {
        let begun = self.0.partition_point(|(first, _)| *first <= index);
        self.0[..begun].last().map(|(_, value)| *value)
    }

    /// Gives this index and all later ones the value.
    fn set_from(&mut self, index: Index, value: T) {
        while self.0.pop_if(|(first, _)| *first >= index).is_some() {}
        if self.0.last().is_none_or(|(_, last)| *last != value) {
            self.0.push((index, value));
        }
    }
}
