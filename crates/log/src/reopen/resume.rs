//! From replayed records to a running log: determines what damage cost, and starts a new segment.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_disk::{Disk, DiskErrorKind, DiskOperation};
use ringfort_types::{Entry, GroupId, HardState, Monotonic};

use super::history::{Files, Link, ReplayedLog};
use super::location::{Location, UNPROVEN};
use super::payload::Payload;
use super::replay::{Replay, ReplayedGroup};
use super::slots::Slots;
use crate::builder::{Batch, BatchBuilder, SegmentContext};
use crate::chain::Chain;
use crate::file_log::ReopenedState;
use crate::format::{ENTRY_HEADER_BYTES, Rewrite, SegmentChecksum, SegmentId, flags};
use crate::group::Group;
use crate::live::LiveEntries;
use crate::opening::Opening;
use crate::options::{SHORT_SHARE, opening_bytes};
use crate::segment_pool::{SegmentPool, zeros};
use crate::{Damage, DamageKind, FileLog, LogError, LogOptions, ReopenedGroup, ReopenedLog};

/// Starts a new segment and returns the running log.
pub(super) fn resume(
    disk: &mut dyn Disk,
    options: LogOptions,
    now: Monotonic,
    files: &Files,
    read: ReplayedLog,
) -> Result<(FileLog, ReopenedLog), LogError> {
    let ReplayedLog { replay, links, newest, sequence, unreadable } = read;
    // Segments with unreadable pages are deleted later instead of recycled.
    let reusable = |id: SegmentId, length: u64| if unreadable.contains(&id) { 0 } else { length };
    let fresh = next_segment(files);
    let mut chain = Chain::default();
    for link in &links {
        chain.push(link.id, reusable(link.id, link.length), link.end);
    }
    chain.push(fresh, options.segment_bytes, 0);
    let hidden = replay.hidden;
    let is_whole = replay.damaged.is_none();
    let (groups, carried_over, reopened) = resolve_all(replay, &mut chain);
    let previous = chain.previous();
    options.check_states(states_after_start(&groups))?;
    let context = SegmentContext {
        segment: fresh,
        checksum: SegmentChecksum::new(options.salt, fresh),
        previous: previous.map_or(SegmentId::default(), |segment| segment.id),
        previous_end: previous.map_or(0, |segment| segment.end),
        flags: if hidden { flags::HIDDEN } else { 0 },
    };
    let opening = Opening {
        builder: &mut BatchBuilder::new(context),
        chain: &chain,
        sequence,
        batch_bytes: options.batch_bytes_soft(),
    };
    let batches = opening.build(&groups, &carried_over);
    let spare = find_spare_segment(newest, files, &unreadable, options.segment_bytes);
    // A carried-over entry may be longer than a usual segment.
    let spare = spare.filter(|_| end_of(&batches) <= options.segment_bytes);
    let mut opened = write_opening(disk, fresh, &batches, spare, &options);
    let is_full =
        matches!(&opened, Err(LogError::Disk(error)) if error.kind == DiskErrorKind::Full);
    if is_full && spare.is_none() && is_whole && unreadable.is_empty() {
        for (id, length) in free_disk_space(disk, files, &links, newest)? {
            // It is deleted later instead of recycled.
            chain.set_capacity(id, length);
        }
        opened = write_opening(disk, fresh, &batches, spare, &options);
    }
    let (end, capacity) = opened?;
    chain.set_active_capacity(capacity);
    chain.set_active_end(end);
    let unused = files
        .iter()
        .filter(|(id, _)| Some(**id) != spare && links.iter().all(|link| link.id != **id));
    let mut pool = SegmentPool::new(options.segment_bytes, SegmentId(fresh.0 + 1), Vec::new());
    for (id, length) in unused {
        pool.release(*id, reusable(*id, *length));
    }
    let oldest = chain.oldest_needed();
    while let Some(segment) = chain.pop_before(oldest) {
        pool.release(segment.id, segment.capacity);
    }
    let sequence = sequence + batches.len() as u64;
    let marked = carried_over.is_empty();
    let parts = ReopenedState { options, groups, chain, context, sequence, pool, marked };
    Ok((FileLog::new(parts, now), reopened))
}

/// Determines the state of all groups without starting a segment.
pub(super) fn resolve_only(options: &LogOptions, files: &Files, read: ReplayedLog) -> ReopenedLog {
    let mut chain = Chain::default();
    for link in &read.links {
        chain.push(link.id, link.length, link.end);
    }
    chain.push(next_segment(files), options.segment_bytes, 0);
    let (_, _, reopened) = resolve_all(read.replay, &mut chain);
    reopened
}

fn next_segment(files: &Files) -> SegmentId {
    SegmentId(files.keys().next_back().map_or(1, |id| id.0 + 1))
}

/// Length of all group states when each group has one more term, which the start adds.
fn states_after_start(groups: &BTreeMap<GroupId, Group>) -> u64 {
    groups.values().map(|group| opening_bytes(group.live.terms().len() + 1)).sum()
}

