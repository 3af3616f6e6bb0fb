//! Records, the content of a batch.
//!
//! The first checksum of a record covers everything but the payload of an entry, which has its own.
//! If only a payload is damaged, and most bytes are payload, it is still known which entry it was.

use bytes::Bytes;
use ringfort_types::{Entry, GroupId, HardState, Index, ReplicaId, Term};

use super::fields::{RECORD_HEADER_BYTES, Target, VERSION, counter, read_base, read_hard_state};
use super::{Fields, SegmentChecksum, StateRecord, state};
use crate::Base;

/// Length of an entry without its payload.
pub(crate) const ENTRY_HEADER_BYTES: usize = RECORD_HEADER_BYTES + 20;
/// Length of a group's entry in a directory.
pub(crate) const DIRECTORY_ENTRY_BYTES: usize = 13;

/// Kinds of records.
mod kind {
    pub(super) const APPEND: u8 = 1;
    pub(super) const REWRITTEN: u8 = 2;
    pub(super) const HARD_STATE: u8 = 3;
    pub(super) const CREATE: u8 = 4;
    pub(super) const COMPACT: u8 = 5;
    pub(super) const DROP: u8 = 6;
    pub(super) const STATE: u8 = 7;
    pub(super) const DIRECTORY: u8 = 8;
}

/// Bits of [`DirectoryEntry::kinds`]: the kinds of the group's numbered records in the batch.
pub(crate) mod kinds {
    pub(crate) const APPEND: u8 = 1;
    pub(crate) const HARD_STATE: u8 = 2;
    pub(crate) const CREATE: u8 = 4;
    pub(crate) const COMPACT: u8 = 8;
    pub(crate) const DROP: u8 = 16;
    /// The batch contains the group's full state.
    pub(crate) const STATE: u8 = 32;
    /// The group does not exist at the end of the batch.
    pub(crate) const ABSENT: u8 = 64;
}

/// The entry of a group in the directory of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DirectoryEntry {
    pub(crate) group: GroupId,
    /// Bits of [`kinds`].
    pub(crate) kinds: u8,
    /// Sequence number of the group's last record in the batch. In an opening: of its last record
    /// before the segment.
    pub(crate) sequence: u64,
}

/// The content of a record.
#[derive(Clone, Debug)]
pub(crate) enum Body {
    /// An entry. It follows the group's last one or replaces all entries from its index on.
    Append {
        index: Index,
        term: Term,
        /// `None` if the payload is damaged.
        payload: Option<Bytes>,
    },
    /// A copy of an entry from an older segment, with its old sequence number. It counts only if
    /// the group's log has this term at this index.
    Rewritten {
        index: Index,
        term: Term,
        /// `None` if the payload is damaged.
        payload: Option<Bytes>,
    },
    HardState(HardState),
    Create(ReplicaId),
    Compact(Base),
    Drop,
    /// The group's state without payloads. It has no sequence number of its own, but repeats the
    /// last one.
    State(Box<StateRecord>),
    /// The last record of each batch. Its sequence number is the number of the batch.
    Directory(Vec<DirectoryEntry>),
}

/// A record whose first checksum is valid.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// The record's offset in the segment.
    pub(crate) offset: u64,
    /// The record's length, including the payload.
    pub(crate) length: usize,
    pub(crate) group: GroupId,
    /// The record's number among the records of its group. The numbers have no gaps.
    pub(crate) sequence: u64,
    pub(crate) body: Body,
}

impl Record {
    /// Whether the payload is intact too.
    pub(crate) fn intact(&self) -> bool {
        !matches!(
            self.body,
            Body::Append { payload: None, .. } | Body::Rewritten { payload: None, .. }
        )
    }

    pub(crate) fn is_directory(&self) -> bool {
        matches!(self.body, Body::Directory(_))
    }
}

/// An entry to write again in a newer segment.
#[derive(Clone, Debug)]
pub(crate) struct Rewrite {
    pub(crate) group: GroupId,
    /// The sequence number of the record that first wrote the entry.
    pub(crate) sequence: u64,
    pub(crate) index: Index,
    pub(crate) term: Term,
    pub(crate) payload: Bytes,
}

