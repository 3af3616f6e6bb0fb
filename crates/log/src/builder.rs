//! Builds batches, one at a time, in a buffer that is reused.

use bytes::{Bytes, BytesMut};
use ringfort_types::GroupId;

use crate::format::{
    BATCH_HEADER_BYTES, BatchHeader, DIRECTORY_ENTRY_BYTES, DirectoryEntry, RECORD_HEADER_BYTES,
    SegmentChecksum, SegmentId, Target, aligned, kinds, push_directory,
};

/// The position of a segment in the chain. Every batch header of the segment contains it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentContext {
    pub(crate) segment: SegmentId,
    pub(crate) checksum: SegmentChecksum,
    pub(crate) previous: SegmentId,
    pub(crate) previous_end: u64,
    /// Flags that every batch carries.
    pub(crate) flags: u16,
}

/// A batch ready to be written.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// The bytes, padding included.
    pub(crate) bytes: Bytes,
    pub(crate) header: BatchHeader,
}

/// The batch under construction.
#[derive(Debug)]
pub(crate) struct BatchBuilder {
    bytes: BytesMut,
    context: SegmentContext,
    offset: u64,
    sequence: u64,
    records: u32,
    directory: Vec<DirectoryEntry>,
}

/// A buffer that grew beyond this size for one large batch is freed afterwards.
const BUFFER_KEPT_BYTES_MAX: usize = 4 << 20;

impl BatchBuilder {
    pub(crate) fn new(context: SegmentContext) -> Self {
        Self {
            bytes: BytesMut::new(),
            context,
            offset: 0,
            sequence: 0,
            records: 0,
            directory: Vec::new(),
        }
    }

    pub(crate) fn context(&self) -> &SegmentContext {
        &self.context
    }

    pub(crate) fn set_context(&mut self, context: SegmentContext) {
        self.context = context;
    }

    /// Begins batch number `sequence` at `offset` of the segment.
    pub(crate) fn begin(&mut self, offset: u64, sequence: u64) {
        self.offset = offset;
        self.sequence = sequence;
        self.records = 0;
        self.directory.clear();
        self.bytes.clear();
        self.bytes.extend_from_slice(&[0; BATCH_HEADER_BYTES]);
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn segment(&self) -> SegmentId {
        self.context.segment
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// Length of the batch after one more record of `record` bytes, padding included. Assumes that
    /// the record's group is not in the directory yet.
    pub(crate) fn length_with(&self, record: usize) -> u64 {
        let named = (self.directory.len() + 1) * DIRECTORY_ENTRY_BYTES;
        let length = self.bytes.len() + record + named + RECORD_HEADER_BYTES;
        aligned(length as u64)
    }

    /// Where to write the next record.
    pub(crate) fn record(&mut self) -> Target<'_> {
        self.records += 1;
        Target { bytes: &mut self.bytes, offset: self.offset, checksum: self.context.checksum }
    }

    /// Adds a group to the directory, or updates its entry. `listed` remembers the batch and the
    /// position of the entry.
    pub(crate) fn list(
        &mut self,
        listed: &mut Option<(u64, usize)>,
        group: GroupId,
        kind: u8,
        sequence: u64,
    ) {
        match *listed {
            Some((batch, at)) if batch == self.sequence => {
                let entry = &mut self.directory[at];
                entry.kinds = (entry.kinds & !kinds::ABSENT) | kind;
                entry.sequence = sequence;
            }
            _ => {
                *listed = Some((self.sequence, self.directory.len()));
                self.directory.push(DirectoryEntry { group, kinds: kind, sequence });
            }
        }
    }

    /// Completes the batch.
    pub(crate) fn finish(&mut self, flags: u16, oldest: SegmentId) -> Batch {
        let mut target =
            Target { bytes: &mut self.bytes, offset: self.offset, checksum: self.context.checksum };
        push_directory(&mut target, self.sequence, &self.directory);
        let length = self.bytes.len();
        let header = BatchHeader {
            flags: flags | self.context.flags,
            segment: self.context.segment,
            offset: self.offset,
            sequence: self.sequence,
            previous: self.context.previous,
            previous_end: self.context.previous_end,
            oldest,
            length: u32::try_from(length).expect("a batch is far below 4 GiB"),
            records: self.records,
        };
        let padded = usize::try_from(header.end() - header.offset).expect("a batch fits in memory");
        self.bytes.resize(padded, 0);
        self.bytes[..BATCH_HEADER_BYTES].copy_from_slice(&header.encode(self.context.checksum));
        // The allocation is reused once the batch's bytes are dropped.
        let bytes = self.bytes.split().freeze();
        if padded > BUFFER_KEPT_BYTES_MAX {
            self.bytes = BytesMut::new();
        }
        Batch { bytes, header }
    }
}