/// An unused segment file. It must be newer than the newest segment in use. Until the new segment
/// is on disk, a power loss can make older files necessary again: that they are unused may be true
/// only in the page cache.
fn find_spare_segment(
    newest: Option<SegmentId>,
    files: &Files,
    unreadable: &BTreeSet<SegmentId>,
    segment_bytes: u64,
) -> Option<SegmentId> {
    let behind = newest.map_or(SegmentId(0), |id| SegmentId(id.0 + 1));
    let mut candidates = files.range(behind..);
    let usable =
        |(id, length): &(&SegmentId, &u64)| **length == segment_bytes && !unreadable.contains(id);
    candidates.find(usable).map(|(id, _)| *id)
}

/// Frees disk space for a log without damage. Deletes files after the newest segment, which an
/// interrupted start has left, and truncates the unused ends of all older segments. Every start
/// begins a new segment; without this, repeated starts on a full disk would use up all spare files.
/// Returns the truncated segments and their new sizes.
fn free_disk_space(
    disk: &mut dyn Disk,
    files: &Files,
    links: &[Link],
    newest: Option<SegmentId>,
) -> Result<Vec<(SegmentId, u64)>, LogError> {
    let Some(newest) = newest else { return Ok(Vec::new()) };
    // The newest segment defines where the others end, and contains their unproven entries.
    disk.execute(&DiskOperation::SyncData(newest.file()))?;
    for id in files.keys().filter(|id| **id > newest) {
        disk.execute(&DiskOperation::Delete(id.file()))?;
    }
    // A file system reuses space only after the deletion is durable.
    disk.execute(&DiskOperation::SyncDirectory)?;
    let mut cut = Vec::new();
    for link in links.iter().filter(|link| link.id != newest && link.length > link.end) {
        disk.execute(&DiskOperation::Truncate { file: link.id.file(), len: link.end })?;
        disk.execute(&DiskOperation::SyncData(link.id.file()))?;
        cut.push((link.id, link.end));
    }
    Ok(cut)
}

fn end_of(opening: &[Batch]) -> u64 {
    opening.last().map_or(0, |batch| batch.header.end())
}

/// Creates the new segment and writes its opening, syncing each batch before the next one. Returns
/// the end of the opening and the size of the file.
fn write_opening(
    disk: &mut dyn Disk,
    fresh: SegmentId,
    batches: &[Batch],
    spare: Option<SegmentId>,
    options: &LogOptions,
) -> Result<(u64, u64), LogError> {
    let segment_bytes = options.segment_bytes;
    let needed = end_of(batches);
    // Without a spare file, a short segment is enough. Writing zeros to a long one would delay the
    // start.
    let capacity = match spare {
        Some(_) => segment_bytes,
        None => segment_bytes.max(needed).min(needed + segment_bytes / SHORT_SHARE),
    };
    if let Err(error) = prepare(disk, fresh, capacity, spare) {
        // Frees the space of the incomplete file. If that fails, the next start does it.
        let _unless_the_disk_is_gone = disk.execute(&DiskOperation::Delete(fresh.file()));
        return Err(error);
    }
    for batch in batches {
        let bytes = batch.bytes.clone();
        let offset = batch.header.offset;
        disk.execute(&DiskOperation::WriteAt { file: fresh.file(), offset, bytes })?;
        disk.execute(&DiskOperation::SyncData(fresh.file()))?;
    }
    Ok((needed, capacity))
}

/// Resolves all groups. Returns their state for the log, the entries to carry over, and the
/// reopened state for the host.
fn resolve_all(
    replay: Replay,
    chain: &mut Chain,
) -> (BTreeMap<GroupId, Group>, Vec<Rewrite>, ReopenedLog) {
    let mut reopened = ReopenedLog {
        findings: replay.findings,
        groups_may_be_missing: replay.hidden,
        ..ReopenedLog::default()
    };
    let mut groups = BTreeMap::new();
    let mut carried_over = Vec::new();
    for (id, replayed) in replay.groups {
        let mut resolution = Resolution {
            chain: &mut *chain,
            carried_over: &mut carried_over,
            findings: &mut reopened.findings,
            damaged: replay.damaged,
        };
        let (group, outside) = resolve(id, replayed, &mut resolution);
        groups.insert(id, group);
        reopened.groups.insert(id, outside);
    }
    (groups, carried_over, reopened)
}

/// Creates the file of the new segment, or renames a spare one.
fn prepare(
    disk: &mut dyn Disk,
    fresh: SegmentId,
    capacity: u64,
    spare: Option<SegmentId>,
) -> Result<(), LogError> {
    if let Some(spare) = spare {
        disk.execute(&DiskOperation::Rename { from: spare.file(), to: fresh.file() })?;
    } else {
        disk.execute(&DiskOperation::Create(fresh.file()))?;
        let mut offset = 0;
        while offset < capacity {
            let bytes = zeros(offset, capacity);
            let length = bytes.len() as u64;
            disk.execute(&DiskOperation::WriteAt { file: fresh.file(), offset, bytes })?;
            offset += length;
        }
        disk.execute(&DiskOperation::SyncData(fresh.file()))?;
    }
    disk.execute(&DiskOperation::SyncDirectory)?;
    Ok(())
}

