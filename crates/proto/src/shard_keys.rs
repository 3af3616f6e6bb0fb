//! The keys that stand for shards in messages and in the log.
//!
//! Both formats encode a [`ShardWrite`] as the write of a key. The receiver routes the write by that key, and a shard
//! remembers the answer to the delete of a range under it. So the choice of the keys is frozen.

use std::cell::OnceCell;

use ringfort_request::{Operation, ShardStep, ShardWrite};
use ringfort_types::{Key, NamespaceId, shard_of_token};

/// For each shard of a cluster, the keys that stand for it. They are computed at their first use.
#[derive(Debug)]
pub struct ShardKeys {
    shards: u32,
    of_range_deletes: OnceCell<Vec<Key>>,
    of_other_steps: OnceCell<Vec<Key>>,
}

impl ShardKeys {
    #[must_use]
    pub fn new(shards: u32) -> Self {
        Self { shards, of_range_deletes: OnceCell::new(), of_other_steps: OnceCell::new() }
    }

    /// A write as messages and the log have it.
    ///
    /// # Panics
    /// The cluster has no such shard.
    #[must_use]
    pub fn operation(&self, write: &ShardWrite) -> Operation {
        let keys = match write.step {
            ShardStep::DeleteListed(_) => {
                self.of_range_deletes.get_or_init(|| self.first_keys(b"\xffshard "))
            }
            ShardStep::Restore(_) | ShardStep::Mirror(_) => {
                self.of_other_steps.get_or_init(|| self.first_keys(b""))
            }
        };
        Operation::OnShard { key: keys[write.shard.0 as usize].clone(), step: write.step.clone() }
    }

    /// By shard, the first of its keys that consist of the prefix and a decimal number.
    fn first_keys(&self, prefix: &[u8]) -> Vec<Key> {
        let (mut keys, mut number) = (std::collections::BTreeMap::new(), 0_u32);
        while keys.len() < self.shards as usize {
            let key =
                Key::new([prefix, number.to_string().as_bytes()].concat()).expect("it is short");
            keys.entry(shard_of_token(key.token(NamespaceId::default()), self.shards))
                .or_insert(key);
            number += 1;
        }
        keys.into_values().collect()
    }
}
