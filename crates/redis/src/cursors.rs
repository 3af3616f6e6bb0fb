//! The positions behind the cursors of `SCAN` and its relatives. Clients parse a cursor as a number, so a cursor cannot hold a key.
//!
//! The table is at the leader, so a cursor works through every node. A cursor that is unknown, as after an election, restarts its scan.
//! That repeats elements, which Redis allows.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Cursors are forgotten when all of them need more memory than this.
const BYTES_MAX: usize = 4 << 20;
/// The memory of a cursor besides its position.
const CURSOR_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Cursors {
    /// The hash of what each cursor scans, its position, and its serial number.
    positions: BTreeMap<u64, (u64, Bytes, u64)>,
    /// The cursors by serial number. Those that have been used are forgotten first, so a quick scan does not displace a slow scan.
    used: BTreeMap<u64, u64>,
    unused: BTreeMap<u64, u64>,
    last_serial: u64,
    bytes: usize,
}

impl Cursors {
    pub(crate) fn get(&mut self, cursor: u64, scope: u64) -> Option<Bytes> {
        let (_, position, serial) = self.positions.get_mut(&cursor).filter(|it| it.0 == scope)?;
        // The command may run again, so the cursor becomes the newest of the used ones.
        self.unused.remove(serial);
        self.used.remove(serial);
        self.last_serial += 1;
        *serial = self.last_serial;
        self.used.insert(*serial, cursor);
        Some(position.clone())
    }

    /// Makes a cursor from random bits. Cursors are below 2^53, so that JavaScript parses them exactly.
    pub(crate) fn insert(&mut self, random: u64, scope: u64, position: &[u8]) -> u64 {
        self.bytes += CURSOR_BYTES + position.len();
        while self.bytes > BYTES_MAX {
            let has_many_used = self.used.len() > self.unused.len() / 4;
            let cursors = if has_many_used { &mut self.used } else { &mut self.unused };
            let Some((_, oldest)) = cursors.pop_first() else { break };
            self.bytes -= self.positions.remove(&oldest).map_or(0, |it| CURSOR_BYTES + it.1.len());
        }
        let mut cursor = (random >> 12) + 1;
        while self.positions.contains_key(&cursor) {
            cursor += 1;
        }
        self.last_serial += 1;
        self.positions.insert(cursor, (scope, Bytes::copy_from_slice(position), self.last_serial));
        self.unused.insert(self.last_serial, cursor);
        cursor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_scan_does_not_displace_the_cursor_of_a_slow_scan() {
        let mut cursors = Cursors::default();
        let slow = cursors.insert(0, 1, b"slow");
        for number in 1..10_000 {
            let quick = cursors.insert(number << 12, 2, &[0; 1000]);
            assert!(cursors.get(quick, 2).is_some() && cursors.bytes <= BYTES_MAX);
        }
        assert_eq!(cursors.get(slow, 1), Some("slow".into()));
    }
}
