//! What a node keeps for its cluster's part in a mirror.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use ringfort_listener::clock;
use ringfort_mirror::Status;
use ringfort_types::{Key, Monotonic, ShardId};

use super::link::Link;
use crate::options::ServerOptions;

/// What the threads of a node share.
pub(crate) struct Mirror {
    pub(super) link: Link,
    /// The last status, and when it was asked for.
    observed: Mutex<Option<(Monotonic, Status)>>,
    /// For each shard, a key that stands for it.
    keys: OnceLock<Vec<OnceLock<Key>>>,
}

impl Mirror {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        let link = Link::new(options.mirror.clone(), options.auth.is_required);
        Self { link, observed: Mutex::default(), keys: OnceLock::new() }
    }

    /// A key that stands for a shard. The search for one takes as long as there are shards, and each cut needs all of them.
    pub(super) fn key_in(&self, shard: ShardId, shards: u32, search: impl FnOnce() -> Key) -> Key {
        let keys = self.keys.get_or_init(|| vec![OnceLock::new(); shards as usize]);
        keys[shard.0 as usize].get_or_init(search).clone()
    }

    /// The last status. Its lag grows while the first shard does not answer.
    pub(crate) fn status(&self) -> Option<Status> {
        let (asked, status) = self.observed().clone()?;
        let since = u64::try_from(clock::now().since(asked).as_millis()).unwrap_or(u64::MAX);
        Some(Status { lag_ms: status.lag_ms.map(|lag| lag.saturating_add(since)), ..status })
    }

    pub(super) fn observed(&self) -> MutexGuard<'_, Option<(Monotonic, Status)>> {
        // Changed by single assignments: valid even after a panic.
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
