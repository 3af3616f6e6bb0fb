//! The live entries of one group: their terms, and the segments that store them. Their payloads are
//! only on disk.
//!
//! # Invariants
//! - Indexes are contiguous from the first one after the base to `last`. The runs of terms and the
//!   extents cover exactly these indexes.
//! - The entries of an extent are counted in its segment of the [`Chain`], and nowhere else.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use ringfort_types::{Index, Term};

use crate::Base;
use crate::chain::Chain;
use crate::format::{SegmentId, TermRun};

/// Consecutive entries that are stored in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) segment: SegmentId,
    pub(crate) first: Index,
    pub(crate) last: Index,
    /// Bytes of their records. If the extent is divided, each entry counts for the same share.
    pub(crate) bytes: u64,
}

impl Extent {
    fn entries(&self) -> u64 {
        self.last.0 - self.first.0 + 1
    }
}

/// Terms and locations of a group's live entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct LiveEntries {
    base: Index,
    last: Index,
    terms: VecDeque<TermRun>,
    extents: VecDeque<Extent>,
}

impl LiveEntries {
    /// An empty log that starts after `base`.
    pub(crate) fn empty(base: Index) -> Self {
        Self { base, last: base, ..Self::default() }
    }

    /// The last index, or the base if there is no entry.
    pub(crate) fn last(&self) -> Index {
        self.last
    }

