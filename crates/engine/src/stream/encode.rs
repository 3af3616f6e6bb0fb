//! Encodes a stream, part by part.

use prost::encoding::encode_varint;
use xxhash_rust::xxh3::Xxh3;

use super::layout::{
    FRAME_HEADER_BYTES, FRAME_PAYLOAD_TARGET, FrameHeader, KIND_RECORDS, KIND_TAIL,
    RECORD_LENGTHS_BYTES_MAX, StreamHeader, TAIL_BYTES, Tail, frame_crc, salt_of,
};
use crate::store::StoreSize;

/// Encodes one stream. The caller passes the records in order.
pub(crate) struct Encoder {
    header: StreamHeader,
    salt: u32,
    frames: u64,
    written: StoreSize,
    len: u64,
    hash: Box<Xxh3>,
}

/// An open frame at the end of a part.
pub(crate) struct Frame {
    start: usize,
    records: u32,
}

impl Encoder {
    /// Bytes of the last frame of a stream.
    pub(crate) const TAIL_BYTES: usize = FRAME_HEADER_BYTES + TAIL_BYTES;
    /// Overhead of a frame, in bytes.
    pub(crate) const FRAME_BYTES: usize = FRAME_HEADER_BYTES;

    /// An encoder for the stream with this header.
    pub(crate) fn new(header: StreamHeader) -> Self {
        Self {
            header,
            salt: salt_of(&header.encode()),
            frames: 0,
            written: StoreSize::default(),
            len: 0,
            hash: Box::default(),
        }
    }

    /// An upper limit for the length of the whole stream.
    pub(crate) fn stream_bytes_max(&self) -> u64 {
        let StoreSize { keys, bytes } = self.header.size;
        // The worst case is one frame per record.
        bytes + keys * 40 + 256
    }

    /// Writes the header of the stream. Called first.
    pub(crate) fn put_header(&mut self, part: &mut Vec<u8>) {
        let start = part.len();
        part.extend_from_slice(&self.header.encode());
        self.account(&part[start..]);
    }

    /// Starts a frame of records.
    pub(crate) fn begin_frame(part: &mut Vec<u8>) -> Frame {
        let start = part.len();
        part.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
        Frame { start, records: 0 }
    }

    /// An upper limit for the bytes of a record within a frame.
    pub(crate) fn record_bytes_max(joined_len: usize) -> usize {
        joined_len + RECORD_LENGTHS_BYTES_MAX
    }

    /// Whether a record of this length fits into a frame. Every record fits into an empty frame.
    pub(crate) fn takes(frame: &Frame, part: &[u8], joined_len: usize) -> bool {
        let payload = part.len() - frame.start - FRAME_HEADER_BYTES;
        frame.records == 0 || payload + Self::record_bytes_max(joined_len) <= FRAME_PAYLOAD_TARGET
    }

    /// Writes a record.
    pub(crate) fn put_record(
        &mut self,
        frame: &mut Frame,
        part: &mut Vec<u8>,
        key: &[u8],
        value: &[u8],
    ) {
        encode_varint(key.len() as u64, part);
        encode_varint(value.len() as u64, part);
        part.extend_from_slice(key);
        part.extend_from_slice(value);
        frame.records += 1;
        self.written.keys += 1;
        self.written.bytes += (key.len() + value.len()) as u64;
    }

    /// Ends a frame. An empty frame is removed.
    #[expect(clippy::needless_pass_by_value, reason = "a frame ends once")]
    pub(crate) fn end_frame(&mut self, frame: Frame, part: &mut Vec<u8>) {
        if frame.records == 0 {
            part.truncate(frame.start);
            return;
        }
        self.seal(KIND_RECORDS, frame.records, &mut part[frame.start..]);
        self.account(&part[frame.start..]);
    }

    /// Ends a frame, and starts the next one in its place.
    pub(crate) fn next_frame(&mut self, frame: &mut Frame, part: &mut Vec<u8>) {
        self.end_frame(Frame { ..*frame }, part);
        *frame = Self::begin_frame(part);
    }

    /// Writes the tail. Called last.
    ///
    /// # Panics
    /// The number or size of the records differs from the header.
    pub(crate) fn put_tail(&mut self, part: &mut Vec<u8>) {
        assert_eq!(self.written, self.header.size, "a snapshot has all records of its store");
        let tail = Tail {
            frames: self.frames,
            size: self.written,
            stream_len: self.len + Self::TAIL_BYTES as u64,
            stream_hash: self.hash.digest(),
        };
        let start = part.len();
        part.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
        part.extend_from_slice(&tail.encode());
        self.seal(KIND_TAIL, 0, &mut part[start..]);
        self.len += Self::TAIL_BYTES as u64;
    }

    /// Writes the header of a frame with a complete payload.
    fn seal(&mut self, kind: u32, records: u32, frame: &mut [u8]) {
        let (place, payload) = frame.split_at_mut(FRAME_HEADER_BYTES);
        let header = FrameHeader {
            kind,
            len: u32::try_from(payload.len()).expect("a frame has less than 4 GiB"),
            records,
            payload_crc: frame_crc(self.salt, self.frames, payload),
        };
        place.copy_from_slice(&header.encode(self.salt, self.frames));
        self.frames += 1;
    }

    fn account(&mut self, bytes: &[u8]) {
        self.len += bytes.len() as u64;
        self.hash.update(bytes);
    }
}
