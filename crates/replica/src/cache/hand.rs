//! Finds the least recently used keys of a cache in one shard, as the hand of the CLOCK algorithm does.
//!
//! In each *lap*, the hand passes all keys in the order of their names. A key is *ripe* if its last use is not after the *cutoff*. The
//! other keys form a sample, which gives the next lap its cutoff. The sample spans a whole lap, because neighbouring names often have
//! similar ages.

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_types::{Monotonic, Version};

/// About this fraction of the bytes is ripe in one lap, so an eviction looks at about so many keys.
pub(crate) const RIPE_SHARE: u64 = 6;
/// A larger sample is halved.
const SAMPLES_MAX: usize = 512;

/// Orders keys by their last use. The version orders the writes that share a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LastUse {
    pub(crate) time: Monotonic,
    pub(crate) version: Version,
}

/// A key that may be evicted.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) data_key: Bytes,
    pub(crate) last_use: LastUse,
    pub(crate) bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Hand {
    /// The data key at which the lap continues. `None` means that the lap has ended.
    pub(crate) next: Option<Bytes>,
    /// `None` means that this lap only samples.
    pub(crate) cutoff: Option<LastUse>,
    /// Whether this lap has met a key that could be evicted at some time.
    pub(crate) has_met_key: bool,
    /// Whether writes have waited too long during this lap.
    pub(crate) is_late: bool,
    /// The last uses of some keys, each with the bytes and the hash of its key.
    sample: Vec<(LastUse, u64, u64)>,
    /// One key is sampled for so many bytes. The number is a power of two.
    stride: u64,
    /// The candidates of the current step.
    found: Vec<Candidate>,
    ripe: VecDeque<Candidate>,
    ripe_bytes: u64,
}

impl Hand {
    pub(crate) fn begin_lap(&mut self, first: Bytes) {
        self.sample.sort_unstable();
        let weighted =
            self.sample.iter().map(|(last_use, bytes, _)| (*last_use, self.stride.max(*bytes)));
        let mut left = weighted.clone().map(|(_, weight)| weight).sum::<u64>() / RIPE_SHARE;
        // One large and busy key must not pull the cutoff up to its own last use.
        let oldest = weighted.map_while(|(last_use, weight)| {
            left = left.checked_sub(weight)?;
            Some(last_use)
        });
        let cutoff = oldest.last().or(self.sample.first().map(|(last_use, ..)| *last_use));
        *self = Self { next: Some(first), cutoff, stride: 1, ..Self::default() };
    }

    /// Looks at a key, which has this hash. A hurried step considers every key.
    pub(crate) fn visit(
        &mut self,
        data_key: &[u8],
        hash: u64,
        last_use: LastUse,
        bytes: u64,
        is_hurried: bool,
    ) {
        let is_ripe = Some(last_use) <= self.cutoff;
        if is_ripe || is_hurried {
            self.found.push(Candidate {
                data_key: Bytes::copy_from_slice(data_key),
                last_use,
                bytes,
            });
        }
        if !is_ripe && hash & (self.stride - 1) < bytes {
            self.sample.push((last_use, bytes, hash));
        }
        while self.sample.len() > SAMPLES_MAX && self.stride < 1 << 48 {
            self.stride *= 2;
            self.sample.retain(|(_, bytes, hash)| hash & (self.stride - 1) < *bytes);
        }
        self.has_met_key = true;
    }

    /// Keeps the ripe keys of a step, and at least the oldest sixteenth of a hurried step.
    pub(crate) fn end_step(&mut self, next: Option<Bytes>) {
        let mut found = std::mem::take(&mut self.found);
        found.sort_unstable_by_key(|it| it.last_use);
        let ripe = found.partition_point(|it| Some(it.last_use) <= self.cutoff);
        found.truncate(ripe.max(found.len().div_ceil(16)));
        self.ripe_bytes += found.iter().map(|it| it.bytes).sum::<u64>();
        self.ripe.extend(found);
        self.next = next;
    }

    /// The number of the candidates, and their bytes.
    pub(crate) fn ripe(&self) -> (usize, u64) {
        (self.ripe.len(), self.ripe_bytes)
    }

    pub(crate) fn pop(&mut self) -> Option<Candidate> {
        self.ripe.pop_front().inspect(|it| self.ripe_bytes -= it.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a lap over keys with these sizes, whose ages fall. Returns the positions of the candidates.
    fn lap(hand: &mut Hand, sizes: &[u64], is_hurried: bool) -> Vec<u64> {
        hand.begin_lap(Bytes::new());
        for (key, bytes) in (0_u64..).zip(sizes) {
            let (name, last_use) =
                (key.to_be_bytes(), LastUse { time: Monotonic(0), version: Version(key) });
            hand.visit(&name, xxhash_rust::xxh3::xxh3_64(&name), last_use, *bytes, is_hurried);
        }
        hand.end_step(None);
        std::iter::from_fn(|| hand.pop()).map(|it| it.last_use.version.0).collect()
    }

    #[test]
    fn the_first_lap_samples_and_the_second_finds_the_oldest_sixth() {
        let (hand, sizes) = (&mut Hand::default(), vec![200; 6000]);
        assert_eq!(lap(hand, &sizes, false).len(), 0);
        let ripe = lap(hand, &sizes, false);
        assert!((600..1400).contains(&ripe.len()) && ripe == Vec::from_iter(0..ripe.len() as u64));
    }

    #[test]
    fn a_large_young_key_is_not_ripe_while_older_keys_exist() {
        let (hand, sizes) = (&mut Hand::default(), [5000, 5000, 1_000_000]);
        lap(hand, &sizes, false);
        assert_eq!(lap(hand, &sizes, false), [0, 1]);
    }

    #[test]
    fn a_hurried_step_finds_keys_without_a_cutoff() {
        assert_eq!(lap(&mut Hand::default(), &[200; 32], true), [0, 1]);
    }
}
