//! Sorts items as they arrive, and keeps only the first ones. Unlike the sort of a slice, this can pause or stop after each item.

use std::collections::BTreeMap;

use super::positions::End;
use crate::db::Db;
use crate::error::Result;
use crate::long::Large;

/// The estimated time for one comparison of short keys, in nanoseconds.
const COMPARISON_WORK: u64 = 30;

/// Items with equal keys stay in the order of their arrival.
pub(super) struct Ranking<K, V> {
    /// Each key has the number of its arrival, and each value has the memory that was counted for the item.
    items: Large<BTreeMap<(K, u64), (V, usize)>>,
    from: End,
    len_max: u64,
    arrivals: u64,
}

impl<K: Ord, V> Ranking<K, V> {
    pub(super) fn new(from: End, len_max: u64) -> Self {
        Self { items: Large::default(), from, len_max, arrivals: 0 }
    }

    pub(super) fn is_full(&self) -> bool {
        self.arrivals >= self.len_max
    }

    /// `bytes` is the length of the strings in the key and the value.
    pub(super) fn insert(&mut self, db: &mut Db<'_>, key: K, value: V, bytes: usize) -> Result<()> {
        db.spend(COMPARISON_WORK * u64::from((self.items.len() + 2).ilog2()))?;
        // The nodes of the tree can be half empty.
        let bytes = bytes + 2 * size_of::<(K, u64, V, usize)>();
        db.hold(bytes)?;
        let arrival = if self.from == End::Front { self.arrivals } else { !self.arrivals };
        self.items.insert((key, arrival), (value, bytes));
        if self.is_full() {
            let last = if self.from == End::Front {
                self.items.pop_last()
            } else {
                self.items.pop_first()
            };
            db.release_held(last.map_or(0, |(_, (_, bytes))| bytes));
        }
        self.arrivals += 1;
        Ok(())
    }

    pub(super) fn into_values(self) -> Large<Vec<V>> {
        Large(self.from.arrange(self.items.into_iter().map(|(_, (value, _))| value).collect()))
    }
}
