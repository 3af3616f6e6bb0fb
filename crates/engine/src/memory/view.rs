//! Reads a snapshot as a stream: the content as it was after one batch, part by part, while writes
//! continue.
//!
//! Each part begins with the first key that was not read. It merges the current keys with those of
//! the [history](super::history). Of all values that it finds for a key, at most one is not newer than the
//! snapshot, and that value belongs to the snapshot. Without such a value, the key was absent when the snapshot began.

mod parts;

use crate::records::Sequence;
use crate::stream::{Encoder, StreamHeader};

enum Progress {
    /// Nothing was read.
    Header,
    /// The header and all records before this key were read.
    Records(Box<[u8]>),
    /// All records were read, but not the tail.
    Tail,
    /// Everything was read.
    End,
}

/// One snapshot of a content.
pub(super) struct View {
    pub(super) sequence: Sequence,
    progress: Progress,
    encoder: Encoder,
}

impl View {
    /// A view of the writes with this sequence number or a lower one.
    pub(super) fn new(sequence: Sequence, header: StreamHeader) -> Self {
        Self { sequence, progress: Progress::Header, encoder: Encoder::new(header) }
    }

    /// Whether the view still has to read a value that was not superseded before the view began.
    pub(super) fn needs(&self, key: &[u8], written: Sequence) -> bool {
        written <= self.sequence
            && match &self.progress {
                Progress::Header => true,
                Progress::Records(next) => key >= &**next,
                Progress::Tail | Progress::End => false,
            }
    }
}
