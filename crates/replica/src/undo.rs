//! Undo records, which give the whole values of recorded patches to the readers that need them (`docs/rfd/0061-patches-in-the-history.md`).
//!
//! While such a reader records a key, each version that the history has as a patch gets an undo record. The records of a key form
//! chains, each of which ends at a whole value:
//!
//! ```text
//!   version 5 ── reverse patch ─▶ version 8 ── reverse patch ─▶ version 9: the present value of the key, or a copy
//!
//! record   00  weight of the chain(8)   the version is the present one
//!          01  `Patch`                  turns the value of the patch's version, which is the next one, into this value
//!          02  value…
//! ```
//!
//! A record depends only on later records, so trimming the history breaks no chain.

use bytes::{Buf, Bytes, BytesMut};
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::redis::Patch;
use ringfort_types::{GroupId, Version};

use crate::layout::{self, Head};
use crate::machine::MachineError;

const PRESENT: u8 = 0;
const REVERSE: u8 = 1;
/// The first byte of a record that has the whole value.
pub(crate) const WHOLE: u8 = 2;
/// Following one record takes about as long as copying this many bytes.
const STEP_WEIGHT: usize = 256;
/// The chain of a small value may have this weight.
const WEIGHT_MIN: usize = 4 << 10;
/// The records of a chain that are fetched together.
const FETCHED_ROWS: usize = 4096;

const MALFORMED: MachineError = MachineError::Malformed("undo record");

/// The outcome of a search for an earlier value.
pub(crate) enum Lookup {
    Found(Bytes),
    /// No reader needed the value when the patch was recorded.
    Unwanted,
    /// The key was changed after the last such reader had left.
    Lost,
}

/// The record of a present version, whose chain has this weight.
pub(crate) fn present(weight: u64) -> Bytes {
    [&[PRESENT][..], &weight.to_le_bytes()].concat().into()
}

/// The weight in a record that begins with these bytes. `None`: the version has been replaced.
pub(crate) fn weight_of(record: &[u8]) -> Option<u64> {
    record.strip_prefix(&[PRESENT])?.try_get_u64_le().ok()
}

/// The record with a reverse patch, and the new weight of its chain. `None`: following the chain would cost more than a copy of the value.
pub(crate) fn reverse(patch: &Patch, weight: u64) -> Option<(Bytes, u64)> {
    let mut record = BytesMut::from(&[REVERSE][..]);
    patch.encode(&mut record);
    let weight = weight + (STEP_WEIGHT + record.len()) as u64;
    (weight <= patch.len.max(WEIGHT_MIN) as u64).then(|| (record.freeze(), weight))
}

/// Fetches what [`value_at`] reads. Returns whether all of that is in memory.
pub(crate) fn fetch(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    data_key: &[u8],
    version: Version,
) -> bool {
    let [start, end] = [version, Version(u64::MAX)].map(|it| layout::undo_key(data_key, it));
    if !engine.fetch(group, &start) {
        return false;
    }
    // An error is reported when the record is read.
    match engine.head(group, &start).ok().flatten().and_then(|it| it.bytes().first().copied()) {
        Some(PRESENT) => engine.fetch(group, data_key),
        Some(REVERSE) if engine.blocks() => fetch_chain(engine, group, data_key, start, &end),
        _ => true,
    }
}

/// Fetches a chain part by part, and then the whole value at its end.
fn fetch_chain(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    data_key: &[u8],
    mut start: Bytes,
    end: &[u8],
) -> bool {
    loop {
        let (range, mut last) = (Range::new(&start, Some(end)), None);
        if !engine.fetch_range(group, range, FETCHED_ROWS) {
            return false;
        }
        let scanned = engine.scan_heads(group, range, FETCHED_ROWS, &mut |key, head| {
            last = match head.bytes().first() {
                Some(&REVERSE) => return ScanControl::Continue,
                Some(&WHOLE) => Some(key.to_vec()),
                _ => Some(data_key.to_vec()),
            };
            ScanControl::Stop
        });
        // An error is reported when the chain is read.
        match scanned.ok().and_then(|it| it.cut_after).filter(|_| last.is_none()) {
            Some(key) => start = layout::after(&key),
            None => return engine.fetch(group, last.as_deref().unwrap_or(data_key)),
        }
    }
}

/// The value that a key had at a version which the history has as a patch.
pub(crate) fn value_at(
    engine: &dyn StorageEngine,
    group: GroupId,
    data_key: &[u8],
    version: Version,
) -> Result<Lookup, MachineError> {
    let Some(first) = engine.head(group, &layout::undo_key(data_key, version))? else {
        return Ok(Lookup::Unwanted);
    };
    let has_chain = first.bytes().first() == Some(&REVERSE);
    let mut patches =
        if has_chain { chain_from(engine, group, data_key, version)? } else { Vec::new() };
    let last = patches.last().map_or(version, |patch| patch.version);
    let Some(value) = whole_value(engine, group, data_key, last)? else { return Ok(Lookup::Lost) };
    if patches.is_empty() {
        return Ok(Lookup::Found(value));
    }
    // The value may have grown a lot since. Only a tail moves bytes, so the patches after the last tail need only the value's beginning.
    let first = patches.iter().rposition(|patch| patch.tail > 0).map_or(0, |at| at + 1);
    let len = patches.get(first).map_or(value.len(), |patch| patch.len);
    for patch in &mut patches[first..] {
        patch.truncate(len);
    }
    let value = value[..len.min(value.len())].to_vec();
    let value = patches.iter().rev().try_fold(value, |value, patch| patch.apply_to(value));
    // A page counts only the length of a value, so the value must keep no spare capacity.
    Ok(Lookup::Found(value.ok_or(MALFORMED)?.into_boxed_slice().into()))
}

/// The reverse patches that follow each other from a version on.
fn chain_from(
    engine: &dyn StorageEngine,
    group: GroupId,
    data_key: &[u8],
    mut version: Version,
) -> Result<Vec<Patch>, MachineError> {
    let [start, end] = [version, Version(u64::MAX)].map(|it| layout::undo_key(data_key, it));
    let mut patches = Vec::new();
    engine.scan(group, Range::new(&start, Some(&end)), &mut |key, record| {
        let record =
            record.strip_prefix(&[REVERSE]).filter(|_| key.ends_with(&version.0.to_be_bytes()));
        let Some(patch) = record.and_then(|it| Patch::decode(&mut Bytes::copy_from_slice(it)))
        else {
            return ScanControl::Stop;
        };
        version = patch.version;
        patches.push(patch);
        ScanControl::Continue
    })?;
    Ok(patches)
}

/// The value at the end of a chain. `None`: the key was changed without an update of the chain.
fn whole_value(
    engine: &dyn StorageEngine,
    group: GroupId,
    data_key: &[u8],
    version: Version,
) -> Result<Option<Bytes>, MachineError> {
    let record = engine.get(group, &layout::undo_key(data_key, version))?;
    if let Some(record) = record.filter(|record| record.first() == Some(&WHOLE)) {
        return Ok(Some(record.into_bytes_from(1)));
    }
    let Some(stored) = engine.get(group, data_key)? else { return Ok(None) };
    let (head, len) = Head::decode(&stored).ok_or_else(MachineError::malformed_value)?;
    Ok((head.version == version).then(|| stored.into_bytes_from(len)))
}
