//! The positions behind the cursors of `SCAN` and its relatives. Clients parse a cursor as a number, so a cursor cannot hold a key.
//!
//! The table is at the leader, so a cursor works through every node. A cursor that is unknown, as after an election, restarts its scan.
//! That repeats elements, which Redis allows.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

/// The oldest cursors are forgotten when all of them need more memory than this.
const BYTES_MAX: usize = 4 << 20;
/// The memory of a cursor besides its position.
const CURSOR_BYTES: usize = 96;

#[derive(Debug, Default)]
pub(crate) struct Cursors {
    /// The hash of what each cursor scans, and its position.
    positions: BTreeMap<u64, (u64, Bytes)>,
    oldest_first: VecDeque<u64>,
    bytes: usize,
}

impl Cursors {
    pub(crate) fn get(&self, cursor: u64, scope: u64) -> Option<Bytes> {
        let (known, position) = self.positions.get(&cursor)?;
        (*known == scope).then(|| position.clone())
    }

    /// Makes a cursor from random bits. Cursors are below 2^53, so that JavaScript parses them exactly.
    pub(crate) fn insert(&mut self, random: u64, scope: u64, position: &[u8]) -> u64 {
        self.bytes += CURSOR_BYTES + position.len();
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            let forgotten = self.positions.remove(&oldest);
            self.bytes -= forgotten.map_or(0, |(_, position)| CURSOR_BYTES + position.len());
        }
        let mut cursor = (random >> 12) + 1;
        while self.positions.contains_key(&cursor) {
            cursor += 1;
        }
        self.positions.insert(cursor, (scope, Bytes::copy_from_slice(position)));
        self.oldest_first.push_back(cursor);
        cursor
    }
}
