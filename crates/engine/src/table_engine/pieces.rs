//! Pieces of ranges: the keys and heads that one read has found in the tables. Scans merge them with the
//! buffers, so the worker neither reads large values nor passes the deleted rows of the tables.
//!
//! A piece is valid until the next flush of its store ends. Compactions do not change what it shows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;

use bytes::Bytes;

use super::cache::TablesVersion;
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
/// A piece of at most this many rows is the share of one shard in a page. Its values would be read again in a moment.
const SHORT_ROWS_MAX: usize = 32;
/// One piece keeps at most this part of the memory of all in values.
const VALUES_SHARE: usize = 512;
/// Pieces before a key that a search examines. They may overlap.
const CANDIDATES_MAX: usize = 8;

/// A key with the head of its value.
pub(super) type Row = (Box<[u8]>, ValueHead);

/// The head of a value, and all of it if that was kept.
pub(super) type FoundRow<'a> = (ValueHead, Option<&'a [u8]>);

/// The bound at which a read begins. Of one direction, those that come earlier in it are lower.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Start(Box<[u8]>),
    End(Option<Reverse<Box<[u8]>>>),
}

impl Origin {
    pub(super) fn of(range: Range<'_>) -> Self {
        match range.reverse {
            false => Self::Start(range.start.into()),
            true => Self::End(range.end.map(|end| Reverse(end.into()))),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Start(key) | Self::End(Some(Reverse(key))) => key.len(),
            Self::End(None) => 0,
        }
    }
}

/// All rows of the tables from the origin of a range up to a key.
#[derive(Default)]
pub(crate) struct Piece {
    /// The rows, in the order of the range.
    rows: Vec<Row>,
    /// The whole values of the first rows, one after the other, and how many they are.
    values: (Vec<u8>, usize),
    reverse: bool,
    /// The other bound of the range.
    far: Option<Box<[u8]>>,
    /// The last key that was examined. `None`: the range has no more.
    pub(super) last: Option<Bytes>,
    /// Number of rows that were asked for.
    pub(super) rows_max: usize,
    /// The cost of the rows that were passed.
    pub(super) skip_cost: u64,
    /// The number of sorted runs in which the read had to find its start.
    pub(super) runs: u64,
    /// The number of bytes that were read for this piece.
    pub(super) read_bytes: usize,
}