    pub(crate) fn terms(&self) -> impl ExactSizeIterator<Item = TermRun> + '_ {
        self.terms.iter().copied()
    }

    pub(crate) fn extents(&self) -> impl Iterator<Item = &Extent> {
        self.extents.iter()
    }

    /// The term of a live entry.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index <= self.base || index > self.last {
            return None;
        }
        let after = self.terms.partition_point(|run| run.first <= index);
        self.terms.get(after.checked_sub(1)?).map(|run| run.term)
    }

    /// Whether a live entry with this index and term is stored in `segment`.
    pub(crate) fn is_in_segment(&self, index: Index, term: Term, segment: SegmentId) -> bool {
        self.term_at(index) == Some(term)
            && self.extent_at(index).is_some_and(|at| self.extents[at].segment == segment)
    }

    fn extent_at(&self, index: Index) -> Option<usize> {
        let at = self.extents.partition_point(|extent| extent.last < index);
        let inside = self.extents.get(at).is_some_and(|extent| extent.first <= index);
        inside.then_some(at)
    }

    /// Adds an entry after the last one, or replaces all entries from its index on.
    pub(crate) fn append(
        &mut self,
        chain: &mut Chain,
        index: Index,
        term: Term,
        segment: SegmentId,
        bytes: u64,
    ) {
        let fits = index > self.base && index <= self.last.next();
        assert!(fits, "entry {index} does not follow a log of {}..={}", self.base, self.last);
        if index <= self.last {
            self.truncate_from(chain, index);
        }
        self.last = index;
        if self.terms.back().is_none_or(|run| run.term != term) {
            self.terms.push_back(TermRun { first: index, term });
        }
        chain.add(segment, 1, bytes);
        match self.extents.back_mut() {
            Some(extent) if extent.segment == segment => {
                extent.last = index;
                extent.bytes += bytes;
            }
            _ => self.extents.push_back(Extent { segment, first: index, last: index, bytes }),
        }
    }

    /// Removes all entries from `index` on.
    fn truncate_from(&mut self, chain: &mut Chain, index: Index) {
        while self.terms.pop_back_if(|run| run.first >= index).is_some() {}
        while let Some(extent) = self.extents.pop_back_if(|extent| extent.first >= index) {
            chain.remove(extent.segment, extent.entries(), extent.bytes);
        }
        if let Some(extent) = self.extents.back_mut().filter(|extent| extent.last >= index) {
            let gone = extent.last.0 - index.0 + 1;
            let bytes = share(extent, gone);
            extent.last = Index(index.0 - 1);
            extent.bytes -= bytes;
            chain.remove(extent.segment, gone, bytes);
        }
        self.last = Index(index.0 - 1);
    }

    /// Moves the start of the log. Removes all entries up to the new base, or all entries if the
    /// log does not contain the one at the base.
    pub(crate) fn compact(&mut self, chain: &mut Chain, old: &Base, new: &Base) {
        let index = new.applied.index;
        let at_base = index == self.base && new.applied.term == old.applied.term;
        if !at_base && self.term_at(index) != Some(new.applied.term) {
            self.clear(chain);
            *self = Self::empty(index);
            return;
        }
        self.base = index;
        while self.terms.len() > 1 && self.terms[1].first <= index.next() {
            self.terms.pop_front();
        }
        while let Some(extent) = self.extents.pop_front_if(|extent| extent.last <= index) {
            chain.remove(extent.segment, extent.entries(), extent.bytes);
        }
        if let Some(extent) = self.extents.front_mut().filter(|extent| extent.first <= index) {
            let gone = index.0 - extent.first.0 + 1;
            let bytes = share(extent, gone);
            extent.first = index.next();
            extent.bytes -= bytes;
            chain.remove(extent.segment, gone, bytes);
        }
        if self.last == index {
            self.terms.clear();
        } else if let Some(run) = self.terms.front_mut() {
            run.first = index.next();
        }
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self, chain: &mut Chain) {
        for extent in self.extents.drain(..) {
            chain.remove(extent.segment, extent.entries(), extent.bytes);
        }
        self.terms.clear();
        self.last = self.base;
    }

    /// A live entry was written again in another segment, where its record has `bytes` bytes.
    pub(crate) fn relocate(
        &mut self,
        chain: &mut Chain,
        index: Index,
        segment: SegmentId,
        bytes: u64,
    ) {
        let at = self.extent_at(index).expect("a rewritten entry is live");
        let old = self.extents[at];
        let gone = share(&old, 1);
        chain.remove(old.segment, 1, gone);
        chain.add(segment, 1, bytes);
        let before = old.first < index;
        let after = index < old.last;
        let rest = old.bytes - gone;
        let before_entries = index.0 - old.first.0;
        let before_bytes = if after { rest * before_entries / (old.entries() - 1) } else { rest };
        let parts = [
            before.then(|| Extent { last: Index(index.0 - 1), bytes: before_bytes, ..old }),
            Some(Extent { segment, first: index, last: index, bytes }),
            after.then(|| Extent {
                first: index.next(),
                bytes: if before { rest - before_bytes } else { rest },
                ..old
            }),
        ];
        self.extents.remove(at);
        for part in parts.into_iter().flatten().rev() {
            self.extents.insert(at, part);
        }
        self.merge_extents(at + usize::from(before));
    }

    /// Gives up entries that were not found in `from`, so that the segment can be freed. They stay
    /// live, which lets the next start report their loss. From now on they count in `to`, with zero
    /// bytes.
    pub(crate) fn give_up(&mut self, chain: &mut Chain, from: SegmentId, to: SegmentId) {
        while let Some(extent) = self.extents.iter().find(|extent| extent.segment == from).copied()
        {
            for index in extent.first.0..=extent.last.0 {
                self.relocate(chain, Index(index), to, 0);
            }
        }
    }

    /// Merges the extent at `at` with the previous one if both are in the same segment.
    fn merge_extents(&mut self, at: usize) {
        let Some(before) = at.checked_sub(1) else {
            return;
        };
        let extent = self.extents[at];
        if self.extents[before].segment == extent.segment {
            self.extents[before].last = extent.last;
            self.extents[before].bytes += extent.bytes;
            self.extents.remove(at);
        }
    }
}

/// The bytes that `entries` entries of an extent account for. The remainder of the division is
/// added when all of them go.
fn share(extent: &Extent, entries: u64) -> u64 {
    extent.bytes / extent.entries() * entries
        + if entries == extent.entries() { extent.bytes % extent.entries() } else { 0 }
}
