//! Rebuilds the groups from records and tracks what damage may have cost each of them.
//!
//! ```text
//!              the next sequence number                full state
//!            ┌────────────┐  ┌──────────────────────────────────────────┐
//!            ▼            │  ▼                                          │
//!   [ proven ] ── damaged place with unknown content ────────▶ [ in doubt ]
//!        │                                                         │
//!        └── a number is missing ──▶ [ broken ] ◀── number missing ┘
//! ```
//!
//! A group that is in doubt or broken at the end of the log is quarantined. A full state, which the
//! opening of every segment contains, repairs both: earlier losses no longer matter, except those
//! of live entries.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_types::{GroupId, HardState, Index, ReplicaId, Term};

use super::location::{Location, Source};
use super::payload::{Payload, PayloadMemory};
use super::scan::{Region, is_numbered};
use super::slots::{Slot, Slots};
use crate::format::{
    BatchHeader, Body, DirectoryEntry, Record, SegmentId, StateRecord, flags, kinds,
};
use crate::{Base, Damage};

/// The state of a group during replay.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplayedGroup {
    pub(super) replica: ReplicaId,
    pub(super) created: u64,
    pub(super) hard_state: HardState,
    pub(super) base: Base,
    pub(super) sequence: u64,
    pub(super) slots: Slots,
    /// Damage that earlier starts found.
    pub(super) damage: Option<Damage>,
    /// The replica's term when that damage was recorded.
    damaged_in: Term,
    /// Records after this place may be missing.
    pub(super) doubt: Option<Location>,
    /// Records after this place are missing, and their content is unknown.
    pub(super) broken: Option<Location>,
    /// The states before missing records that may have contained entries, in order.
    gaps: Vec<Gap>,
}

/// What a group had before some of its records are missing.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// The sequence number of the last record before the missing records.
    sequence: u64,
    commit: Index,
}

impl ReplayedGroup {
    /// Goes back to the entries from before missing records, if a later leader may have replaced some
    /// of them in these records. Otherwise the result would be a log that no replica ever had.
    pub(super) fn discard_mixed(&mut self) {
        let last = self.slots.term(self.slots.last());
        let newest = self.hard_state.term.max(last.unwrap_or_default());
        for &Gap { sequence, commit } in &self.gaps {
            let Some((index, term)) = self.slots.last_written_by(sequence) else { continue };
            // An entry of the same term proves all before it.
            let is_continued = self.slots.term(index.next()) == Some(term);
            if index > commit && newest > term && !is_continued {
                self.slots.truncate_after(index);
                self.hard_state.commit = commit.max(self.base.applied.index);
                return;
            }
        }
    }

    /// Applies a numbered record other than a creation or drop. All earlier records are applied, or
    /// known to be lost.
    fn apply(
        &mut self,
        source: Source,
        sequence: u64,
        body: &Body,
        payload: Option<Payload>,
        lost_at: Location,
    ) {
        let fits = match *body {
            Body::Append { index, term, .. } => {
                let slot = Slot { term, payload, stored_in: source.stored_in, sequence };
                self.slots.append(index, slot, lost_at)
            }
            Body::HardState(hard_state) => {
                self.hard_state = hard_state;
                true
            }
            Body::Compact(base) => {
                let known = self.slots.compact(&self.base, &base);
                self.base = base;
                self.damage.take_if(|damage| damage.is_repaired_by(self.damaged_in, &base));
                known
            }
            // A creation with the next number means that the drop before it is damaged.
            Body::Create(replica) => {
                let slots = Slots::empty(Index(0));
                *self = Self { replica, created: sequence, sequence, slots, ..Self::default() };
                true
            }
            _ => true,
        };
        if !fits {
            self.broken.get_or_insert(lost_at);
        }
    }
}

/// The state of all groups during replay.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pub(super) groups: BTreeMap<GroupId, ReplayedGroup>,
    pub(super) findings: Vec<String>,
    /// Damage may hide the creation of groups.
    pub(super) hidden: bool,
    payloads: PayloadMemory,
    /// Rewritten entries whose position in their group's log was not known yet.
    unplaced: BTreeMap<(GroupId, Index), Slot>,
    /// An earlier start has already found that groups may be hidden.
    hidden_before: bool,
    /// The last damaged place.
    pub(super) damaged: Option<Location>,
    /// Groups named by the current opening. `None` if a part of the opening is damaged.
    opening: Option<BTreeSet<GroupId>>,
    /// The kinds of records that the current damaged region contained, by group. `None` if they are
    /// unknown.
    region_kinds: Option<BTreeMap<GroupId, u8>>,
    /// The length of that region. It had fewer records than bytes.
    region_bytes: u64,
}

