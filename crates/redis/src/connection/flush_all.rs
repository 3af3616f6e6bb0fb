//! The way of `FLUSHALL` through the databases.
//!
//! One read tells which databases of a shard are empty, and for those the flush takes effect at the moment of that read. Each other
//! database gets a `FLUSHDB`.

use std::collections::BTreeSet;

use ringfort_request::redis::keys::DATABASES;

#[derive(Debug)]
pub(super) struct FlushAll {
    /// The databases that have not been seen empty, and have not been flushed.
    left: BTreeSet<u32>,
    /// Whether the first of them needs a flush. Otherwise the next request asks its shard for the empty databases.
    pub(super) flushes_next: bool,
}

impl FlushAll {
    pub(super) fn new() -> Self {
        Self { left: (0..DATABASES).collect(), flushes_next: false }
    }

    /// The database of the next request. `None`: the command has ended.
    pub(super) fn database(&self) -> Option<u32> {
        self.left.first().copied()
    }

    pub(super) fn handle_empty(&mut self, databases: &[u32]) {
        let asked = self.database();
        for database in databases {
            self.left.remove(database);
        }
        self.flushes_next = self.database() == asked;
    }

    pub(super) fn handle_flushed(&mut self) {
        self.left.pop_first();
        self.flushes_next = false;
    }
}