impl Piece {
    /// Reads up to `rows_max` rows, within the budgets. Examines at least one key if there is one. A short piece keeps up to
    /// `values_max` bytes of values.
    pub(super) fn read(
        tables: &dyn Tables,
        range: Range<'_>,
        rows_max: usize,
        values_max: usize,
    ) -> Result<Self, TableError> {
        let bytes_max = rows_max.saturating_mul(BYTES_PER_ROW).min(READ_BYTES_MAX);
        let (rows, reverse) = (Vec::with_capacity(rows_max.min(SHORT_ROWS_MAX)), range.reverse);
        let far = if reverse { Some(range.start) } else { range.end }.map(Into::into);
        let mut piece =
            Self { rows, reverse, far, rows_max, runs: tables.stats().runs(), ..Self::default() };
        let values_max = if rows_max <= SHORT_ROWS_MAX { values_max } else { 0 };
        let mut skipped = 0;
        for entry in tables.entries(range) {
            let (key, value_len) = match entry? {
                TableEntry::Row(key, value) => {
                    let (values, count) = &mut piece.values;
                    if *count == piece.rows.len() && values.len() + value.len() < values_max {
                        values.reserve_exact(if *count == 0 {
                            values_max.min(value.len() * rows_max)
                        } else {
                            0
                        });
                        values.extend_from_slice(&value);
                        *count += 1;
                    }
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
        Self { rows, last, rows_max: 1, ..Self::default() }
    }

    /// The rows from the origin of a range on, which has the same direction.
    pub(super) fn rows_of(&self, range: Range<'_>) -> &[Row] {
        let is_before = |(key, _): &Row| match self.reverse {
            false => **key < *range.start,
            true => range.end.is_some_and(|end| **key >= *end),
        };
        &self.rows[self.rows.partition_point(is_before)..]
    }

    /// The row of a key that the piece covers. `None`: the tables do not have the key.
    pub(super) fn find(&self, key: &[u8]) -> Option<FoundRow<'_>> {
        let at = self.rows.partition_point(|(other, _)| self.rest().precedes(other, key));
        let (_, head) = self.rows.get(at).filter(|(first, _)| **first == *key)?;
        let value = (at < self.values.1).then(|| {
            let start: usize = self.rows[..at].iter().map(|(_, head)| head.value_len()).sum();
            &self.values.0[start..start + head.value_len()]
        });
        Some((*head, value))
    }

    /// The piece's range, without the bound at its origin.
    fn rest(&self) -> Range<'_> {
        match self.reverse {
            false => Range::new(&[], self.far.as_deref()),
            true => {
                Range { start: self.far.as_deref().unwrap_or_default(), end: None, reverse: true }
            }
        }
    }

    /// Whether the piece extends as far as `key`, which must not be before the piece's origin.
    fn covers(&self, key: &[u8]) -> bool {
        match &self.last {
            Some(last) => !self.rest().precedes(last, key),
            None => self.rest().contains(key),
        }
    }

    /// Whether a scan in its direction can use it, if that does not begin before it.
    fn serves(&self, range: Range<'_>) -> bool {
        match (self.last.as_deref(), self.reverse) {
            (Some(last), false) => range.start <= last,
            (Some(last), true) => range.end.is_none_or(|end| last < end),
            (None, false) => {
                self.rest().end.is_none_or(|end| range.end.is_some_and(|wanted| wanted <= end))
            }
            (None, true) => self.rest().start <= range.start,
        }
    }

    /// Whether this piece has examined more of the range than `other`, which serves the same range.
    pub(super) fn reaches_beyond(&self, other: &Self) -> bool {
        let Some(other) = &other.last else { return false };
        self.last.as_ref().is_none_or(|last| self.rest().precedes(other, last))
    }

    fn memory(&self, origin: &Origin) -> usize {
        let rows: usize = self.rows.iter().map(|(key, _)| key.len() + ROW_OVERHEAD).sum();
        let ends = self.far.as_deref().map_or(0, <[u8]>::len)
            + self.last.as_deref().map_or(0, <[u8]>::len);
        PIECE_OVERHEAD + 2 * origin.len() + ends + rows + self.values.0.capacity()
    }
}

/// The tables of a piece, its origin, and the number of reads that had ended when it was read.
type Position = (TablesVersion, Origin, u64);

/// The pieces that were read last.
pub(super) struct Pieces {
    pieces: BTreeMap<Position, Piece>,
    /// Oldest first.
    order: VecDeque<Position>,
    bytes: usize,
    bytes_max: usize,
    /// A range was read in reverse. Until then, reads of keys do not search for such pieces.
    has_reverse: bool,
}

impl Pieces {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            pieces: BTreeMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            bytes_max,
            has_reverse: false,
        }
    }

    /// Adds a piece, and drops the oldest ones to make room. Each piece has its own `read_at`.
    pub(super) fn insert(&mut self, of: TablesVersion, origin: Origin, read_at: u64, piece: Piece) {
        self.bytes += piece.memory(&origin);
        self.has_reverse |= piece.reverse;
        while let Some(oldest) = self.order.pop_front_if(|_| self.bytes > self.bytes_max) {
            self.bytes -= self.pieces.remove(&oldest).map_or(0, |piece| piece.memory(&oldest.1));
        }
        let position = (of, origin, read_at);
        self.order.push_back(position.clone());
        self.pieces.insert(position, piece);
    }

    /// Pieces that a scan of a range can use, each with the time of its read.
    pub(super) fn serving<'a, 'r>(
        &'a self,
        of: TablesVersion,
        range: Range<'r>,
    ) -> impl Iterator<Item = (&'a Piece, u64)> + use<'a, 'r> {
        self.before(of, Origin::of(range)).filter(move |(piece, _)| piece.serves(range))
    }

    /// The newest piece that covers a key, with the time of its read.
    pub(super) fn covering(&self, of: TablesVersion, key: &[u8]) -> Option<(&Piece, u64)> {
        let behind = || Origin::End(Some(Reverse([key, &[0]].concat().into())));
        let reverse = self.has_reverse.then(|| self.before(of, behind())).into_iter().flatten();
        let pieces = self.before(of, Origin::Start(key.into())).chain(reverse);
        pieces.filter(|(piece, _)| piece.covers(key)).max_by_key(|(_, read_at)| *read_at)
    }

    /// Pieces that begin at an origin or shortly before it.
    fn before(&self, of: TablesVersion, origin: Origin) -> impl Iterator<Item = (&Piece, u64)> {
        let direction = discriminant(&origin);
        let pieces = self.pieces.range(..=(of, origin, u64::MAX)).rev().take(CANDIDATES_MAX);
        let pieces = pieces.take_while(move |((tables, origin, _), _)| {
            *tables == of && discriminant(origin) == direction
        });
        pieces.map(|((_, _, read_at), piece)| (piece, *read_at))
    }

    /// The bytes of values that a piece may keep.
    pub(super) fn values_max(&self) -> usize {
        self.bytes_max / VALUES_SHARE
    }

    /// Approximate memory, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes as u64
    }
}
