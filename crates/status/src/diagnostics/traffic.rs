//! The operations per second of each shard and of the busiest keys.

use std::collections::BTreeMap;

use ringfort_types::Token;
use serde::{Deserialize, Serialize};

use super::KeyName;
use crate::hexadecimal;

const KEYS_SHOWN: usize = 8;

/// Operations on single keys per second, including those of batches.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct TrafficView {
    /// By shard. Idle shards are missing.
    pub shards: BTreeMap<u32, u64>,
    /// The busiest keys, the busiest first.
    pub keys: Vec<KeyTraffic>,
}

/// The operations on one key.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct KeyTraffic {
    #[serde(flatten)]
    pub name: KeyName,
    /// A hash of the whole key, by which the figures of several nodes are added.
    #[serde(with = "hexadecimal")]
    pub hash: Token,
    #[serde(with = "hexadecimal")]
    pub token: Token,
    pub shard: u32,
    /// Operations per second.
    pub per_second: u64,
}

impl KeyTraffic {
    /// Whether its hash may be shown without the right to read it. A short key can be guessed from that.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.per_second >= 50
    }
}

impl TrafficView {
    /// All operations per second.
    #[must_use]
    pub fn per_second(&self) -> u64 {
        self.shards.values().fold(0, |sum, rate| sum.saturating_add(*rate))
    }

    /// Adds the figures of another worker or node.
    pub fn add(&mut self, other: Self) {
        for (shard, rate) in other.shards {
            let sum = self.shards.entry(shard).or_default();
            *sum = sum.saturating_add(rate);
        }
        for key in other.keys {
            match self.keys.iter_mut().find(|known| known.hash == key.hash) {
                Some(known) => known.per_second = known.per_second.saturating_add(key.per_second),
                None => self.keys.push(key),
            }
        }
        self.keys.sort_by_key(|key| std::cmp::Reverse(key.per_second));
        self.keys.truncate(KEYS_SHOWN);
    }
}
