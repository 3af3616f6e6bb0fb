//! Reads a snapshot as a stream: the content as it was after one batch, part by part, while writes
//! continue.
//!
//! Each part begins with the first key that was not read. It merges two ordered sequences: the current keys,
//! and the keys of superseded records. If the current record of a key is not newer than the
//! snapshot, it belongs to the snapshot. Otherwise, the history may have the record that was
//! visible then. If it has none, the key was created later.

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
    sequence: Sequence,
    progress: Progress,
    encoder: Encoder,
}

impl View {
    /// A view of the writes with this sequence number or a lower one.
    pub(super) fn new(sequence: Sequence, header: StreamHeader) -> Self {
        Self { sequence, progress: Progress::Header, encoder: Encoder::new(header) }
    }

    /// Whether the view still has to read a record that was written at `from` and superseded at
    /// `until`.
    pub(super) fn needs(&self, key: &[u8], from: Sequence, until: Sequence) -> bool {
        let visible = from <= self.sequence && self.sequence < until;
        visible
            && match &self.progress {
                Progress::Header => true,
                Progress::Records(next) => key >= &**next,
                Progress::Tail | Progress::End => false,
            }
    }
}
