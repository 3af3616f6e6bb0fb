//! Headers and limits of the stream, and their checks. All integers are little endian.

use ringfort_types::{Applied, GroupId, Index, Term};

use crate::store::{
    Generation, STORED_KEY_BYTES_MAX, STORED_VALUE_BYTES_MAX, StoreSize, StreamError,
};

/// The version that is written, and the newest version that can be read.
pub(crate) const FORMAT_VERSION: u16 = 1;

pub(super) const FILE_MAGIC: [u8; 8] = *b"RFSNAPF\n";
pub(super) const STREAM_MAGIC: [u8; 8] = *b"RFSNAPS\n";

/// The beginning of each file and stream, in all versions: magic, version, two zero bytes, CRC.
pub(super) const PROLOGUE_BYTES: usize = 16;
/// Length of the file header. The stream follows it.
pub(crate) const FILE_HEADER_BYTES: usize = 32;
/// Length of the stream header, including the prologue.
pub(super) const STREAM_HEADER_BYTES: usize = 64;
/// Length of a frame header.
pub(super) const FRAME_HEADER_BYTES: usize = 20;
/// Length of the tail's payload.
pub(super) const TAIL_BYTES: usize = 40;
/// A frame ends before the record that would make its payload longer than this.
pub(super) const FRAME_PAYLOAD_TARGET: usize = 64 << 10;
/// Each record begins with two lengths of at most five bytes.
pub(super) const RECORD_LENGTHS_BYTES_MAX: usize = 10;
/// The largest possible record has a frame of its own.
pub(super) const FRAME_PAYLOAD_MAX: usize =
    STORED_KEY_BYTES_MAX + STORED_VALUE_BYTES_MAX + RECORD_LENGTHS_BYTES_MAX;

const _: () = assert!(FRAME_PAYLOAD_TARGET <= FRAME_PAYLOAD_MAX);
const _: () = assert!(FRAME_PAYLOAD_MAX <= u32::MAX as usize);

/// Kind of a frame with records.
pub(super) const KIND_RECORDS: u32 = u32::from_le_bytes(*b"RECS");
/// Kind of the last frame of a stream.
pub(super) const KIND_TAIL: u32 = u32::from_le_bytes(*b"TAIL");

/// The stream header: describes the content of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamHeader {
    /// The group of the store.
    pub(crate) group: GroupId,
    /// The applied position of the store.
    pub(crate) applied: Applied,
    /// Number of records, and bytes of keys and values.
    pub(crate) size: StoreSize,
}

