//! Reads the proven part of a segment, and salvages records from its damaged regions.

use std::collections::BTreeSet;

use super::reader::SegmentReader;
use crate::LogError;
use crate::format::{
    ALIGNMENT, BATCH_HEADER_BYTES, BatchHeader, BatchRead, Body, Record, intact_records,
};

/// A damaged region: from the start of a batch to the next valid one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Region {
    pub(super) from: u64,
    pub(super) to: u64,
    /// The content of the region is known: the directories of all its batches are intact, or all
    /// their records.
    pub(super) is_content_known: bool,
}

/// One step of a scan. Its records are passed separately.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Batch(BatchHeader),
    Damaged(Region),
}

/// A scan of a part of a segment.
pub(super) struct Scan<'a, 'b, 'disk> {
    pub(super) reader: &'a mut SegmentReader<'b, 'disk>,
    /// The range to read, which must be intact.
    pub(super) range: std::ops::Range<u64>,
    /// Number of the next batch, if known.
    pub(super) expected: Option<u64>,
    /// Number of the first batch after the range, if known.
    pub(super) after: Option<u64>,
}

impl Scan<'_, '_, '_> {
    /// Visits batches and damaged regions in order. Returns the number of the batch after them, if
    /// known.
    pub(super) fn run(
        mut self,
        visit: &mut dyn FnMut(Step, &mut Vec<Record>),
    ) -> Result<Option<u64>, LogError> {
        let mut records = Vec::new();
        let mut offset = self.range.start;
        let end = self.range.end;
        while offset < end {
            match self.reader.batch_at(offset, &mut records)? {
                BatchRead::Valid(header) if header.end() <= end => {
                    if self.expected.is_some_and(|expected| expected != header.sequence) {
                        // Batches are missing without a trace.
                        let region = Region { from: offset, to: offset, is_content_known: false };
                        visit(Step::Damaged(region), &mut Vec::new());
                    }
                    self.expected = Some(header.sequence + 1);
                    offset = header.end();
                    visit(Step::Batch(header), &mut records);
                }
                read => {
                    let region = self.salvage(offset, &read, &mut records)?;
                    visit(Step::Damaged(region), &mut records);
                    offset = region.to;
                }
            }
        }
        Ok(self.expected)
    }

    /// Collects the intact records of a damaged region that begins at `from`.
    fn salvage(
        &mut self,
        from: u64,
        read: &BatchRead,
        records: &mut Vec<Record>,
    ) -> Result<Region, LogError> {
        let end = self.range.end;
        let header = match read {
            BatchRead::Damaged(header) => Some(*header),
            _ => None,
        };
        let behind = header.map_or(from + ALIGNMENT, |header| header.end());
        let next = self.reader.header_from(behind, end)?;
        let to = next.map_or(end, |header| header.offset);
        let length = usize::try_from(to - from).unwrap_or(usize::MAX);
        let bytes = self.reader.window(from, length)?;
        let bytes = bytes.slice(..length.min(bytes.len()));
        *records = intact_records(&bytes, self.reader.checksum, from);
        let after = next.map_or(self.after, |header| Some(header.sequence));
        let of_header = header.map(|header| header.sequence);
        let first = self.expected.or(of_header).or_else(|| first_sequence(from, records));
        let is_content_known = match (first, after) {
            (Some(first), Some(after)) => is_content_known(first, after, header.as_ref(), records),
            _ => false,
        };
        self.expected = after;
        Ok(Region { from, to, is_content_known })
    }
}

/// Whether the content of the batches from `first` up to `after`, exclusive, is known.
fn is_content_known(
    first: u64,
    after: u64,
    header: Option<&BatchHeader>,
    records: &[Record],
) -> bool {
    let mut known: BTreeSet<u64> = records
        .iter()
        .filter(|record| record.is_directory())
        .map(|record| record.sequence)
        .collect();
    if let Some(header) = header {
        let inside = |record: &&Record| {
            record.offset < header.end() && record.intact() && !record.is_directory()
        };
        if records.iter().filter(inside).count() == header.records as usize {
            known.insert(header.sequence);
        }
    }
    (first..after).all(|sequence| known.contains(&sequence))
}

/// The number of the batch at `from` if only its header is damaged, taken from its directory.
fn first_sequence(from: u64, records: &[Record]) -> Option<u64> {
    let mut at = from + BATCH_HEADER_BYTES as u64;
    for record in records {
        if record.offset != at {
            return None;
        }
        if record.is_directory() {
            return Some(record.sequence);
        }
        at += record.length as u64;
    }
    None
}

/// Whether a record has a sequence number of its own.
pub(super) fn is_numbered(body: &Body) -> bool {
    !matches!(body, Body::State(_) | Body::Rewritten { .. } | Body::Directory(_))
}
