//! Reads the next part of a snapshot's stream from the content of a store.

use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;

use super::{Progress, View};
use crate::memory::content::Content;
use crate::memory::history::SupersededKeys;
use crate::records::{Keys, Record, Sequence};
use crate::store::SnapshotId;
use crate::stream::{Encoder, Frame};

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
            self.progress = Progress::Records(None);
        }
        if let Progress::Records(passed) = &mut self.progress {
            let writer = PartWriter { encoder: &mut self.encoder, part: &mut part, bytes_max };
            match writer.write_records(content, passed.as_deref(), self.sequence) {
                Some(key) => *passed = Some(key.into()),
                None => self.progress = Progress::Tail,
            }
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
    /// Writes frames with the records after `passed`. Returns the last key if the part is full, or
    /// `None` if there are no more records.
    fn write_records<'c>(
        self,
        content: &'c Content,
        passed: Option<&[u8]>,
        at: Sequence,
    ) -> Option<&'c [u8]> {
        let Self { encoder, part, bytes_max } = self;
        let mut last: Option<&[u8]> = None;
        let mut frame = Encoder::begin_frame(part);
        for record in Visible::new(content, passed, at) {
            let joined = record.joined();
            let mut grown = part.len() + Encoder::record_bytes_max(joined.len());
            let full = !Encoder::takes(&frame, part, joined.len());
            if full {
                grown += Encoder::FRAME_BYTES;
            }
            if let Some(last) = last
                && grown > bytes_max
            {
                encoder.end_frame(frame, part);
                return Some(last);
            }
            if full {
                frame = Self::next_frame(encoder, part, frame);
            }
            encoder.put_record(&mut frame, part, record.key_len(), joined);
            last = Some(record.key());
        }
        encoder.end_frame(frame, part);
        None
    }

    fn next_frame(encoder: &mut Encoder, part: &mut Vec<u8>, frame: Frame) -> Frame {
        encoder.end_frame(frame, part);
        Encoder::begin_frame(part)
    }
}

/// Iterator over the records that were visible after a batch, in key order.
struct Visible<'a> {
    content: &'a Content,
    at: Sequence,
    live: Peekable<Keys<'a>>,
    superseded: Peekable<SupersededKeys<'a>>,
}

impl<'a> Visible<'a> {
    fn new(content: &'a Content, passed: Option<&[u8]>, at: Sequence) -> Self {
        let from = passed.map_or(Bound::Unbounded, Bound::Excluded);
        Self {
            content,
            at,
            live: content.index.range(from).peekable(),
            superseded: content.history.range(from).peekable(),
        }
    }
}

impl<'a> Iterator for Visible<'a> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<&'a Record> {
        loop {
            let (lives, key) = match (self.live.peek(), self.superseded.peek()) {
                (None, None) => return None,
                (Some(live), Some(superseded)) if superseded < live => {
                    (false, self.superseded.next()?)
                }
                (Some(live), superseded) => {
                    if superseded == Some(live) {
                        self.superseded.next();
                    }
                    (true, self.live.next()?)
                }
                (None, Some(_)) => (false, self.superseded.next()?),
            };
            let live = if lives { self.content.find(key) } else { None };
            let visible = live.filter(|record| record.sequence() <= self.at);
            let visible = visible.or_else(|| self.content.history.visible(key, self.at));
            if visible.is_some() {
                return visible;
            }
        }
    }
}
