//! The warning about shards whose memory for idempotency keys is short.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_types::ShardId;

/// The shards that this node leads and whose memory is short, by the number of their worker. No list is empty.
#[derive(Debug, Default)]
pub(crate) struct IdempotencyShortage(Mutex<BTreeMap<usize, Vec<ShardId>>>);

impl IdempotencyShortage {
    /// Takes the present shards of a worker. Logs when the node's shortage begins, and when it ends.
    pub(crate) fn handle_worker(&self, worker: usize, shards: Vec<ShardId>) {
        let mut all = self.lock();
        if shards.is_empty() {
            if all.remove(&worker).is_some() && all.is_empty() {
                tracing::info!("the memory for idempotency keys is sufficient again");
            }
            return;
        }
        let is_new = all.is_empty();
        all.insert(worker, shards);
        if is_new && let Some(warning) = warning_of(&all) {
            tracing::warn!("{warning}");
        }
    }

    /// One warning for all shards of the node.
    pub(crate) fn warning(&self) -> Option<String> {
        warning_of(&self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, Vec<ShardId>>> {
        // Changed by single calls: valid even after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn warning_of(all: &BTreeMap<usize, Vec<ShardId>>) -> Option<String> {
    let first = all.values().flatten().min()?;
    let shards = match all.values().map(Vec::len).sum::<usize>() {
        1 => format!("shard {first}"),
        count => format!("{count} shards, such as shard {first}"),
    };
    Some(format!(
        "the memory for idempotency keys is nearly or completely full in {shards}, so writes of busy keys may get 429; use sessions \
         instead of idempotency keys for frequent writes, or raise limits.idempotency_bytes"
    ))
}