/// The results that each group adds to.
struct Resolution<'a> {
    chain: &'a mut Chain,
    carried_over: &'a mut Vec<Rewrite>,
    findings: &'a mut Vec<String>,
    /// The last damaged place, which is the cause of losses without a known one.
    damaged: Option<Location>,
}

/// Determines what a group lost, removes its entries from the first lost one on, and splits the
/// rest into the log's state and the host's.
fn resolve(
    id: GroupId,
    mut replayed: ReplayedGroup,
    resolution: &mut Resolution<'_>,
) -> (Group, ReopenedGroup) {
    let Resolution { chain, carried_over, findings, damaged } = resolution;
    let found = found_damage(&replayed, *damaged);
    if let Some(damage) = &found {
        let Damage { file, offset, kind } = damage;
        let what = match kind {
            DamageKind::HardStateLost => "its hard state".to_owned(),
            DamageKind::EntriesLost { first, last } => format!("entries {first} to {last}"),
        };
        let replica = replayed.replica;
        findings.push(format!(
            "{file}: group {id} (replica {replica}) lost {what} because of the damage at offset {offset}"
        ));
    }
    let damage = merge(replayed.damage.take(), found);
    replayed.discard_mixed();
    replayed.slots.truncate_lost();
    let base = replayed.base;
    if replayed.slots.base() != base.applied.index {
        // The gap between the two is too wide, so the group is quarantined.
        replayed.slots = Slots::empty(base.applied.index);
    }
    let fresh = chain.active().id;
    let mut live = LiveEntries::empty(base.applied.index);
    let (mut entries, mut on_disk) = (Vec::new(), Vec::new());
    for (index, slot) in std::mem::take(&mut replayed.slots).into_entries() {
        let term = slot.term;
        let payload = slot.payload.unwrap_or_else(|| Payload::Held(Bytes::new()));
        let stored_in = if slot.stored_in == UNPROVEN { fresh } else { slot.stored_in };
        let bytes = (ENTRY_HEADER_BYTES + payload.len()) as u64;
        live.append(chain, index, term, stored_in, bytes);
        let payload = match payload {
            Payload::Held(payload) => payload,
            Payload::OnDisk(place) => {
                on_disk.push((entries.len(), place));
                Bytes::new()
            }
        };
        if slot.stored_in == UNPROVEN {
            let (sequence, payload) = (slot.sequence, payload.clone());
            carried_over.push(Rewrite { group: id, sequence, index, term, payload });
        }
        entries.push(Entry { term, index, payload });
    }
    let mut hard_state = replayed.hard_state;
    if let Some(newest) = entries.last().map(|entry| entry.term).filter(|t| *t > hard_state.term) {
        // A crash separated the entries of a submission from its hard state. The submission was not
        // durable, so no vote was sent, and the entries show the term.
        hard_state = HardState { term: newest, vote: None, ..hard_state };
    }
    let replica = replayed.replica;
    let outside =
        ReopenedGroup { replica, hard_state, base, entries, on_disk, damage: damage.clone() };
    let sequence = replayed.sequence;
    let created = replayed.created;
    let (damaged_in, listed) = (hard_state.term, None);
    let group =
        Group { replica, created, hard_state, base, sequence, live, damage, damaged_in, listed };
    (group, outside)
}

/// The damage that this start found.
fn found_damage(replayed: &ReplayedGroup, damaged: Option<Location>) -> Option<Damage> {
    if let Some(location) = replayed.broken.or(replayed.doubt) {
        let (file, offset) = (location.file(), location.offset);
        return Some(Damage { file, offset, kind: DamageKind::HardStateLost });
    }
    let (first, last, location) = replayed.slots.lost(damaged)?;
    let kind = DamageKind::EntriesLost { first, last };
    Some(Damage { file: location.file(), offset: location.offset, kind })
}

/// Combines earlier damage with that of this start: both ranges of entries, or the loss of the hard
/// state.
fn merge(before: Option<Damage>, found: Option<Damage>) -> Option<Damage> {
    let (Some(before), Some(found)) = (before.clone(), found.clone()) else {
        return before.or(found);
    };
    let kind = match (before.kind, found.kind) {
        (
            DamageKind::EntriesLost { first: f1, last: l1 },
            DamageKind::EntriesLost { first: f2, last: l2 },
        ) => DamageKind::EntriesLost { first: f1.min(f2), last: l1.max(l2) },
        _ => DamageKind::HardStateLost,
    };
    Some(Damage { kind, ..before })
}
