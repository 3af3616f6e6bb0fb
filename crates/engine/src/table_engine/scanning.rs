//! Scans: those of whole values, which read the tables, and those of heads, which do a limited amount of work.

use bytes::Bytes;
use ringfort_types::GroupId;

use super::TableEngine;
use super::buffer::is_deleted;
use super::errors::engine_error;
use super::merge::{Merge, Row};
use super::pieces::Piece;
use super::skips::skip_cost;
use super::store::Store;
use crate::heads::{Scanned, ValueHead};
use crate::store::{EngineError, Generation, Range, ScanControl};
use crate::tables::TablesId;

/// Keys that are deleted in the buffers and that one scan may pass: well below a millisecond.
pub(super) const SKIPPED_MAX: usize = 1024;

impl TableEngine {
    /// See [`StorageEngine::scan`](crate::StorageEngine::scan).
    pub(super) fn scan_values(
        &self,
        group: GroupId,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) -> Result<(), EngineError> {
        let store = self.store(group)?;
        self.check_readable(store)?;
        let id =
            store.tables.as_ref().map_or(TablesId { group, created: Generation(0) }, |(id, _)| *id);
        if store.tables.is_some() {
            self.count_blocked();
        }
        store.scan(range, visitor).map_err(|error| engine_error(id, error))
    }

    /// See [`StorageEngine::scan_heads`](crate::StorageEngine::scan_heads).
    pub(super) fn scan_piece(
        &self,
        group: GroupId,
        range: Range<'_>,
        rows_max: usize,
        visitor: &mut dyn FnMut(&[u8], ValueHead) -> ScanControl,
    ) -> Result<Scanned, EngineError> {
        let store = self.store(group)?;
        self.check_readable(store)?;
        if range.is_empty() {
            return Ok(Scanned::default());
        }
        let serving = self.pieces.serving(store.version(), range).map(|(piece, _)| piece);
        let fetched =
            serving.reduce(|one, other| if one.reaches_beyond(other) { one } else { other });
        let read = match (fetched, &store.tables) {
            (None, Some((id, tables))) => {
                self.count_blocked();
                let piece = Piece::read(&**tables, range, rows_max, 0);
                Some(piece.map_err(|error| engine_error(*id, error))?)
            }
            _ => None,
        };
        let (scanned, cost) = merge_heads(store, fetched.or(read.as_ref()), range, visitor);
        self.skips.count_buffered(group, store.version(), cost);
        Ok(scanned)
    }
}

/// Visits the keys of the buffers and of a piece, as far as that reaches. Also returns the cost of what
/// deleted keys have hidden.
fn merge_heads(
    store: &Store,
    piece: Option<&Piece>,
    range: Range<'_>,
    visitor: &mut dyn FnMut(&[u8], ValueHead) -> ScanControl,
) -> (Scanned, u64) {
    let is_inside = |key: &[u8]| range.contains(key);
    let mut last = piece.and_then(|piece| piece.last.as_deref()).filter(|last| is_inside(last));
    let mut stored = piece.map_or(&[][..], |piece| piece.rows_of(range)).iter().peekable();
    let merge = Merge::walk(store.buffers(), range, None);
    let records = merge.filter_map(|row| match row {
        Ok(Row::Buffered(record)) => Some(record),
        _ => None,
    });
    let mut records = records.peekable();
    let (mut skipped, mut cost) = (0, 0);
    loop {
        let record = records
            .next_if(|it| stored.peek().is_none_or(|(key, _)| !range.precedes(key, it.key())));
        let row = stored.next_if(|(key, _)| record.is_none_or(|record| *record.key() == **key));
        let (key, head) = match (record, row) {
            (Some(record), _) => {
                (record.key(), (!is_deleted(record)).then(|| ValueHead::of(record.value())))
            }
            (None, Some((key, head))) => (&key[..], Some(*head)),
            (None, None) => break,
        };
        if !is_inside(key) || last.is_some_and(|last| range.precedes(last, key)) {
            break;
        }
        if let Some(head) = head {
            if visitor(key, head) == ScanControl::Stop {
                last = last.filter(|last| *last == key);
                break;
            }
            continue;
        }
        skipped += 1;
        cost += skip_cost(row.map_or(0, |(_, hidden)| hidden.value_len()));
        if skipped == SKIPPED_MAX {
            last = Some(key);
            break;
        }
    }
    (Scanned { skipped, cut_after: last.map(Bytes::copy_from_slice) }, cost)
}