impl Replay {
    /// Holds payloads of at most this many bytes in memory.
    pub(super) fn new(payload_bytes_max: u64) -> Self {
        Self { payloads: PayloadMemory::new(payload_bytes_max), ..Self::default() }
    }

    /// Takes a valid batch.
    pub(super) fn apply_batch(
        &mut self,
        source: Source,
        header: &BatchHeader,
        records: &mut Vec<Record>,
    ) {
        self.region_kinds = None;
        self.hidden_before |= header.flags & flags::HIDDEN != 0;
        self.hidden |= self.hidden_before;
        if header.is_opening() && header.offset == 0 {
            self.opening = Some(BTreeSet::new());
        }
        for record in records.drain(..) {
            self.apply(source, record);
        }
        if header.is_opening() && !header.more_opening() {
            self.end_opening();
        }
    }

    /// Removes groups that a complete opening does not name: they were dropped.
    fn end_opening(&mut self) {
        if let Some(named) = self.opening.take() {
            self.groups.retain(|id, _| named.contains(id));
            self.hidden = self.hidden_before;
        }
    }

    /// Takes the intact records of a damaged region.
    pub(super) fn apply_region(
        &mut self,
        source: Source,
        region: Region,
        records: &mut Vec<Record>,
    ) {
        let location = Location { segment: source.segment, offset: region.from };
        let file = source.segment.file();
        let Region { from, to, is_content_known } = region;
        let rest = if is_content_known { "known" } else { "unknown" };
        self.findings.push(format!(
            "{file}: {} bytes at offset {from} are damaged; {} records in them are intact, the rest of their content is {rest}",
            to - from,
            records.len()
        ));
        self.damaged = Some(location);
        self.opening = None;
        self.region_bytes = to - from;
        self.region_kinds = is_content_known.then(|| kinds_by_group(records));
        for record in records.drain(..) {
            if let Body::Directory(entries) = &record.body {
                for entry in entries {
                    self.check_directory(location, entry);
                }
            } else {
                self.apply(source, record);
            }
        }
        if !is_content_known {
            self.doubt_all_groups(location);
        }
    }

    /// A segment is missing, or its end is unknown.
    pub(super) fn handle_missing_segment(&mut self, segment: SegmentId, what: &str) {
        let location = Location { segment, offset: 0 };
        self.findings.push(format!("{}: {what}", segment.file()));
        self.damaged = Some(location);
        self.region_kinds = None;
        self.doubt_all_groups(location);
    }

    fn doubt_all_groups(&mut self, location: Location) {
        self.hidden = true;
        for group in self.groups.values_mut() {
            group.doubt.get_or_insert(location);
        }
    }

    fn apply(&mut self, source: Source, record: Record) {
        let location = Location { segment: source.segment, offset: record.offset };
        if is_numbered(&record.body) {
            self.apply_numbered(source, location, record);
            return;
        }
        match record.body {
            Body::State(state) => {
                if let Some(named) = &mut self.opening {
                    named.insert(record.group);
                }
                self.apply_state(record.group, record.sequence, *state, location);
            }
            Body::Rewritten { index, term, payload: Some(payload) } => {
                let (sequence, stored_in) = (record.sequence, source.stored_in);
                let payload = Some(self.payloads.take(source, record.offset, &payload));
                let slot = Slot { term, payload, stored_in, sequence };
                self.apply_rewritten(record.group, index, slot);
            }
            _ => {}
        }
    }

    fn apply_rewritten(&mut self, id: GroupId, index: Index, slot: Slot) {
        let group = self.groups.get_mut(&id).filter(|group| slot.sequence >= group.created);
        let left = match group {
            Some(group) => group.slots.fill(index, slot),
            None => Some(slot),
        };
        // Damage hides the entry's position. A later full state may reveal it.
        if let Some(slot) = left {
            self.unplaced.insert((id, index), slot);
        }
    }

    fn apply_state(&mut self, id: GroupId, sequence: u64, state: StateRecord, location: Location) {
        let group = self.groups.entry(id).or_default();
        group.slots.apply_full_state(&state, location);
        if !self.unplaced.is_empty() {
            let of_group = (id, Index(0))..=(id, Index(u64::MAX));
            let strays =
                self.unplaced.extract_if(of_group, |_, slot| slot.sequence >= state.created);
            for ((_, index), slot) in strays {
                let _other_term = group.slots.fill(index, slot);
            }
        }
        group.replica = state.replica;
        group.created = state.created;
        group.hard_state = state.hard_state;
        group.base = state.base;
        group.sequence = sequence;
        group.damage = state.damage;
        group.damaged_in = state.hard_state.term;
        group.doubt = None;
        group.broken = None;
        group.gaps.clear();
    }

