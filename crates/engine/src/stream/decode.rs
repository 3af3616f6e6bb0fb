//! Decodes a stream that arrives in parts of any size. Its data may be used only after
//! [`Decoder::finish`] has succeeded.
//!
//! ```text
//!  prologue → header → frame header → payload ─┐
//!                           ▲                  │ records
//!                           └──────────────────┤
//!                                              └ tail → end
//! ```
//!
//! Each stage needs a known number of bytes. If a part has all of them, they are parsed in place.
//! Otherwise, they are buffered. A length is used only after the checksum of its header was
//! verified. So a damaged stream cannot make the decoder buffer more than the largest record.

use xxhash_rust::xxh3::Xxh3;

use super::layout::{
    FRAME_HEADER_BYTES, Fault, FrameHeader, KIND_RECORDS, PROLOGUE_BYTES, STREAM_HEADER_BYTES,
    STREAM_MAGIC, StreamHeader, Tail, check_prologue, frame_crc, salt_of,
};
use crate::store::{STORED_KEY_BYTES_MAX, STORED_VALUE_BYTES_MAX, StoreSize};

/// Receives the content of a stream.
pub(crate) trait Sink {
    /// Called once with the header, before all records.
    ///
    /// # Errors
    /// The reason why the stream is rejected.
    fn header(&mut self, header: &StreamHeader) -> Result<(), String>;

    /// Called for each record, in key order. `joined` is the key, directly followed by the value.
    fn record(&mut self, key_len: usize, joined: &[u8]);
}

enum Stage {
    Prologue,
    Header,
    FrameHeader,
    Payload(FrameHeader),
    End,
}

/// Decodes one stream.
pub(crate) struct Decoder {
    stage: Stage,
    /// Bytes of the current stage from earlier parts.
    buffer: Vec<u8>,
    /// Offset in the stream where the current stage begins.
    offset: u64,
    header_bytes: [u8; STREAM_HEADER_BYTES],
    header: Option<StreamHeader>,
    salt: u32,
    frames: u64,
    read: StoreSize,
    last_key: Vec<u8>,
    hash: Box<Xxh3>,
}

impl Decoder {
    /// A decoder at the start of a stream.
    pub(crate) fn new() -> Self {
        Self {
            stage: Stage::Prologue,
            buffer: Vec::new(),
            offset: 0,
            header_bytes: [0; STREAM_HEADER_BYTES],
            header: None,
            salt: 0,
            frames: 0,
            read: StoreSize::default(),
            last_key: Vec::new(),
            hash: Box::default(),
        }
    }

    /// Decodes the next part of the stream.
    ///
    /// # Errors
    /// The stream is damaged or was rejected. Do not call `push` again.
    pub(crate) fn push(&mut self, mut part: &[u8], sink: &mut dyn Sink) -> Result<(), Fault> {
        while !part.is_empty() {
            let needed = self.needed()?;
            let missing = needed - self.buffer.len();
            if self.buffer.is_empty() && part.len() >= needed {
                let (whole, rest) = part.split_at(needed);
                self.decode(whole, sink)?;
                part = rest;
                continue;
            }
            let (more, rest) = part.split_at(missing.min(part.len()));
            self.buffer.extend_from_slice(more);
            part = rest;
            if self.buffer.len() == needed {
                let whole = std::mem::take(&mut self.buffer);
                self.decode(&whole, sink)?;
                self.buffer = whole;
                self.buffer.clear();
            }
        }
        Ok(())
    }

    /// Returns the header if the stream is complete and valid.
    ///
    /// # Errors
    /// The stream is incomplete.
    pub(crate) fn finish(self) -> Result<StreamHeader, Fault> {
        match (self.stage, self.header) {
            (Stage::End, Some(header)) => Ok(header),
            _ => {
                let end = self.offset + self.buffer.len() as u64;
                Err(Fault::damaged(end, "the stream is incomplete"))
            }
        }
    }

    fn damaged(&self, reason: impl Into<String>) -> Fault {
        Fault::damaged(self.offset, reason)
    }

    /// Number of bytes of the current stage. Never 0.
    fn needed(&self) -> Result<usize, Fault> {
        match &self.stage {
            Stage::Prologue => Ok(PROLOGUE_BYTES),
            Stage::Header => Ok(STREAM_HEADER_BYTES - PROLOGUE_BYTES),
            Stage::FrameHeader => Ok(FRAME_HEADER_BYTES),
            Stage::Payload(frame) => Ok(frame.len as usize),
            Stage::End => Err(self.damaged("there is data after the end of the stream")),
        }
    }

