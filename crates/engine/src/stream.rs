//! The snapshot stream: the content of one store at one position, in frames with checksums.
//! Replicas send the stream as it is. A snapshot file has its own header, followed by the stream.
//! `docs/formats/snapshot.md` describes all bytes.
//!
//! ```text
//!  file:    | file header 32 | stream ...                                            |
//!  stream:  | stream header 64 | frame 0 | frame 1 | ... | frame n (tail)            |
//!  frame:   | header 20: kind, length, records, CRC of payload, CRC of header | payload |
//! ```
//!
//! Each checksum of a frame also covers the salt of the stream and the number of the frame. So a
//! frame of another stream, or at another place, is detected. The tail repeats the counts and has a
//! second checksum over the whole stream. Records are in strictly ascending order of keys.

mod decode;
mod encode;
mod layout;

pub(crate) use decode::{Decoder, Sink};
pub(crate) use encode::Encoder;
pub(crate) use layout::{
    FILE_HEADER_BYTES, FORMAT_VERSION, Fault, StreamHeader, check_file_header, file_header,
};

#[cfg(test)]
mod tests;
