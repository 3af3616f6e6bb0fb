//! Reads and writes the fields that several kinds of records have: the header, a hard state and a base.

use bytes::BytesMut;
use ringfort_types::{Applied, GroupId, HardState, Index, ReplicaId, Term};

use super::{FORMAT_VERSION, Fields, SegmentChecksum};
use crate::Base;

/// Length of a record without its body.
pub(crate) const RECORD_HEADER_BYTES: usize = 22;
/// The version of records that this executable writes.
pub(super) const VERSION: u8 = {
    assert!(FORMAT_VERSION < 256);
    FORMAT_VERSION.to_le_bytes()[0]
};

/// An index or a sequence number, unless it is so high that counting on could overflow.
pub(super) fn counter(number: u64) -> Option<u64> {
    (number < 1 << 63).then_some(number)
}

pub(super) fn read_hard_state(fields: &mut Fields<'_>) -> Option<HardState> {
    let term = Term(fields.u64()?);
    let vote = fields.u64()?;
    let commit = Index(counter(fields.u64()?)?);
    let vote = (vote != 0).then_some(ReplicaId(vote));
    Some(HardState { term, vote, commit })
}

pub(super) fn read_base(fields: &mut Fields<'_>) -> Option<Base> {
    let index = Index(counter(fields.u64()?)?);
    let term = Term(fields.u64()?);
    let generation = fields.u64()?;
    Some(Base { applied: Applied { index, term }, generation })
}

/// The end of a batch, where the next record is written.
pub(crate) struct Target<'a> {
    /// The bytes of the batch so far, starting with space for its header.
    pub(crate) bytes: &'a mut BytesMut,
    /// Offset of the batch in its segment.
    pub(crate) offset: u64,
    pub(crate) checksum: SegmentChecksum,
}

impl Target<'_> {
    /// Begins a record. [`Target::end`] fills in length and checksum.
    pub(super) fn begin(&mut self, kind: u8, group: GroupId, sequence: u64) -> usize {
        let start = self.bytes.len();
        let mut header = [0; RECORD_HEADER_BYTES];
        header[8] = kind;
        header[9] = VERSION;
        header[10..14].copy_from_slice(&group.0.to_le_bytes());
        header[14..22].copy_from_slice(&sequence.to_le_bytes());
        self.bytes.extend_from_slice(&header);
        start
    }

    /// Fills in length and checksum of the record that begins at `start`. `payload` bytes are still
    /// to follow.
    pub(super) fn end(&mut self, start: usize, payload: usize) {
        let record = &mut self.bytes[start..];
        let length = u32::try_from(record.len() + payload).expect("a record is far below 4 GiB");
        record[4..8].copy_from_slice(&length.to_le_bytes());
        let crc = self.checksum.compute(self.offset + start as u64, &record[4..]);
        record[..4].copy_from_slice(&crc.to_le_bytes());
    }

    pub(super) fn put(&mut self, field: u64) {
        self.bytes.extend_from_slice(&field.to_le_bytes());
    }

    pub(super) fn put_hard_state(&mut self, hard_state: &HardState) {
        self.put(hard_state.term.0);
        self.put(hard_state.vote.map_or(0, |replica| replica.0));
        self.put(hard_state.commit.0);
    }

    pub(super) fn put_base(&mut self, base: &Base) {
        self.put(base.applied.index.0);
        self.put(base.applied.term.0);
        self.put(base.generation);
    }
}