    /// Decodes all bytes of the current stage.
    fn decode(&mut self, bytes: &[u8], sink: &mut dyn Sink) -> Result<(), Fault> {
        self.stage = match self.stage {
            Stage::Prologue => {
                check_prologue(bytes, STREAM_MAGIC)?;
                self.header_bytes[..PROLOGUE_BYTES].copy_from_slice(bytes);
                self.hash.update(bytes);
                Stage::Header
            }
            Stage::Header => self.decode_header(bytes, sink)?,
            Stage::FrameHeader => {
                let frame = FrameHeader::decode(bytes, self.salt, self.frames)
                    .map_err(|reason| self.damaged(reason))?;
                if frame.kind == KIND_RECORDS {
                    self.hash.update(bytes);
                }
                Stage::Payload(frame)
            }
            Stage::Payload(frame) => {
                if frame_crc(self.salt, self.frames, bytes) != frame.payload_crc {
                    return Err(self.damaged("wrong checksum of a frame"));
                }
                self.frames += 1;
                if frame.kind == KIND_RECORDS {
                    self.hash.update(bytes);
                    self.decode_records(bytes, frame.records, sink)?;
                    Stage::FrameHeader
                } else {
                    self.decode_tail(bytes)?;
                    Stage::End
                }
            }
            Stage::End => Stage::End,
        };
        self.offset += bytes.len() as u64;
        Ok(())
    }

    fn decode_header(&mut self, bytes: &[u8], sink: &mut dyn Sink) -> Result<Stage, Fault> {
        self.header_bytes[PROLOGUE_BYTES..].copy_from_slice(bytes);
        let header = StreamHeader::decode(&self.header_bytes)?;
        sink.header(&header).map_err(|reason| self.damaged(reason))?;
        self.salt = salt_of(&self.header_bytes);
        self.header = Some(header);
        self.hash.update(bytes);
        Ok(Stage::FrameHeader)
    }

    fn decode_records(
        &mut self,
        payload: &[u8],
        records: u32,
        sink: &mut dyn Sink,
    ) -> Result<(), Fault> {
        let mut at = 0;
        let previous = std::mem::take(&mut self.last_key);
        let mut last_key = previous.as_slice();
        for _ in 0..records {
            let (key_len, joined, end) =
                record_at(payload, at).ok_or_else(|| self.damaged("a record exceeds its frame"))?;
            let key = &joined[..key_len];
            if key <= last_key {
                return Err(self.damaged("the records are not in order"));
            }
            sink.record(key_len, joined);
            self.read.keys += 1;
            self.read.bytes += joined.len() as u64;
            (last_key, at) = (key, end);
        }
        if at != payload.len() {
            return Err(self.damaged("there is data after the last record of a frame"));
        }
        self.last_key = last_key.to_vec();
        Ok(())
    }

    fn decode_tail(&mut self, payload: &[u8]) -> Result<(), Fault> {
        let tail = Tail {
            frames: self.frames - 1,
            size: self.read,
            stream_len: self.offset + payload.len() as u64,
            stream_hash: self.hash.digest(),
        };
        if payload != tail.encode() {
            return Err(self.damaged("the tail does not match the stream"));
        }
        if self.header.map(|header| header.size) != Some(self.read) {
            return Err(self.damaged("the header does not match the records"));
        }
        Ok(())
    }
}

/// Decodes the record at an offset: the length of its key, key and value, and the end offset.
fn record_at(payload: &[u8], at: usize) -> Option<(usize, &[u8], usize)> {
    let (key_len, at) = varint_at(payload, at)?;
    let (value_len, at) = varint_at(payload, at)?;
    if !(1..=STORED_KEY_BYTES_MAX).contains(&key_len) || value_len > STORED_VALUE_BYTES_MAX {
        return None;
    }
    let end = at + key_len + value_len;
    Some((key_len, payload.get(at..end)?, end))
}

/// Decodes an integer in shortest LEB128 form. Returns it and the end offset.
fn varint_at(bytes: &[u8], at: usize) -> Option<(usize, usize)> {
    let mut rest = bytes.get(at..)?;
    let value = prost::decode_length_delimiter(&mut rest).ok()?;
    let end = bytes.len() - rest.len();
    (end - at == prost::length_delimiter_len(value)).then_some((value, end))
}
