//! Reads a snapshot as a stream: the content as it was after one batch, part by part, while writes
//! continue.
//!
//! Each part continues after the last key read. It merges two ordered sequences: the current keys,
//! and the keys of superseded records. If the current record of a key is not newer than the
//! snapshot, it belongs to the snapshot. Otherwise, the history may have the record that was
//! visible then. If it has none, the key was created later.

mod parts;

use crate::records::Sequence;
use crate::stream::{Encoder, StreamHeader};

enum Progress {
    /// Nothing was read.
    Header,
    /// The header and all records up to this key were read. `None`: only the header.
    Records(Option<Box<[u8]>>),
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
    /// A view of the content after a batch.
    pub(super) fn new(sequence: Sequence, header: StreamHeader) -> Self {
        Self { sequence, progress: Progress::Header, encoder: Encoder::new(header) }
    }

    /// Whether the view still has to read a record that was written by batch `from` and superseded
    /// by batch `until`.
    pub(super) fn needs(&self, key: &[u8], from: Sequence, until: Sequence) -> bool {
        let visible = from <= self.sequence && self.sequence < until;
        visible
            && match &self.progress {
                Progress::Header | Progress::Records(None) => true,
                Progress::Records(Some(passed)) => key > &**passed,
                Progress::Tail | Progress::End => false,
            }
    }
}