    fn apply_numbered(&mut self, source: Source, location: Location, record: Record) {
        let Record { group: id, sequence, body, offset, .. } = record;
        let payload = match &body {
            Body::Append { payload: Some(payload), .. } => {
                Some(self.payloads.take(source, offset, payload))
            }
            _ => None,
        };
        let lost_at = self.damaged.unwrap_or(location);
        let known = match self.groups.get_mut(&id) {
            // The usual case: the next record of a known group.
            Some(group) if sequence == group.sequence + 1 && !matches!(body, Body::Drop) => {
                group.sequence = sequence;
                group.doubt = None;
                group.apply(source, sequence, &body, payload, lost_at);
                return;
            }
            Some(group) => group.sequence,
            None => 0,
        };
        if sequence <= known {
            let (file, at) = (location.segment.file(), location.offset);
            self.findings.push(format!(
                "{file}: the record at offset {at} repeats number {sequence} of group {id} and is ignored"
            ));
            return;
        }
        if let Body::Create(replica) = body {
            let slots = Slots::empty(Index(0));
            let created = sequence;
            let group =
                ReplayedGroup { replica, created, sequence, slots, ..ReplayedGroup::default() };
            self.groups.insert(id, group);
            return;
        }
        let append = match body {
            Body::Append { index, .. } => Some(index),
            _ => None,
        };
        self.follow(id, sequence, append, location);
        if matches!(body, Body::Drop) {
            self.groups.remove(&id);
        } else if let Some(group) = self.groups.get_mut(&id) {
            group.apply(source, sequence, &body, payload, lost_at);
        }
    }

    /// Checks whether records are missing before number `sequence`. `append` is the index of this
    /// record if it is an entry.
    fn follow(&mut self, id: GroupId, sequence: u64, append: Option<Index>, location: Location) {
        let location = self.damaged.unwrap_or(location);
        let Some(group) = self.groups.get_mut(&id) else {
            let broken = Some(location);
            self.groups.insert(id, ReplayedGroup { sequence, broken, ..ReplayedGroup::default() });
            return;
        };
        let missing = sequence - group.sequence - 1;
        let gap = Gap { sequence: group.sequence, commit: group.hard_state.commit };
        group.sequence = sequence;
        // Only if the group was proven before this region, all missing records were in the region.
        let proven_before = group.doubt.is_none() && group.broken.is_none();
        if missing == 0 {
            group.doubt = None;
            return;
        }
        let kinds = self.region_kinds.as_ref().and_then(|kinds| kinds.get(&id)).copied();
        let appends_only = kinds.is_some_and(|kinds| kinds == kinds::APPEND);
        if proven_before && appends_only && missing <= self.region_bytes {
            lose_entries(group, missing, append, location);
        } else {
            group.broken.get_or_insert(location);
            if !proven_before || kinds.is_none_or(|kinds| kinds & kinds::APPEND != 0) {
                group.gaps.push(gap);
            }
        }
    }

    /// The directory of a damaged batch gives the group's last sequence number in it.
    fn check_directory(&mut self, location: Location, entry: &DirectoryEntry) {
        let DirectoryEntry { group: id, kinds, sequence } = *entry;
        let known = self.groups.get(&id).map(|group| group.sequence);
        if kinds & kinds::ABSENT != 0 {
            if known.is_some_and(|known| known <= sequence) {
                self.groups.remove(&id);
            }
        } else if known == Some(sequence) {
            if let Some(group) = self.groups.get_mut(&id) {
                group.doubt = None;
            }
        } else if known.is_none_or(|known| known < sequence) {
            self.follow(id, sequence + 1, None, location);
            if let Some(group) = self.groups.get_mut(&id) {
                group.sequence = sequence;
            }
        }
    }
}

/// Marks `missing` entries as lost, after which nothing else is missing. They may have replaced
/// older entries, but no committed ones, because a commit index is written after the entries that
/// it covers.
fn lose_entries(
    group: &mut ReplayedGroup,
    missing: u64,
    append: Option<Index>,
    location: Location,
) {
    let committed = group.hard_state.commit.max(group.base.applied.index);
    let first = match append {
        Some(next) => Index(next.0.saturating_sub(missing)).max(committed.next()),
        None => committed.next(),
    };
    group.slots.mark_lost_from(first, location);
    if append.is_none() {
        group.slots.append_lost(missing, location);
    }
}

fn kinds_by_group(records: &[Record]) -> BTreeMap<GroupId, u8> {
    let mut kinds = BTreeMap::new();
    for record in records {
        if let Body::Directory(entries) = &record.body {
            for entry in entries {
                *kinds.entry(entry.group).or_insert(0) |= entry.kinds;
            }
        }
    }
    kinds
}
