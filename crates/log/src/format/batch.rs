//! Batches and their headers.

use bytes::Bytes;

use super::{
    ALIGNMENT, FORMAT_VERSION, Fields, Record, RecordRead, SegmentChecksum, SegmentId, aligned,
    read_record,
};

/// The first bytes of every batch.
const MAGIC: [u8; 8] = *b"RingfLog";
pub(crate) const BATCH_HEADER_BYTES: usize = 72;
/// Offset of the bytes that a header's checksum covers.
const CHECKED_FROM: usize = 12;

/// Bits of [`BatchHeader::flags`].
pub(crate) mod flags {
    /// The batch belongs to the opening of its segment, which holds group states and, after a
    /// start, carried-over entries.
    pub(crate) const OPENING: u16 = 1;
    /// The opening continues in the next batch. A segment counts only when its opening is complete.
    pub(crate) const MORE: u16 = 2;
    /// Damage may have hidden groups at some time. All later batches have this flag.
    pub(crate) const HIDDEN: u16 = 4;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    /// Bits of [`flags`].
    pub(crate) flags: u16,
    /// The segment that contains the batch.
    pub(crate) segment: SegmentId,
    /// The batch's offset in the segment. Everything before the offset was durable when the batch was written.
    pub(crate) offset: u64,
    /// Number of the batch, without gaps along the chain of segments.
    pub(crate) sequence: u64,
    /// The previous segment of the chain; 0 if there is none.
    pub(crate) previous: SegmentId,
    /// Where the previous segment ends.
    pub(crate) previous_end: u64,
    /// The oldest segment that a start needs.
    pub(crate) oldest: SegmentId,
    /// Length of header, records and directory, without padding.
    pub(crate) length: u32,
    /// Number of records without the directory.
    pub(crate) records: u32,
}

impl BatchHeader {
    /// Whether the batch belongs to its segment's opening.
    pub(crate) fn is_opening(&self) -> bool {
        self.flags & flags::OPENING != 0
    }

    /// Whether the opening continues in the next batch.
    pub(crate) fn more_opening(&self) -> bool {
        self.flags & flags::MORE != 0
    }

    /// Offset of the next batch.
    pub(crate) fn end(&self) -> u64 {
        self.offset.saturating_add(aligned(u64::from(self.length)))
    }

    /// The bytes of the header.
    pub(crate) fn encode(&self, checksum: SegmentChecksum) -> [u8; BATCH_HEADER_BYTES] {
        let mut bytes = [0; BATCH_HEADER_BYTES];
        let mut at = CHECKED_FROM;
        let mut put = |field: &[u8]| {
            bytes[at..at + field.len()].copy_from_slice(field);
            at += field.len();
        };
        put(&FORMAT_VERSION.to_le_bytes());
        put(&self.flags.to_le_bytes());
        put(&self.segment.0.to_le_bytes());
        put(&self.offset.to_le_bytes());
        put(&self.sequence.to_le_bytes());
        put(&self.previous.0.to_le_bytes());
        put(&self.previous_end.to_le_bytes());
        put(&self.oldest.0.to_le_bytes());
        put(&self.length.to_le_bytes());
        put(&self.records.to_le_bytes());
        let crc = checksum.compute(self.offset, &bytes[CHECKED_FROM..]);
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..CHECKED_FROM].copy_from_slice(&crc.to_le_bytes());
        bytes
    }
}

/// The result of reading a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderRead {
    /// A header with a valid checksum.
    Valid(BatchHeader),
    /// A header in a format that this executable does not know.
    Newer(u16),
    /// Not a header.
    Invalid,
}

/// Whether bytes look like a damaged header for this segment or with this sequence number. Unless
/// both fields are damaged, one of them is still intact. Headers from an earlier use of the file
/// have neither.
pub(crate) fn looks_like_header(bytes: &[u8], segment: SegmentId, sequence: Option<u64>) -> bool {
    const SEGMENT: usize = CHECKED_FROM + 4;
    const SEQUENCE: usize = SEGMENT + 16;
    let stands = |at: usize, number: u64| bytes.get(at..at + 8) == Some(&number.to_le_bytes()[..]);
    stands(SEGMENT, segment.0) || sequence.is_some_and(|sequence| stands(SEQUENCE, sequence))
}