pub(super) fn prologue(magic: [u8; 8]) -> [u8; PROLOGUE_BYTES] {
    let mut bytes = [0; PROLOGUE_BYTES];
    bytes[..8].copy_from_slice(&magic);
    bytes[8..10].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
    let crc = crc32c::crc32c(&bytes[..12]);
    bytes[12..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Checks a prologue. Its checksum distinguishes a newer format from a damaged one.
pub(super) fn check_prologue(bytes: &[u8], magic: [u8; 8]) -> Result<(), Fault> {
    if bytes[..8] != magic {
        return Err(Fault::damaged(0, "this is not a snapshot"));
    }
    if crc32c::crc32c(&bytes[..12]) != u32_at(bytes, 12) {
        return Err(Fault::damaged(8, "wrong checksum of the format version"));
    }
    match u16_at(bytes, 8) {
        FORMAT_VERSION if u16_at(bytes, 10) == 0 => Ok(()),
        FORMAT_VERSION => Err(Fault::damaged(10, "the reserved bytes are not zero")),
        0 => Err(Fault::damaged(8, "format version 0 does not exist")),
        found => Err(Fault::Newer { found }),
    }
}

/// The header of a file.
///
/// ```text
///  0 prologue  16 group u32  20 generation u64  28 CRC of 0..28
/// ```
pub(crate) fn file_header(group: GroupId, generation: Generation) -> [u8; FILE_HEADER_BYTES] {
    let mut bytes = [0; FILE_HEADER_BYTES];
    bytes[..PROLOGUE_BYTES].copy_from_slice(&prologue(FILE_MAGIC));
    bytes[16..20].copy_from_slice(&group.0.to_le_bytes());
    bytes[20..28].copy_from_slice(&generation.0.to_le_bytes());
    let crc = crc32c::crc32c(&bytes[..28]);
    bytes[28..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Checks that the header of a file names this group and generation.
pub(crate) fn check_file_header(
    bytes: &[u8],
    group: GroupId,
    generation: Generation,
) -> Result<(), Fault> {
    if bytes.len() < PROLOGUE_BYTES {
        return Err(Fault::damaged(bytes.len() as u64, "the file ends within its header"));
    }
    check_prologue(bytes, FILE_MAGIC)?;
    if bytes.len() < FILE_HEADER_BYTES {
        return Err(Fault::damaged(bytes.len() as u64, "the file ends within its header"));
    }
    if crc32c::crc32c(&bytes[..28]) != u32_at(bytes, 28) {
        return Err(Fault::damaged(16, "wrong checksum of the file header"));
    }
    let found = (u32_at(bytes, 16), u64_at(bytes, 20));
    if found != (group.0, generation.0) {
        let reason = format!("it belongs to group {}, generation {}", found.0, found.1);
        return Err(Fault::damaged(16, reason));
    }
    Ok(())
}

impl StreamHeader {
    /// ```text
    ///  0 prologue  16 group u32  20 zero u32  24 applied index u64  32 applied term u64
    ///  40 records u64  48 bytes of keys and values u64  56 zero u32  60 CRC of 0..60
    /// ```
    pub(super) fn encode(&self) -> [u8; STREAM_HEADER_BYTES] {
        let mut bytes = [0; STREAM_HEADER_BYTES];
        bytes[..PROLOGUE_BYTES].copy_from_slice(&prologue(STREAM_MAGIC));
        bytes[16..20].copy_from_slice(&self.group.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.applied.index.0.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.applied.term.0.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.size.keys.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.size.bytes.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..60]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a header whose prologue was already checked.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let at = PROLOGUE_BYTES as u64;
        if salt_of(bytes) != u32_at(bytes, 60) {
            return Err(Fault::damaged(at, "wrong checksum of the stream header"));
        }
        if u32_at(bytes, 20) != 0 || u32_at(bytes, 56) != 0 {
            return Err(Fault::damaged(at, "the reserved bytes of the header are not zero"));
        }
        Ok(Self {
            group: GroupId(u32_at(bytes, 16)),
            applied: Applied { index: Index(u64_at(bytes, 24)), term: Term(u64_at(bytes, 32)) },
            size: StoreSize { keys: u64_at(bytes, 40), bytes: u64_at(bytes, 48) },
        })
    }
}

/// The salt of a stream: the checksum of its header. It distinguishes frames of different streams.
pub(super) fn salt_of(header: &[u8]) -> u32 {
    crc32c::crc32c(&header[..60])
}

/// The checksum of a part of frame `number` in the stream with this salt.
pub(super) fn frame_crc(salt: u32, number: u64, bytes: &[u8]) -> u32 {
    let mut place = [0; 12];
    place[..4].copy_from_slice(&salt.to_le_bytes());
    place[4..].copy_from_slice(&number.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&place), bytes)
}

/// ```text
///  0 kind u32  4 length of the payload u32  8 records u32  12 CRC of the payload u32  16 CRC of 0..16
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) kind: u32,
    pub(super) len: u32,
    pub(super) records: u32,
    pub(super) payload_crc: u32,
}

impl FrameHeader {
    pub(super) fn encode(&self, salt: u32, number: u64) -> [u8; FRAME_HEADER_BYTES] {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        bytes[..4].copy_from_slice(&self.kind.to_le_bytes());
        bytes[4..8].copy_from_slice(&self.len.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.records.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.payload_crc.to_le_bytes());
        let crc = frame_crc(salt, number, &bytes[..16]);
        bytes[16..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Returns errors without an offset. The caller knows it.
    pub(super) fn decode(bytes: &[u8], salt: u32, number: u64) -> Result<Self, &'static str> {
        if frame_crc(salt, number, &bytes[..16]) != u32_at(bytes, 16) {
            return Err("wrong checksum of a frame header");
        }
        let header = Self {
            kind: u32_at(bytes, 0),
            len: u32_at(bytes, 4),
            records: u32_at(bytes, 8),
            payload_crc: u32_at(bytes, 12),
        };
        let len = header.len as usize;
        match header.kind {
            KIND_RECORDS if header.records > 0 && (1..=FRAME_PAYLOAD_MAX).contains(&len) => {
                Ok(header)
            }
            KIND_TAIL if header.records == 0 && len == TAIL_BYTES => Ok(header),
            KIND_RECORDS | KIND_TAIL => Err("invalid length of a frame"),
            _ => Err("unknown kind of frame"),
        }
    }
}

/// ```text
///  0 frames of records u64  8 records u64  16 bytes of keys and values u64
///  24 length of the stream u64  32 XXH3-64 of all bytes before the tail
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tail {
    pub(super) frames: u64,
    pub(super) size: StoreSize,
    pub(super) stream_len: u64,
    pub(super) stream_hash: u64,
}

impl Tail {
    pub(super) fn encode(&self) -> [u8; TAIL_BYTES] {
        let words =
            [self.frames, self.size.keys, self.size.bytes, self.stream_len, self.stream_hash];
        let mut bytes = [0; TAIL_BYTES];
        for (place, word) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(words) {
            place.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }
}

pub(super) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

/// Why a stream or file was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The data is damaged.
    Damaged {
        /// Offset in bytes.
        offset: u64,
        reason: String,
    },
    /// The data is intact, but has a newer format version.
    Newer { found: u16 },
}

impl Fault {
    pub(super) fn damaged(offset: u64, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::Damaged { offset, reason }
    }
}

impl From<Fault> for StreamError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Damaged { offset, reason } => Self { offset, reason },
            Fault::Newer { found } => Self {
                offset: 0,
                reason: format!(
                    "it has snapshot format version {found}, but this replica reads at most version {FORMAT_VERSION}"
                ),
            },
        }
    }
}
