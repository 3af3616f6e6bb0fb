//! Checks that chosen Redis keys fit into a database that is in use, before the first of them is written.
//!
//! The keys are written one after another, so a key that shrinks does not count as making space for a key that grows. The check reserves
//! nothing: clients can still fill the database during the restore.

use ringfort_request::Description;
use ringfort_request::quota::{self, Quotas};
use ringfort_request::redis::keys;

use super::{quotas, survey};
use crate::Error;

/// A chosen key, as the backup has it.
#[derive(Clone, Copy)]
pub struct Chosen<'a> {
    /// The name by which Redis clients know the key.
    pub name: &'a [u8],
    /// The size of the value with its pages.
    pub(super) bytes: u64,
    pub(super) is_collection: bool,
}

/// What a restore adds to one Redis database.
pub struct Growth {
    database: u32,
    cluster: Description,
    quotas: Quotas,
    /// The growth of each quota. `None`: the quota gets no key.
    of_quotas: Vec<Option<u64>>,
    /// The growth in each node that holds the database.
    of_node: Option<u64>,
    /// A collection is built under a temporary name while the key that it replaces still exists. This much then exists twice.
    overlap_bytes: u64,
}

impl Growth {
    pub(super) fn new(database: u32, cluster: Description) -> Self {
        let list = Vec::from_iter(cluster.quotas.iter().map(|it| it.quota.clone()));
        let (of_quotas, quotas) = (vec![None; list.len()], Quotas { list, ..Quotas::default() });
        Self { database, cluster, quotas, of_quotas, of_node: None, overlap_bytes: 0 }
    }

    /// Counts a key that will be written. `replaced_bytes` is the size of the value that the database has now, with its pages.
    pub fn add(&mut self, chosen: Chosen<'_>, replaced_bytes: Option<u64>) {
        let key = keys::key(self.database, chosen.name);
        let growth = |overhead_bytes: u64| match replaced_bytes {
            Some(old) => chosen.bytes.saturating_sub(old),
            None => chosen.bytes + overhead_bytes,
        };
        if let Some(position) = self.quotas.position_of(&key) {
            *self.of_quotas[position].get_or_insert(0) += growth(quota::plain_usage(key.len(), 0));
        }
        *self.of_node.get_or_insert(0) +=
            growth(chosen.name.len() as u64 + survey::overhead_bytes(chosen.bytes));
        if let Some(old) = replaced_bytes.filter(|_| chosen.is_collection) {
            self.overlap_bytes = self.overlap_bytes.max(old.min(chosen.bytes));
        }
    }

    /// Returns a warning for each cache that gets keys.
    ///
    /// # Errors
    /// The keys exceed a quota, or the free space of a node that holds the database.
    pub fn check(&self) -> Result<Vec<String>, Error> {
        let (names, mut warnings) = (keys::key(self.database, b""), Vec::new());
        for (present, growth) in self.cluster.quotas.iter().zip(&self.of_quotas) {
            let Some(growth) = growth else { continue };
            let has_temporary_names = names.starts_with(&present.quota.prefix);
            let growth = growth + if has_temporary_names { self.overlap_bytes } else { 0 };
            let total = present.used_bytes.saturating_add(growth);
            warnings.extend(quotas::judge(&present.quota, total, growth > 0)?);
        }
        if let Some(growth) = self.of_node {
            // A full node also refuses values that are no larger than those that they replace.
            survey::check_nodes(&self.cluster, &names, (growth + self.overlap_bytes).max(1), 0)?;
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use ringfort_request::quota::Quota;
    use ringfort_request::{NodeCapacity, QuotaUsage};

    use super::*;

    const SHARDS: u32 = 8;

    /// Each key is a name, its size in the backup, and its size in the cluster. A name that ends with `s` is that of a collection.
    fn check(cluster: Description, chosen: &[(&str, u64, Option<u64>)]) -> Option<usize> {
        let mut growth = Growth::new(3, Description { shards: SHARDS, ..cluster });
        for &(name, bytes, old) in chosen {
            let is_collection = name.ends_with('s');
            growth.add(Chosen { name: name.as_bytes(), bytes, is_collection }, old);
        }
        growth.check().ok().map(|warnings| warnings.len())
    }

    fn with_quota(prefix: &'static str, used_bytes: u64, is_cache: bool) -> Description {
        let limit_bytes = Some(10_000);
        let quota = Quota { prefix: prefix.into(), limit_bytes, is_cache, ..Quota::default() };
        let quotas = vec![QuotaUsage { quota, used_bytes, is_estimate: false }];
        Description { quotas, ..Description::default() }
    }

    #[test]
    fn a_quota_needs_space_for_the_growth_of_each_of_its_keys() {
        let orders = |used_bytes| with_quota("{redis3}/o:", used_bytes, false);
        let chosen = [("o:1", 860, None), ("o:2", 3000, Some(2000)), ("o:3", 1, Some(5000))];
        assert_eq!([8000, 8001].map(|used| check(orders(used), &chosen)), [Some(0), None]);
        assert_eq!(check(orders(20_000), &[("p", 9, None), ("o:s", 9, Some(9))]), Some(0));
        assert_eq!(check(with_quota("{redis3}", 10_000, true), &chosen), Some(1));
    }

    #[test]
    fn a_replaced_collection_exists_twice_for_a_moment() {
        let chosen = [("as", 3000, Some(4000)), ("bs", 2000, Some(2000)), ("c", 5000, Some(5000))];
        let fits = |used_bytes| check(with_quota("{redis3}/", used_bytes, false), &chosen);
        assert_eq!([fits(7000), fits(7001)], [Some(0), None]);
    }

    #[test]
    fn only_the_nodes_of_the_database_need_space_and_they_need_all_of_it() {
        let own = keys::shard_of(3, SHARDS).0;
        let fits = |shard, room_bytes, is_full| {
            let (replicas, shards) = (1, vec![shard]);
            let node = NodeCapacity { id: "a".into(), replicas, shards, room_bytes, is_full };
            let cluster = Description { nodes: vec![node], ..Description::default() };
            check(cluster, &[("a", 8000, None)]).is_some()
        };
        assert!(fits(own, 9000, false) && fits((own + 1) % SHARDS, 0, true));
        assert!(!fits(own, 8000, false) && !fits(own, 9000, true));
    }
}
