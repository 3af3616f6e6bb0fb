//! Holds back the answer to a write of the key API or of a restore until this node has sent the write's invalidations.
//!
//! The worker takes the request with its keys, so only the databases are noted. In a database with a feed, such a write therefore waits
//! even if no connection tracks its keys.

use futures_util::future::join_all;
use ringfort_listener::clock;
use ringfort_node::KeyRequest;
use ringfort_redis::tracking::{TURNS_TIME_MAX, read_after_locks};
use ringfort_request::redis::keys;
use ringfort_request::{Context, DeleteRange, Operation, ShardStep};
use ringfort_types::{Monotonic, NamespaceId, ShardId};
use tokio::time::timeout;

use crate::services::handles::{HasRedis, Shards};
use crate::services::redis::leader::{context, own_principal};

type Databases = [u64; keys::DATABASES as usize / 64];
const ALL: Databases = [u64::MAX; _];

/// The Redis databases whose keys a request may change.
#[derive(Clone, Copy, Default)]
pub(crate) struct KeyWrites {
    /// One bit for each database.
    databases: Databases,
    /// If present, only the databases of this shard count.
    shard: Option<ShardId>,
    is_transaction: bool,
}

impl KeyWrites {
    /// `None`: the answer to the request waits for nothing.
    #[inline]
    pub(crate) fn of(request: &KeyRequest) -> Option<Self> {
        let mut writes = Self::default();
        match request {
            KeyRequest::Write(write) => writes.add_operation(&write.operation),
            KeyRequest::Batch(batch) | KeyRequest::Txn(batch) => {
                batch.operations.iter().for_each(|operation| writes.add_operation(operation));
                writes.is_transaction = matches!(request, KeyRequest::Txn(_));
            }
            KeyRequest::DeleteRange(range) => writes.add_range(range),
            // No connection has keys of a mirror, because a mirror refuses Redis reads.
            KeyRequest::ShardWrite(write) if matches!(write.step, ShardStep::Mirror(_)) => {}
            KeyRequest::ShardWrite(write) => {
                (writes.databases, writes.shard) = (ALL, Some(write.shard));
            }
            // The sender of Redis commands waits by itself, because it knows the keys, and the options of its connection.
            KeyRequest::Redis(..)
            | KeyRequest::Get(_)
            | KeyRequest::List(_)
            | KeyRequest::Follow(_)
            | KeyRequest::Cut
            | KeyRequest::PartialCut => {}
        }
        (writes.databases != Databases::default()).then_some(writes)
    }

    /// Waits until the invalidations have left, after the request has succeeded.
    pub(crate) async fn await_invalidations(
        self,
        shell: &(impl HasRedis + Shards),
        request: &Context,
    ) {
        let fed = shell.redis().tracking.with(|tracker| Vec::from_iter(tracker.fed_databases()));
        let written = fed.into_iter().filter(|database| self.has(*database, shell.info().shards));
        join_all(written.map(|database| self.await_in(shell, database, request.deadline))).await;
    }

    /// If the feed has not reached the write at the deadline, everything in the database is invalidated instead.
    async fn await_in(self, shell: &(impl HasRedis + Shards), database: u32, deadline: Monotonic) {
        let (tracking, time) = (&shell.redis().tracking, deadline.since(clock::now()));
        let pass = || tracking.pass(tracking.with(|tracker| tracker.barrier_in(database)));
        let follow = async {
            if self.is_transaction {
                let read = read_after_locks(database, shell.info().shards);
                shell.send(&context(own_principal(), time), read.into()).await.0.ok()?;
            }
            pass().await;
            Some(())
        };
        if timeout(time, follow).await.ok().flatten().is_none() {
            tracking.with(|tracker| tracker.handle_gap(clock::now(), database));
            // A barrier misses its own time limit if the worker of the feeds hangs.
            timeout(TURNS_TIME_MAX, pass()).await.unwrap_or(());
        }
    }

    #[inline]
    fn add_operation(&mut self, operation: &Operation) {
        if let Some((database, [keys::NAMES, ..])) = keys::split(operation.key().as_bytes())
            && operation.is_write()
            && operation.namespace() == NamespaceId::default()
        {
            self.add(database);
        }
    }

    /// A range whose prefix names no database counts for all databases, unless it lies outside their keys.
    fn add_range(&mut self, DeleteRange { prefix, start, end, .. }: &DeleteRange) {
        if let Some((database, _)) = keys::split(prefix) {
            self.add(database);
        } else if (prefix.starts_with(keys::PREFIX) || keys::PREFIX.starts_with(prefix))
            && (start.starts_with(keys::PREFIX) || start[..] < *keys::PREFIX)
            && end.as_ref().is_none_or(|end| end[..] > *keys::PREFIX)
        {
            self.databases = ALL;
        }
    }

    fn add(&mut self, database: u32) {
        self.databases[database as usize / 64] |= 1 << (database % 64);
    }

    fn has(&self, database: u32, shards: u32) -> bool {
        self.databases
            .get(database as usize / 64)
            .is_some_and(|it| (it >> (database % 64)) & 1 == 1)
            && self.shard.is_none_or(|shard| shard == keys::shard_of(database, shards))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use ringfort_request::{Batch, Condition, Identity, ShardWrite};
    use ringfort_types::Key;

    use super::*;

    fn databases(request: &KeyRequest) -> Vec<u32> {
        let writes = KeyWrites::of(request).unwrap_or_default();
        (0..keys::DATABASES).filter(|database| writes.has(*database, 4)).collect()
    }

    #[test]
    fn only_operations_that_change_a_redis_key_count() {
        let key = |key: &'static str| Key::new(Bytes::from(key)).unwrap();
        let delete = |name| Operation::Delete { key: key(name), condition: Condition::Always };
        let operations = vec![
            delete("plain"),
            delete("{redis1}other"),
            delete("{redis2}/a"),
            delete("{redis255}/a"),
            Operation::Get { key: key("{redis3}/a") },
            Operation::Publish { key: key("{redis4}/a"), value: Bytes::new() },
        ];
        let batch = Batch { operations, atomic: false, identity: Identity::None };
        assert_eq!(databases(&KeyRequest::Batch(batch)), [2, 255]);
    }

    #[test]
    fn a_range_counts_for_the_databases_that_it_may_cover() {
        for (prefix, start, end, count) in [
            ("{redis7}/a", "", None, 1),
            ("{redis1", "", None, 256),
            ("", "", None, 256),
            ("", "{redis3}", Some("{redis4}"), 256),
            ("users/", "", None, 0),
            ("", "a", Some("b"), 0),
            ("", "~", None, 0),
        ] {
            let range = DeleteRange {
                prefix: prefix.into(),
                start: start.into(),
                end: end.map(Bytes::from),
                keys_max: 1,
                dry_run: false,
                identity: Identity::None,
            };
            assert_eq!(databases(&KeyRequest::DeleteRange(range)).len(), count, "{prefix} {start}");
        }
    }

    #[test]
    fn a_restore_counts_for_the_databases_of_its_shard() {
        let shard = keys::shard_of(9, 4);
        let of = |step| databases(&ShardWrite { shard, step, identity: Identity::None }.into());
        let restored = of(ShardStep::Restore(Arc::default()));
        assert!(restored.contains(&9) && restored.iter().all(|it| keys::shard_of(*it, 4) == shard));
        assert!(of(ShardStep::Mirror(Arc::default())).is_empty());
    }
}
