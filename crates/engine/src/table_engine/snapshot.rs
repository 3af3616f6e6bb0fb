//! Reads a snapshot as a stream, part by part. Its buffers do not change any more, and its rows are
//! those of the tables at its beginning, so writers and flushes can continue.

use std::iter::Peekable;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ringfort_types::{Applied, GroupId};

use super::buffer::Buffer;
use super::merge::Merge;
use crate::store::StoreSize;
use crate::stream::{Encoder, StreamHeader};
use crate::tables::{Rows, TableError};

/// The length of a key, and a buffer with the key followed by its value.
type Joined = (usize, Vec<u8>);

enum Stage {
    /// Nothing was read. The header needs the size of the content, so these rows are counted first.
    Counting(Rows),
    Records(Box<Encoder>),
    Tail(Box<Encoder>),
    End,
}

/// One snapshot of a store.
pub(super) struct SnapshotReader {
    group: GroupId,
    applied: Applied,
    /// Newest first.
    buffers: Vec<Arc<Buffer>>,
    rows: Peekable<Rows>,
    stage: Stage,
    /// The last key that was taken from the buffers and rows.
    passed: Vec<u8>,
    /// A record that did not fit into the last part.
    next: Option<Joined>,
    /// A part that was read ahead.
    ahead: Option<Result<Option<Bytes>, TableError>>,
    /// The tables could not be read.
    failed: Option<TableError>,
}

impl SnapshotReader {
    /// A snapshot of buffers, newest first, over the tables. Both iterators return all rows.
    pub(super) fn new(
        group: GroupId,
        applied: Applied,
        buffers: Vec<Arc<Buffer>>,
        [counted, rows]: [Rows; 2],
    ) -> Self {
        Self {
            group,
            applied,
            buffers,
            rows: rows.peekable(),
            stage: Stage::Counting(counted),
            passed: Vec::new(),
            next: None,
            ahead: None,
            failed: None,
        }
    }

    /// Reads the next part, so that [`Self::read`] returns it at once.
    pub(super) fn read_ahead(&mut self, bytes_max: usize) -> Result<(), TableError> {
        if self.ahead.is_none() {
            self.ahead = Some(self.read_now(bytes_max));
        }
        self.failed.clone().map_or(Ok(()), Err)
    }

    /// Returns the next part, or `None` after the last.
    pub(super) fn read(&mut self, bytes_max: usize) -> Result<Option<Bytes>, TableError> {
        self.ahead.take().unwrap_or_else(|| self.read_now(bytes_max))
    }

    fn read_now(&mut self, bytes_max: usize) -> Result<Option<Bytes>, TableError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let part = self.next_part(bytes_max);
        self.failed = part.as_ref().err().cloned();
        part
    }

    fn next_part(&mut self, bytes_max: usize) -> Result<Option<Bytes>, TableError> {
        let mut part = Vec::new();
        if let Stage::Counting(rows) = &mut self.stage {
            let rows = std::mem::replace(rows, Box::new(std::iter::empty()));
            let size = self.count(rows)?;
            let header = StreamHeader { group: self.group, applied: self.applied, size };
            let mut encoder = Box::new(Encoder::new(header));
            encoder.put_header(&mut part);
            self.stage = Stage::Records(encoder);
        }
        self.stage = match std::mem::replace(&mut self.stage, Stage::End) {
            Stage::Records(mut encoder) => {
                match self.put_records(&mut encoder, &mut part, bytes_max)? {
                    true => Stage::Tail(encoder),
                    false => Stage::Records(encoder),
                }
            }
            stage => stage,
        };
        // If the tail does not fit, it becomes a part of its own.
        let fits = part.is_empty() || part.len() + Encoder::TAIL_BYTES <= bytes_max;
        if let Stage::Tail(encoder) = &mut self.stage
            && fits
        {
            encoder.put_tail(&mut part);
            self.stage = Stage::End;
        }
        Ok((!part.is_empty()).then(|| part.into()))
    }

    fn count(&self, rows: Rows) -> Result<StoreSize, TableError> {
        let mut size = StoreSize::default();
        let mut rows = rows.peekable();
        for row in Merge::new(self.buffers(), Bound::Unbounded, Some(&mut rows)) {
            let row = row?;
            if let Some(value) = row.value() {
                size.keys += 1;
                size.bytes += (row.key().len() + value.len()) as u64;
            }
        }
        Ok(size)
    }

    fn buffers(&self) -> impl Iterator<Item = &Buffer> {
        self.buffers.iter().map(Arc::as_ref)
    }

    /// Writes frames of records until the part is full. Returns whether these were the last ones.
    fn put_records(
        &mut self,
        encoder: &mut Encoder,
        part: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<bool, TableError> {
        let from = match &self.passed[..] {
            [] => Bound::Unbounded,
            passed => Bound::Excluded(passed),
        };
        let buffers = self.buffers.iter().map(Arc::as_ref);
        let mut merge = Merge::new(buffers, from, Some(&mut self.rows));
        let mut last_key = None;
        let mut next_record = || -> Result<Option<Joined>, TableError> {
            if let Some(next) = self.next.take() {
                return Ok(Some(next));
            }
            for row in merge.by_ref() {
                let row = row?;
                let joined =
                    row.value().map(|value| (row.key().len(), [row.key(), value].concat()));
                last_key = Some(row.key().to_vec());
                if joined.is_some() {
                    return Ok(joined);
                }
            }
            Ok(None)
        };
        let mut frame = Encoder::begin_frame(part);
        let mut is_first = true;
        let left = loop {
            let Some((key_len, joined)) = next_record()? else { break None };
            let is_full = !Encoder::takes(&frame, part, joined.len());
            let overhead = if is_full { Encoder::FRAME_BYTES } else { 0 };
            let grown = part.len() + Encoder::record_bytes_max(joined.len()) + overhead;
            if !is_first && grown > bytes_max {
                break Some((key_len, joined));
            }
            if is_full {
                encoder.next_frame(&mut frame, part);
            }
            encoder.put_record(&mut frame, part, &joined[..key_len], &joined[key_len..]);
            is_first = false;
        };
        encoder.end_frame(frame, part);
        if let Some(key) = last_key {
            self.passed = key;
        }
        self.next = left;
        Ok(self.next.is_none())
    }
}

/// Locks a reader that the worker shares with its jobs.
pub(super) fn lock(reader: &Mutex<SnapshotReader>) -> MutexGuard<'_, SnapshotReader> {
    reader.lock().unwrap_or_else(PoisonError::into_inner)
}