/// Whether bytes begin like a batch of any log.
pub(crate) fn has_magic(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Reads the header at `offset` of a segment. `bytes` begin there.
pub(crate) fn read_header(
    bytes: &[u8],
    checksum: SegmentChecksum,
    segment: SegmentId,
    offset: u64,
) -> HeaderRead {
    let Some((bytes, _)) = bytes.split_first_chunk::<BATCH_HEADER_BYTES>() else {
        return HeaderRead::Invalid;
    };
    if !has_magic(bytes) {
        return HeaderRead::Invalid;
    }
    parse_header(bytes, checksum, segment, offset).unwrap_or(HeaderRead::Invalid)
}

fn parse_header(
    bytes: &[u8; BATCH_HEADER_BYTES],
    checksum: SegmentChecksum,
    segment: SegmentId,
    offset: u64,
) -> Option<HeaderRead> {
    let mut fields = Fields(&bytes[8..]);
    let crc = fields.u32()?;
    if crc != checksum.compute(offset, &bytes[CHECKED_FROM..]) {
        return None;
    }
    let version = fields.u16()?;
    if version > FORMAT_VERSION {
        return Some(HeaderRead::Newer(version));
    }
    let header = BatchHeader {
        flags: fields.u16()?,
        segment: SegmentId(fields.u64()?),
        offset: fields.u64()?,
        sequence: super::fields::counter(fields.u64()?)?,
        previous: SegmentId(fields.u64()?),
        previous_end: fields.u64()?,
        oldest: SegmentId(fields.u64()?),
        length: fields.u32()?,
        records: fields.u32()?,
    };
    let in_place = header.segment == segment
        && header.offset == offset
        && header.previous < segment
        && header.length as usize >= BATCH_HEADER_BYTES;
    in_place.then_some(HeaderRead::Valid(header))
}

/// The result of reading a batch.
#[derive(Debug)]
pub(crate) enum BatchRead {
    /// Header and records are intact.
    Valid(BatchHeader),
    /// The header is valid, but something after the header is missing or damaged.
    Damaged(BatchHeader),
    /// A batch or record in a format that this executable does not know.
    Newer(u16),
    /// Not a batch.
    Invalid,
    /// The batch is longer than the given bytes.
    Short(BatchHeader),
}

/// Reads the batch at `offset` of a segment. `bytes` begin there. Replaces the content of `records`
/// by the records of the batch, the directory last.
pub(crate) fn read_batch(
    bytes: &Bytes,
    checksum: SegmentChecksum,
    segment: SegmentId,
    offset: u64,
    records: &mut Vec<Record>,
) -> BatchRead {
    records.clear();
    let header = match read_header(bytes, checksum, segment, offset) {
        HeaderRead::Valid(header) => header,
        HeaderRead::Newer(version) => return BatchRead::Newer(version),
        HeaderRead::Invalid => return BatchRead::Invalid,
    };
    let length = header.length as usize;
    if bytes.len() < length {
        return BatchRead::Short(header);
    }
    let bytes = bytes.slice(..length);
    let mut at = BATCH_HEADER_BYTES;
    while at < length {
        match read_record(&bytes, at, checksum, offset + at as u64) {
            RecordRead::Valid(record) if record.intact() => {
                at += record.length;
                records.push(record);
            }
            RecordRead::Newer(version) => return BatchRead::Newer(version),
            RecordRead::Valid(_) | RecordRead::Invalid => return BatchRead::Damaged(header),
        }
    }
    let complete = records.len() == header.records as usize + 1
        && records.last().is_some_and(Record::is_directory);
    if complete { BatchRead::Valid(header) } else { BatchRead::Damaged(header) }
}

const _: () = assert!((BATCH_HEADER_BYTES as u64) < ALIGNMENT);

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> BatchHeader {
        BatchHeader {
            flags: flags::OPENING,
            segment: SegmentId(7),
            offset: 1024,
            sequence: 9,
            previous: SegmentId(5),
            previous_end: 4096,
            oldest: SegmentId(4),
            length: 600,
            records: 3,
        }
    }

    #[test]
    fn a_header_is_valid_only_in_its_place() {
        let checksum = SegmentChecksum::new(1, SegmentId(7));
        let bytes = header().encode(checksum);
        let read = |checksum, segment, offset| read_header(&bytes, checksum, segment, offset);
        assert_eq!(read(checksum, SegmentId(7), 1024), HeaderRead::Valid(header()));
        assert_eq!(read(checksum, SegmentId(7), 512), HeaderRead::Invalid);
        assert_eq!(read(checksum, SegmentId(8), 1024), HeaderRead::Invalid);
        let other_segment = SegmentChecksum::new(1, SegmentId(8));
        assert_eq!(read(other_segment, SegmentId(8), 1024), HeaderRead::Invalid);
        let other_salt = SegmentChecksum::new(2, SegmentId(7));
        assert_eq!(read(other_salt, SegmentId(7), 1024), HeaderRead::Invalid);
    }

    #[test]
    fn a_newer_version_is_not_reported_as_damage() {
        let checksum = SegmentChecksum::new(1, SegmentId(7));
        let mut bytes = header().encode(checksum);
        bytes[CHECKED_FROM] = 2;
        assert_eq!(read_header(&bytes, checksum, SegmentId(7), 1024), HeaderRead::Invalid);
        let crc = checksum.compute(1024, &bytes[CHECKED_FROM..]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(read_header(&bytes, checksum, SegmentId(7), 1024), HeaderRead::Newer(2));
    }
}
