//! A number of bytes that the writes of all keys share, and that no single key can use up.
//!
//! A key may draw from the reserve as long as it holds less than what is still free. One busy key therefore stops at half of the reserve,
//! and `n` busy keys leave `1/(n+1)` of it to the others. Packet switches share their buffers by the same rule, the "dynamic threshold".
//!
//! Drawn bytes return after the time for which the answer to a write is remembered.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringfort_request::Operation;
use ringfort_types::Monotonic;
use ringfort_types::limits::RETRY_MEMORY_MS;
use xxhash_rust::xxh3::xxh3_64;

const RETURN_AFTER: Duration = Duration::from_millis(RETRY_MEMORY_MS);
/// The memory that a draw keeps for each further key. The charge of a write covers its first key.
const KEY_BYTES: u64 = 48;

/// What one command takes from a reserve. All bytes count against each of its keys.
#[derive(Debug)]
pub(in crate::worker) struct Draw {
    /// The hashes of the keys.
    keys: Box<[u64]>,
    bytes: u64,
    /// Whether the command only renews the time to live of a short value.
    pub(super) is_short_renewal: bool,
}

impl Draw {
    pub(super) fn new(operations: &[Operation], bytes: u64) -> Self {
        let keys = operations.iter().map(|operation| xxh3_64(operation.key().as_bytes()));
        let bytes = bytes + KEY_BYTES * operations.len().saturating_sub(1) as u64;
        Self { keys: keys.collect(), bytes, is_short_renewal: false }
    }
}

/// The draws that have not returned yet. The size of the reserve bounds their number.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// The oldest first, each with the time of its return.
    draws: VecDeque<(Monotonic, Draw)>,
    by_key: BTreeMap<u64, u64>,
    bytes: u64,
}

impl Reserve {
    /// Whether a draw fits into a reserve of `size` bytes, of which at least `used_min` are known to be in use.
    pub(super) fn fits(&self, draw: &Draw, size: u64, used_min: u64) -> bool {
        let held = draw.keys.iter().filter_map(|key| self.by_key.get(key)).max();
        held.copied().unwrap_or(0) + draw.bytes <= size.saturating_sub(self.bytes.max(used_min))
    }

    pub(super) fn take(&mut self, now: Monotonic, draw: Draw) {
        self.bytes += draw.bytes;
        for key in &draw.keys {
            *self.by_key.entry(*key).or_default() += draw.bytes;
        }
        self.draws.push_back((now + RETURN_AFTER, draw));
    }

    /// Returns the draws that are due to the reserve. With `only_renewals`, all other draws are kept for another period.
    pub(super) fn handle_tick(&mut self, now: Monotonic, only_renewals: bool) {
        while let Some((_, draw)) = self.draws.pop_front_if(|(due, _)| *due <= now) {
            if only_renewals && !draw.is_short_renewal {
                self.draws.push_back((now + RETURN_AFTER, draw));
                continue;
            }
            self.bytes -= draw.bytes;
            for key in &draw.keys {
                if let Entry::Occupied(mut held) = self.by_key.entry(*key) {
                    *held.get_mut() -= draw.bytes;
                    if *held.get() == 0 {
                        held.remove();
                    }
                }
            }
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        self.draws.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Monotonic = Monotonic(1);
    const LOCK: u64 = 9;

    /// Draws 10 bytes at a time from a reserve of 1,000 bytes, and returns the number of bytes that the key gets.
    fn drain(reserve: &mut Reserve, key: u64, used_min: u64) -> u64 {
        let (before, draw) = (reserve.bytes, || Draw {
            keys: Box::new([key]),
            bytes: 10,
            is_short_renewal: key == LOCK,
        });
        while reserve.fits(&draw(), 1000, used_min) {
            reserve.take(START, draw());
        }
        reserve.bytes - before
    }

    #[test]
    fn a_busy_key_leaves_half_to_the_others_until_its_bytes_return() {
        let mut reserve = Reserve::default();
        assert_eq!([1, 2, 1].map(|key| drain(&mut reserve, key, 0)), [500, 250, 0]);
        reserve.handle_tick(START + RETURN_AFTER / 2, false);
        assert_eq!(drain(&mut reserve, 1, 0), 0);
        reserve.handle_tick(START + RETURN_AFTER, false);
        assert!(reserve.is_unused() && reserve.by_key.is_empty());
        assert_eq!(drain(&mut reserve, 1, 900), 100, "an earlier leader has used the rest");
    }

    #[test]
    fn renewals_can_return_while_other_draws_are_kept() {
        let mut reserve = Reserve::default();
        assert_eq!([1, LOCK].map(|key| drain(&mut reserve, key, 0)), [500, 250]);
        reserve.handle_tick(START + RETURN_AFTER, true);
        assert_eq!(reserve.bytes, 500);
        reserve.handle_tick(START + RETURN_AFTER * 2, false);
        assert!(reserve.is_unused());
    }

    #[test]
    fn a_draw_is_charged_for_the_keys_that_it_keeps() {
        let get = Operation::Get { key: ringfort_types::Key::new("a".to_owned()).unwrap() };
        assert_eq!(Draw::new(&vec![get; 1000], 140).bytes, 140 + 999 * KEY_BYTES);
    }
}