impl Rewrite {
    /// Length of its record.
    pub(crate) fn record_bytes(&self) -> usize {
        ENTRY_HEADER_BYTES + self.payload.len()
    }
}

/// The result of reading a record.
#[derive(Debug)]
pub(crate) enum RecordRead {
    Valid(Record),
    /// A record in a format that this executable does not know.
    Newer(u16),
    Invalid,
}

/// Whether bytes may begin with a record of a known kind and version. A cheap check before the
/// checksum.
pub(crate) fn may_begin_record(bytes: &[u8]) -> bool {
    let known = kind::APPEND..=kind::DIRECTORY;
    bytes.get(8).is_some_and(|kind| known.contains(kind)) && bytes.get(9) == Some(&VERSION)
}

/// Reads the record at `at` of `bytes`, which is at `offset` of its segment.
pub(crate) fn read_record(
    bytes: &Bytes,
    at: usize,
    checksum: SegmentChecksum,
    offset: u64,
) -> RecordRead {
    parse(bytes, at, checksum, offset).unwrap_or(RecordRead::Invalid)
}

fn parse(bytes: &Bytes, at: usize, checksum: SegmentChecksum, offset: u64) -> Option<RecordRead> {
    let rest = bytes.get(at..)?;
    let mut fields = Fields(rest.get(..RECORD_HEADER_BYTES)?);
    let crc = fields.u32()?;
    let length = fields.u32()? as usize;
    let kind = fields.u8()?;
    let version = fields.u8()?;
    let group = GroupId(fields.u32()?);
    let sequence = fields.u64()?;
    let whole = rest.get(..length)?;
    let is_entry = matches!(kind, kind::APPEND | kind::REWRITTEN);
    let sealed = if is_entry { ENTRY_HEADER_BYTES } else { length };
    if crc != checksum.compute(offset, whole.get(4..sealed)?) {
        return None;
    }
    if version > VERSION {
        return Some(RecordRead::Newer(u16::from(version)));
    }
    let sequence = counter(sequence)?;
    let body = if is_entry {
        let payload = bytes.slice(at + ENTRY_HEADER_BYTES..at + length);
        parse_entry(kind, whole.get(RECORD_HEADER_BYTES..)?, payload)?
    } else {
        parse_body(kind, whole.get(RECORD_HEADER_BYTES..)?)?
    };
    let record = Record { offset, length, group, sequence, body };
    Some(RecordRead::Valid(record))
}

fn parse_entry(kind: u8, body: &[u8], payload: Bytes) -> Option<Body> {
    let mut fields = Fields(body);
    let index = Index(counter(fields.u64()?)?);
    let term = Term(fields.u64()?);
    let crc = fields.u32()?;
    let payload = (crc32c::crc32c(&payload) == crc).then_some(payload);
    Some(if kind == kind::APPEND {
        Body::Append { index, term, payload }
    } else {
        Body::Rewritten { index, term, payload }
    })
}

fn parse_body(kind: u8, body: &[u8]) -> Option<Body> {
    let mut fields = Fields(body);
    let body = match kind {
        kind::HARD_STATE => Body::HardState(read_hard_state(&mut fields)?),
        kind::CREATE => Body::Create(ReplicaId(fields.u64()?)),
        kind::COMPACT => Body::Compact(read_base(&mut fields)?),
        kind::DROP => Body::Drop,
        kind::STATE => Body::State(Box::new(state::read(&mut fields)?)),
        kind::DIRECTORY => Body::Directory(read_directory(&mut fields)?),
        _ => return None,
    };
    fields.0.is_empty().then_some(body)
}

fn read_directory(fields: &mut Fields<'_>) -> Option<Vec<DirectoryEntry>> {
    let mut entries = Vec::with_capacity(fields.0.len() / DIRECTORY_ENTRY_BYTES);
    while !fields.0.is_empty() {
        entries.push(DirectoryEntry {
            group: GroupId(fields.u32()?),
            kinds: fields.u8()?,
            sequence: counter(fields.u64()?)?,
        });
    }
    Some(entries)
}

