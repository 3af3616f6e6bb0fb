//! Pieces of ranges: the keys and heads that one read has found in the tables. Scans merge them with the
//! buffers, so the worker neither reads values nor passes the deleted rows of the tables.
//!
//! A piece is valid until the next flush of its store ends. Compactions do not change what it shows.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::cache::ContentId;
use super::skips::skip_cost;
use crate::heads::ValueHead;
use crate::store::Range;
use crate::tables::{TableEntry, TableError, Tables};

/// Bytes that a read may spend for each row that it is asked for.
const BYTES_PER_ROW: usize = 16 << 10;
/// Bytes that a read may spend in all. The row that reaches a budget is the last one.
const READ_BYTES_MAX: usize = 4 << 20;
/// Deleted and replaced rows that a read may pass: a few milliseconds.
const SKIPPED_MAX: usize = 16 << 10;
/// Memory of a row beside its key, in bytes.
const ROW_OVERHEAD: usize = size_of::<Row>() + 16;
/// Memory of a piece beside its rows and bounds, in bytes.
const PIECE_OVERHEAD: usize = 256;
/// Pieces before a key that a search examines. They may overlap.
const CANDIDATES_MAX: usize = 8;

/// A key with the head of its value.
pub(super) type Row = (Box<[u8]>, ValueHead);

/// All rows of the tables from the start of a range up to a key.
pub(crate) struct Piece {
    rows: Vec<Row>,
    /// The end of the range.
    end: Option<Box<[u8]>>,
    /// The last key that was examined. `None`: the range has no more.
    pub(super) last: Option<Bytes>,
    /// Number of rows that were asked for.
    pub(super) rows_max: usize,
    /// The cost of the rows that were passed.
    pub(super) skip_cost: u64,
    /// Bytes that were read for it.
    pub(super) read_bytes: usize,
}

impl Piece {
    /// Reads up to `rows_max` rows, within the budgets. Examines at least one key if there is one.
    pub(super) fn read(
        tables: &dyn Tables,
        range: Range<'_>,
        rows_max: usize,
    ) -> Result<Self, TableError> {
        let bytes_max = rows_max.saturating_mul(BYTES_PER_ROW).min(READ_BYTES_MAX);
        let (rows, end) = (Vec::new(), range.end.map(Into::into));
        let mut piece = Self { rows, end, last: None, rows_max, skip_cost: 0, read_bytes: 0 };
        let mut skipped = 0;
        for entry in tables.entries(range) {
            let (key, value_len) = match entry? {
                TableEntry::Row(key, value) => {
                    piece.rows.push((key[..].into(), ValueHead::of(&value)));
                    (key, value.len())
                }
                TableEntry::Obsolete { key, value_len } => {
                    skipped += 1;
                    piece.skip_cost += skip_cost(value_len);
                    (key, value_len)
                }
            };
            piece.read_bytes += key.len() + value_len;
            if piece.rows.len() >= rows_max
                || piece.read_bytes >= bytes_max
                || skipped >= SKIPPED_MAX
            {
                // A copy, because the key keeps its whole block in memory.
                piece.last = Some(Bytes::copy_from_slice(&key));
                break;
            }
        }
        piece.rows.shrink_to_fit();
        Ok(piece)
    }

    /// The piece that has only this key.
    pub(super) fn of_key(key: &[u8], head: Option<ValueHead>) -> Self {
        let rows = head.map(|head| (key.into(), head)).into_iter().collect();
        let last = Some(Bytes::copy_from_slice(key));
        Self { rows, end: None, last, rows_max: 1, skip_cost: 0, read_bytes: 0 }
    }

    /// The rows from a key on.
    pub(super) fn rows_from(&self, start: &[u8]) -> &[Row] {
        &self.rows[self.rows.partition_point(|(key, _)| **key < *start)..]
    }

    /// The head of a key that the piece covers. `None`: the tables do not have the key.
    pub(super) fn head(&self, key: &[u8]) -> Option<ValueHead> {
        self.rows_from(key).first().filter(|(first, _)| **first == *key).map(|(_, head)| *head)
    }

    /// Whether it reaches a key that is not before its start.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        match &self.last {
            Some(last) => key <= &last[..],
            None => self.end.as_deref().is_none_or(|end| key < end),
        }
    }

    /// Whether a scan of a range that does not start before it can use it.
    pub(super) fn serves(&self, range: Range<'_>) -> bool {
        match (&self.last, self.end.as_deref()) {
            (Some(last), _) => range.start <= &last[..],
            (None, None) => true,
            (None, Some(end)) => range.end.is_some_and(|wanted| wanted <= end),
        }
    }

    fn memory(&self, start: &[u8]) -> usize {
        let rows: usize = self.rows.iter().map(|(key, _)| key.len() + ROW_OVERHEAD).sum();
        let ends = self.end.as_deref().map_or(0, <[u8]>::len)
            + self.last.as_deref().map_or(0, <[u8]>::len);
        PIECE_OVERHEAD + 2 * start.len() + ends + rows
    }
}

/// The rows of a store's tables between two flushes: its content, and the number of flushes before.
pub(super) type TablesVersion = (ContentId, u64);

/// The tables of a piece, its start, and the number of reads that had ended when it was read.
type Position = (TablesVersion, Box<[u8]>, u64);

/// The pieces that were read last.
pub(super) struct Pieces {
    pieces: BTreeMap<Position, Piece>,
    /// Oldest first.
    order: VecDeque<Position>,
    bytes: usize,
    bytes_max: usize,
}

impl Pieces {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { pieces: BTreeMap::new(), order: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Adds a piece, and drops the oldest ones to make room. Each piece has its own `read_at`.
    pub(super) fn insert(&mut self, of: TablesVersion, start: &[u8], read_at: u64, piece: Piece) {
        self.bytes += piece.memory(start);
        while let Some(oldest) = self.order.pop_front_if(|_| self.bytes > self.bytes_max) {
            self.bytes -= self.pieces.remove(&oldest).map_or(0, |piece| piece.memory(&oldest.1));
        }
        let position = (of, start.into(), read_at);
        self.order.push_back(position.clone());
        self.pieces.insert(position, piece);
    }

    /// Pieces that start at a key or shortly before it, each with the time of its read.
    pub(super) fn before(
        &self,
        of: TablesVersion,
        key: &[u8],
    ) -> impl Iterator<Item = (&Piece, u64)> + use<'_> {
        let (first, last): (Position, Position) =
            ((of, Box::default(), 0), (of, key.into(), u64::MAX));
        let pieces = self.pieces.range(first..=last).rev().take(CANDIDATES_MAX);
        pieces.map(|((_, _, read_at), piece)| (piece, *read_at))
    }

    /// Approximate memory, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes as u64
    }
}
