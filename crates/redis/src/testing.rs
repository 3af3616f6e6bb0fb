//! What tests and the simulator need besides a [shard in memory](crate::MemoryShard), which they know as [`Server`].
//!
//! ```
//! let mut server = ringfort_redis::testing::Server::new(1);
//! assert_eq!(server.run("ECHO hello"), "$5\r\nhello\r\n");
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_request::redis::{AlarmHints, Stored};

pub use crate::collection::audit::{Audit, audit};
use crate::collection::checksum;
pub use crate::memory_shard::{MemoryShard as Server, MemoryStore};
use crate::{Db, Reaper, Reply, Round, sweeper};

impl Server {
    /// Runs inline commands, one in each line, and returns their encoded replies as text.
    pub fn run(&mut self, lines: &str) -> String {
        String::from_utf8_lossy(&self.feed(format!("{lines}\r\n").as_bytes())).into_owned()
    }

    /// Runs one command, and returns its encoded reply.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Vec<u8> {
        self.feed(&encode_command(words))
    }

    /// Runs a function as a program of database 0, and applies its effects.
    pub fn with_db<T>(
        &mut self,
        work: impl FnOnce(&mut Db<'_>) -> crate::Result<T>,
    ) -> crate::Result<T> {
        let mut round = Round::new(self.moment());
        let result = round.run_internal((&mut self.store, &mut self.leader), 0, work);
        self.store.apply(round.finish().to_vec());
        result
    }

    /// Deletes the pages that no key of database 0 holds.
    pub fn sweep(&mut self) {
        let (mut ids, mut next) = (BTreeSet::new(), Some(Bytes::new()));
        while let Some(after) = next {
            let step = sweeper::walk(&mut self.store, &after, |tree| _ = ids.insert(tree.id));
            next = step.expect("a store in memory has no obstacles");
        }
        while let Some(&id) = ids.first() {
            let step = self.with_db(|db| sweeper::sweep(db, id, next.as_deref()));
            next = step.expect("a step stays within the limits");
            if next.is_none() {
                ids.pop_first();
            }
        }
    }

    /// Removes the expired fields of database 0, and returns their number.
    pub fn reap(&mut self) -> u64 {
        let (mut fields, mut hints) = (0, AlarmHints::unknown());
        loop {
            let mut round = Round::new(self.moment());
            let mut reaper = Reaper::new(&round, 64);
            let next = reaper.reap(&mut round, (&mut self.store, &mut self.leader), 0, &mut hints);
            self.store.apply(round.finish().to_vec());
            fields += reaper.fields;
            if next.is_none_or(|next| next > self.store.time) {
                return fields;
            }
        }
    }

    /// Checks all collections.
    #[must_use]
    pub fn audit(&self) -> Audit {
        let alive = self.store.keys.iter().filter(|(_, stored)| self.store.is_alive(stored));
        audit(alive.map(|(key, stored)| (key.clone(), stored.value.clone())))
    }
}

/// Encodes a command as clients send it.
#[must_use]
pub fn encode_command(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let words = words.iter().map(|word| Reply::bulk(word.as_ref().to_vec()));
    let mut out = Vec::new();
    Reply::Array(words.collect()).encode(crate::Protocol::Resp2, &mut out);
    out
}

/// Changes the value of a key or a page, and corrects the checksums above it, as a client of another API could.
pub fn forge(store: &mut MemoryStore, key: &Bytes, value: Vec<u8>) {
    let mut next = Some((key.clone(), value));
    // Forged pages can form a cycle.
    for _ in 0..16 {
        let Some((key, value)) = next else { return };
        let Some(stored) = store.keys.get_mut(&key) else { return };
        let [old, new] = [&stored.value[..], &value].map(|value| checksum(value).to_le_bytes());
        stored.value = value.into();
        next = store.keys.iter().find_map(|(key, Stored { value, .. })| {
            let at = memchr::memmem::find(value, &old)?;
            Some((key.clone(), [&value[..at], &new, &value[at + new.len()..]].concat()))
        });
    }
}