/// Writes an entry.
pub(crate) fn push_append(target: &mut Target<'_>, group: GroupId, sequence: u64, entry: &Entry) {
    push_entry(target, kind::APPEND, group, sequence, entry.index, entry.term, &entry.payload);
}

/// Writes a copy of an entry from an older segment. It keeps its sequence number.
pub(crate) fn push_rewritten(target: &mut Target<'_>, entry: &Rewrite) {
    let Rewrite { group, sequence, index, term, ref payload } = *entry;
    push_entry(target, kind::REWRITTEN, group, sequence, index, term, payload);
}

fn push_entry(
    target: &mut Target<'_>,
    kind: u8,
    group: GroupId,
    sequence: u64,
    index: Index,
    term: Term,
    payload: &[u8],
) {
    // This is the hot path: the header is built on the stack and copied once.
    let mut head = [0; ENTRY_HEADER_BYTES];
    let start = target.offset + target.bytes.len() as u64;
    let length = u32::try_from(ENTRY_HEADER_BYTES + payload.len());
    let length = length.expect("a record is far below 4 GiB");
    head[4..8].copy_from_slice(&length.to_le_bytes());
    head[8] = kind;
    head[9] = VERSION;
    head[10..14].copy_from_slice(&group.0.to_le_bytes());
    head[14..22].copy_from_slice(&sequence.to_le_bytes());
    head[22..30].copy_from_slice(&index.0.to_le_bytes());
    head[30..38].copy_from_slice(&term.0.to_le_bytes());
    head[38..].copy_from_slice(&crc32c::crc32c(payload).to_le_bytes());
    let crc = target.checksum.compute(start, &head[4..]);
    head[..4].copy_from_slice(&crc.to_le_bytes());
    target.bytes.extend_from_slice(&head);
    target.bytes.extend_from_slice(payload);
}

pub(crate) fn push_hard_state(
    target: &mut Target<'_>,
    group: GroupId,
    sequence: u64,
    hard_state: &HardState,
) {
    let start = target.begin(kind::HARD_STATE, group, sequence);
    target.put_hard_state(hard_state);
    target.end(start, 0);
}

pub(crate) fn push_create(
    target: &mut Target<'_>,
    group: GroupId,
    sequence: u64,
    replica: ReplicaId,
) {
    let start = target.begin(kind::CREATE, group, sequence);
    target.put(replica.0);
    target.end(start, 0);
}

pub(crate) fn push_compact(target: &mut Target<'_>, group: GroupId, sequence: u64, base: &Base) {
    let start = target.begin(kind::COMPACT, group, sequence);
    target.put_base(base);
    target.end(start, 0);
}

pub(crate) fn push_drop(target: &mut Target<'_>, group: GroupId, sequence: u64) {
    let start = target.begin(kind::DROP, group, sequence);
    target.end(start, 0);
}

/// Writes the full state of a group. `sequence` is the number of its last record.
pub(crate) fn push_state(
    target: &mut Target<'_>,
    group: GroupId,
    sequence: u64,
    state: &StateRecord,
) {
    let start = target.begin(kind::STATE, group, sequence);
    state::write(target, state);
    target.end(start, 0);
}

/// Writes the directory of batch number `batch`.
pub(crate) fn push_directory(target: &mut Target<'_>, batch: u64, entries: &[DirectoryEntry]) {
    let start = target.begin(kind::DIRECTORY, GroupId(0), batch);
    for entry in entries {
        let mut bytes = [0; DIRECTORY_ENTRY_BYTES];
        bytes[..4].copy_from_slice(&entry.group.0.to_le_bytes());
        bytes[4] = entry.kinds;
        bytes[5..].copy_from_slice(&entry.sequence.to_le_bytes());
        target.bytes.extend_from_slice(&bytes);
    }
    target.end(start, 0);
}
