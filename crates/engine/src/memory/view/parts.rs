//! Reads the next part of a snapshot's stream from the content of a store.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::{Progress, View};
use crate::memory::content::Content;
use crate::records::{Entries, Entry, OrderedIndex, PointTable, Sequence};
use crate::store::SnapshotId;
use crate::stream::Encoder;

/// Most bytes that are allocated for a part before its records are known.
const PART_BYTES_AHEAD_MAX: usize = 1 << 20;

impl Content {
    /// Returns the next part of a snapshot's stream, or `None` at its end or if there is no such
    /// snapshot.
    pub(in crate::memory) fn read_view(
        &mut self,
        id: SnapshotId,
        bytes_max: usize,
    ) -> Option<Bytes> {
        // The view is removed while it reads the content, because both are borrowed.
        let mut view = self.views.remove(&id)?;
        let part = view.read(self, bytes_max);
        self.views.insert(id, view);
        part
    }
}

impl View {
    /// Returns the next part of the stream, with about `bytes_max` bytes and at least one record,
    /// if there is one.
    fn read(&mut self, content: &Content, bytes_max: usize) -> Option<Bytes> {
        let whole = usize::try_from(self.encoder.stream_bytes_max()).unwrap_or(usize::MAX);
        let mut part = Vec::with_capacity(bytes_max.min(PART_BYTES_AHEAD_MAX).min(whole));
        if matches!(self.progress, Progress::Header) {
            self.encoder.put_header(&mut part);
            self.progress = Progress::Records(Box::default());
        }
        if let Progress::Records(next) = &self.progress {
            let writer = PartWriter { encoder: &mut self.encoder, part: &mut part, bytes_max };
            let next = writer.write_records(content, next, self.sequence);
            self.progress = next.map_or(Progress::Tail, Progress::Records);
        }
        // If the tail does not fit, it becomes a part of its own.
        let fits = part.is_empty() || part.len() + Encoder::TAIL_BYTES <= bytes_max;
        if matches!(self.progress, Progress::Tail) && fits {
            self.encoder.put_tail(&mut part);
            self.progress = Progress::End;
        }
        (!part.is_empty()).then(|| part.into())
    }
}

struct PartWriter<'a> {
    encoder: &'a mut Encoder,
    part: &'a mut Vec<u8>,
    bytes_max: usize,
}

impl PartWriter<'_> {
    /// Writes frames with the records from `start` on. Returns the next key if the part is full, or
    /// `None` if there are no more records.
    fn write_records(self, content: &Content, start: &[u8], at: Sequence) -> Option<Box<[u8]>> {
        let Self { encoder, part, bytes_max } = self;
        let (mut frame, mut is_first) = (Encoder::begin_frame(part), true);
        let next = visit(content, start, at, |key, value| {
            let joined_len = key.len() + value.len();
            let is_full = !Encoder::takes(&frame, part, joined_len);
            let overhead = if is_full { Encoder::FRAME_BYTES } else { 0 };
            let grown = part.len() + Encoder::record_bytes_max(joined_len) + overhead;
            if !std::mem::take(&mut is_first) && grown > bytes_max {
                return ControlFlow::Break(key.into());
            }
            if is_full {
                encoder.next_frame(&mut frame, part);
            }
            encoder.put_record(&mut frame, part, key, value);
            ControlFlow::Continue(())
        });
        encoder.end_frame(frame, part);
        next.break_value()
    }
}

/// Visits the keys and values from `start` on that the snapshot with this sequence number contains, in key order.
fn visit<B>(
    content: &Content,
    start: &[u8],
    at: Sequence,
    mut visitor: impl FnMut(&[u8], &[u8]) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let sources = content.history.layers_for(at).chain([(&content.index, &content.records)]);
    let mut cursors: Vec<_> = sources.filter_map(|source| Cursor::new(source, start)).collect();
    while let Some((position, first)) =
        cursors.iter_mut().enumerate().min_by(|(_, one), (_, other)| one.key.cmp(&other.key))
    {
        let (written, value) = first.records.resolve(first.entry, &first.key, &content.hasher);
        if written <= at {
            visitor(&first.key, value)?;
        }
        if let Some(next) = first.rest.next() {
            next.key(&mut first.key);
            first.entry = next;
        } else {
            cursors.swap_remove(position);
        }
    }
    ControlFlow::Continue(())
}

/// The next entry of the current values, or of a layer of the history.
struct Cursor<'a> {
    key: Vec<u8>,
    entry: Entry<'a>,
    rest: Entries<'a>,
    records: &'a PointTable,
}

impl<'a> Cursor<'a> {
    /// A cursor at the first key from `start` on, if there is such a key.
    fn new((index, records): (&'a OrderedIndex, &'a PointTable), start: &[u8]) -> Option<Self> {
        let (mut rest, mut key) = (index.range(Bound::Included(start)), Vec::new());
        let entry = rest.next()?;
        entry.key(&mut key);
        Some(Self { key, entry, rest, records })
    }
}
