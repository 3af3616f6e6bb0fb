//! Reads the next part of a snapshot's stream from the content of a store.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::{Progress, View};
use crate::memory::content::Content;
use crate::records::Sequence;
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
    let (from, mut buffer) = (Bound::Included(start), Vec::new());
    let mut superseded = content.history.range(from).peekable();
    let mut live = content.index.range(from);
    loop {
        let entry = live.next();
        let key = entry.map(|entry| entry.key(&mut buffer));
        while let Some(old) = superseded.next_if(|old| key.is_none_or(|key| *old <= key)) {
            if let Some(record) = content.history.visible(old, at) {
                visitor(old, record.value())?;
            }
        }
        let Some((entry, key)) = entry.zip(key) else { return ControlFlow::Continue(()) };
        let (sequence, value) = content.resolve(entry, key);
        if sequence <= at {
            visitor(key, value)?;
        }
    }
}
