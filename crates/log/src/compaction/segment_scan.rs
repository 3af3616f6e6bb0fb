//! Reads the records of an old segment and skips damaged parts.
//!
//! ```text
//!   | batch | batch | damaged ......... | batch | batch |
//!   '-- records ----'-- intact records --'--- records --'
//! ```
//!
//! A part that cannot be read, not even in smaller chunks, counts as zeros: its entries are not
//! found, all others are.

use bytes::{Bytes, BytesMut};
use ringfort_disk::{DiskAnswer, DiskError, DiskOperation};

use crate::chunk_size::{CHUNK_BYTES, ChunkSize};
use crate::format::{
    ALIGNMENT, BatchRead, HeaderRead, Record, SegmentChecksum, SegmentId, intact_records,
    read_batch, read_header,
};

/// An old segment that is being read.
#[derive(Debug)]
pub(super) struct SegmentScan {
    pub(super) segment: SegmentId,
    end: u64,
    /// Position of `bytes` in the segment: the start of a batch or of a damaged part.
    offset: u64,
    bytes: BytesMut,
    /// Number of bytes needed before the next step can parse them.
    wanted: usize,
    chunk_size: ChunkSize,
    /// Length of the read in progress.
    under_way: Option<usize>,
}

impl SegmentScan {
    pub(super) fn new(segment: SegmentId, end: u64) -> Self {
        Self {
            segment,
            end,
            offset: 0,
            bytes: BytesMut::new(),
            wanted: CHUNK_BYTES,
            chunk_size: ChunkSize::new(),
            under_way: None,
        }
    }

    /// Whether the whole segment was read.
    pub(super) fn is_done(&self) -> bool {
        self.offset >= self.end
    }

    /// The next read.
    pub(super) fn poll(&mut self) -> DiskOperation {
        let offset = self.offset + self.bytes.len() as u64;
        let len = self.chunk_size.next(offset, self.missing());
        self.under_way = Some(len);
        DiskOperation::Read { file: self.segment.file(), offset, len }
    }

    /// Bytes still to be read before the next step.
    fn missing(&self) -> usize {
        let rest = usize::try_from(self.end.saturating_sub(self.offset)).unwrap_or(usize::MAX);
        self.wanted.min(rest).saturating_sub(self.bytes.len())
    }

    /// Takes the result of a read and passes complete records to `visit`.
    pub(super) fn handle(
        &mut self,
        result: Result<DiskAnswer, DiskError>,
        salt: u64,
        visit: &mut dyn FnMut(Record),
    ) {
        // Otherwise this is the result of a read from a segment that was freed meanwhile.
        let Some(len) = self.under_way.take() else {
            return;
        };
        if let Ok(DiskAnswer::Read(bytes)) = result {
            self.chunk_size.succeeded();
            let read = &bytes[..len.min(bytes.len())];
            self.bytes.extend_from_slice(read);
            // A file that is too short is treated as if zeros followed.
            self.bytes.resize(self.bytes.len() + len - read.len(), 0);
        } else if self.chunk_size.failed() {
            self.bytes.resize(self.bytes.len() + len, 0);
        }
        if self.missing() == 0 {
            self.look(salt, visit);
        }
    }

    /// Parses the bytes read so far, up to a place where more are needed.
    fn look(&mut self, salt: u64, visit: &mut dyn FnMut(Record)) {
        let checksum = SegmentChecksum::new(salt, self.segment);
        let bytes = std::mem::take(&mut self.bytes).freeze();
        let last = self.offset + bytes.len() as u64 >= self.end;
        let mut records = Vec::new();
        let mut at = 0;
        self.wanted = CHUNK_BYTES;
        while at < bytes.len() {
            let rest = bytes.slice(at..);
            let offset = self.offset + at as u64;
            let length = match read_batch(&rest, checksum, self.segment, offset, &mut records) {
                BatchRead::Valid(header) => header.end() - offset,
                BatchRead::Short(header) if !last => {
                    self.wanted = CHUNK_BYTES.max(header.length as usize);
                    break;
                }
                BatchRead::Short(header) | BatchRead::Damaged(header) => {
                    let length = header.end() - offset;
                    records = salvage(&rest, length, checksum, offset);
                    length
                }
                BatchRead::Invalid | BatchRead::Newer(_) => {
                    let next = self.next_header(&rest, checksum, offset);
                    if next.is_none() && !last {
                        // The bytes may end within a header, or the next header is further on.
                        self.wanted = CHUNK_BYTES.max(2 * rest.len());
                        break;
                    }
                    let length = next.unwrap_or(rest.len() as u64);
                    records = salvage(&rest, length, checksum, offset);
                    length
                }
            };
            records.drain(..).for_each(&mut *visit);
            at = at.saturating_add(usize::try_from(length).unwrap_or(usize::MAX));
        }
        self.offset += at as u64;
        self.bytes.extend_from_slice(bytes.get(at..).unwrap_or_default());
    }

    /// Distance from the start of `bytes` to the next valid header.
    fn next_header(&self, bytes: &Bytes, checksum: SegmentChecksum, offset: u64) -> Option<u64> {
        let places = (ALIGNMENT..bytes.len() as u64).step_by(512);
        let mut places = places.map(|place| (place, usize::try_from(place).unwrap_or(usize::MAX)));
        let found = places.find(|(place, at)| {
            let bytes = bytes.get(*at..).unwrap_or_default();
            let header = read_header(bytes, checksum, self.segment, offset + place);
            matches!(header, HeaderRead::Valid(_))
        });
        found.map(|(place, _)| place)
    }
}

/// The intact records in the first `length` bytes.
fn salvage(bytes: &Bytes, length: u64, checksum: SegmentChecksum, offset: u64) -> Vec<Record> {
    let length = usize::try_from(length).unwrap_or(usize::MAX).min(bytes.len());
    intact_records(&bytes.slice(..length), checksum, offset)
}
