//! The locks of transactions, as operators see them.

use ringfort_api::diagnostics::{KeyName, LockView, LocksView};
use ringfort_listener::clock;

use crate::worker::host::Host;

/// The most locks of a worker that are described, and the most keys of each.
const LOCKS_MAX: usize = 100;
const KEYS_MAX: usize = 10;

/// The locks in the shards that this node leads. A server that is stopping answers with the workers that are left.
pub(super) async fn view(host: &Host) -> LocksView {
    let mut all = LocksView::default();
    for number in 0..host.shared.workers.len() {
        all.add(host.on_host(number, of_worker).await.unwrap_or_default());
    }
    all
}

fn of_worker(host: &Host) -> LocksView {
    let mut locks = host.with_worker(|worker| worker.locks(clock::now()));
    locks.sort_by_key(|(_, lock)| std::cmp::Reverse(lock.age));
    let oldest = locks.iter().take(LOCKS_MAX).map(|(shard, lock)| LockView {
        txn: lock.id.to_string(),
        shard: shard.0,
        home: lock.id.home.0,
        age_ms: lock.age.as_millis().try_into().unwrap_or(u64::MAX),
        key_count: lock.keys.len() as u64,
        keys: lock.keys.iter().take(KEYS_MAX).map(|key| KeyName::of(key)).collect(),
    });
    LocksView { count: locks.len() as u64, oldest: oldest.collect() }
}
