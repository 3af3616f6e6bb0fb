//! Merges buffers and tables into one sequence in key order. Of each key, only the newest record
//! counts.

use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;

use super::buffer::{Buffer, Changes, is_deleted};
use crate::records::Record;
use crate::store::Range;
use crate::tables::{Rows, TableError};

/// A row of a merge.
pub(super) enum Row<'a> {
    /// A record from a buffer.
    Buffered(&'a Record),
    /// A key and its value from the tables.
    Stored(Bytes, Bytes),
}

impl Row<'_> {
    pub(super) fn key(&self) -> &[u8] {
        match self {
            Self::Buffered(record) => record.key(),
            Self::Stored(key, _) => key,
        }
    }

    /// The value. `None`: the key was deleted.
    pub(super) fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Buffered(record) => (!is_deleted(record)).then(|| record.value()),
            Self::Stored(_, value) => Some(value),
        }
    }
}

/// Iterator over the rows of several sources, including deleted keys.
pub(super) struct Merge<'a> {
    /// Newest first.
    buffers: Vec<Peekable<Changes<'a>>>,
    rows: Option<&'a mut Peekable<Rows>>,
    /// A range that is used only for its direction, which is the order of the merge.
    order: Range<'static>,
}

impl<'a> Merge<'a> {
    /// Merges buffers, newest first, starting at the bound `from`. `rows` must start at that bound, too.
    pub(super) fn new(
        buffers: impl Iterator<Item = &'a Buffer>,
        from: Bound<&[u8]>,
        rows: Option<&'a mut Peekable<Rows>>,
    ) -> Self {
        let buffers = buffers.filter(|buffer| buffer.len() > 0);
        Self {
            buffers: buffers.map(|buffer| buffer.range(from).peekable()).collect(),
            rows,
            order: Range::default(),
        }
    }

    /// Merges buffers, newest first, in the order of `range` and from its first key on. The caller stops at the range's other bound.
    pub(super) fn walk(
        buffers: impl Iterator<Item = &'a Buffer>,
        range: Range<'_>,
        rows: Option<&'a mut Peekable<Rows>>,
    ) -> Self {
        let buffers = buffers.filter(|buffer| buffer.len() > 0);
        let order = Range { reverse: range.reverse, ..Range::default() };
        Self { buffers: buffers.map(|buffer| buffer.walk(range).peekable()).collect(), rows, order }
    }
}

impl<'a> Iterator for Merge<'a> {
    type Item = Result<Row<'a>, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        let peeked = self.buffers.iter_mut().filter_map(Peekable::peek);
        let keys = peeked.map(|record| record.key());
        let first = if self.order.reverse { keys.max() } else { keys.min() };
        if let Some(rows) = &mut self.rows {
            let is_hidden = match (rows.peek(), first) {
                (None, _) => false,
                (Some(Ok((key, _))), Some(first)) if self.order.precedes(first, key) => false,
                (Some(Ok((key, _))), Some(first)) if first == &key[..] => true,
                (Some(_), _) => {
                    return rows.next().map(|row| row.map(|(key, value)| Row::Stored(key, value)));
                }
            };
            if is_hidden {
                rows.next();
            }
        }
        let first = first?;
        let mut newest = None;
        for buffer in &mut self.buffers {
            if let Some(record) = buffer.next_if(|record| record.key() == first) {
                newest.get_or_insert(record);
            }
        }
        newest.map(|record| Ok(Row::Buffered(record)))
    }
}
