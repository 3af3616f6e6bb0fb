//! Quotas: limits on the bytes below a prefix. A *cache* is a quota that evicts keys instead of refusing writes.
//!
//! The catalog holds the definitions, and each shard logs a copy of them. See `docs/rfd/0049-quotas-and-caches.md`.

use bytes::Bytes;
use ringfort_types::{NamespaceId, Outcome, ShardId, shard_of_token, token_of_prefix};

use crate::redis::keys::{self, CollectionHead};
use crate::{Cause, Refusal};

/// The maximum number of quotas in a cluster.
pub const QUOTAS_MAX: usize = 256;
/// The maximum length of a quota's prefix. All definitions have to fit into one log entry.
pub const PREFIX_BYTES_MAX: usize = 512;
/// Each key, stream and message counts with this many bytes in addition to its name and its value.
pub const RECORD_BYTES: u64 = 128;
/// Eviction keeps the limit of a cache, divided by this number, free.
pub const FREE_SHARE: u64 = 16;

/// The definition of one quota.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Quota {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub prefix: Bytes,
    /// A quota without a limit only counts.
    #[prost(uint64, optional, tag = "3")]
    pub limit_bytes: Option<u64>,
    /// Whether the quota is a cache.
    #[prost(bool, tag = "4")]
    pub is_cache: bool,
    /// A paused cache refuses writes at its limit, and evicts nothing.
    #[prost(bool, tag = "5")]
    pub is_paused: bool,
    /// The quota has no effect any more. The catalog keeps it until every shard has applied that change.
    #[prost(bool, tag = "6")]
    pub is_removing: bool,
}

impl Quota {
    /// Whether keys below the prefix may be evicted.
    #[must_use]
    pub fn evicts(&self) -> bool {
        self.is_cache && !self.is_paused && !self.is_removing
    }

    /// The limit that writes have to respect.
    #[must_use]
    pub fn enforced_limit(&self) -> Option<u64> {
        self.limit_bytes.filter(|_| !self.is_removing)
    }

    /// The only shard with keys below the prefix. `None` means that the prefix has no complete hash tag, and spans all shards.
    #[must_use]
    pub fn home(&self, shards: u32) -> Option<ShardId> {
        token_of_prefix(NamespaceId::default(), &self.prefix).map(|it| shard_of_token(it, shards))
    }

    /// Refuses a write that does not fit. The explanation follows the name of the quota.
    #[must_use]
    pub fn refusal(&self, explanation: &str) -> Refusal {
        let cause = Cause::QuotaExceeded;
        Refusal::of(Cause::QuotaExceeded)
            .with_detail(format!("{cause}: \"{}\" {explanation}", self.name))
            .with_outcome(Outcome::NotApplied)
    }
}

/// Orders the states of the definitions. A shard never returns to a lower version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct QuotasVersion {
    /// The number of the cluster's latest recovery, because a recovery can take the catalog back to an earlier revision.
    #[prost(uint64, tag = "1")]
    pub recovery: u64,
    /// Rises with every change of the definitions.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
}

/// The definitions of all quotas. The default value stands for a cluster that has never had a quota.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Quotas {
    #[prost(message, required, tag = "1")]
    pub version: QuotasVersion,
    /// The quotas in the order of their prefixes. No prefix begins with another one.
    #[prost(message, repeated, tag = "2")]
    pub list: Vec<Quota>,
}

impl Quotas {
    /// The position of the quota to which a key or a stream belongs. The pages and scripts of Redis belong to no quota.
    #[inline]
    #[must_use]
    pub fn position_of(&self, key: &[u8]) -> Option<usize> {
        let position = self.list.partition_point(|it| it.prefix[..] <= *key).checked_sub(1)?;
        (key.starts_with(&self.list[position].prefix) && !is_exempt(key)).then_some(position)
    }

    /// The position of the quota with exactly this prefix.
    #[must_use]
    pub fn position_of_prefix(&self, prefix: &[u8]) -> Option<usize> {
        self.list.binary_search_by(|it| it.prefix[..].cmp(prefix)).ok()
    }
}

/// Whether a key belongs to no quota, whatever its prefix.
#[inline]
#[must_use]
pub fn is_exempt(key: &[u8]) -> bool {
    matches!(keys::split(key), Some((_, [keys::INTERNAL, ..])))
}

/// The bytes with which a key counts. A Redis collection also counts the pages that its value states.
#[inline]
#[must_use]
pub fn usage_of(key: &[u8], value: &[u8]) -> u64 {
    let head = keys::may_have_pages(key, value.len()).then(|| CollectionHead::decode(value));
    let pages = head.flatten().and_then(|(head, _)| head.pages);
    // Any client could store such a value before the quota existed. The bound keeps sums from overflowing.
    plain_usage(key.len(), value.len()) + pages.map_or(0, |pages| pages.bytes.min(1 << 40))
}

/// The bytes with which a record without pages counts.
#[inline]
#[must_use]
pub fn plain_usage(key_len: usize, value_len: usize) -> u64 {
    (key_len + value_len) as u64 + RECORD_BYTES
}

/// What a worker knows about the quotas of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotasStatus {
    /// The version of the definitions in the worker's map.
    pub version: QuotasVersion,
    /// Every shard is known to have applied this version of the definitions, or a later one.
    pub applied: QuotasVersion,
    /// The quotas in the order of their prefixes.
    pub quotas: Vec<QuotaStatus>,
}

/// The usage of one quota.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaStatus {
    pub quota: Quota,
    /// The sum of the latest figures of all shards, for one copy.
    pub used_bytes: u64,
    /// The part of those bytes that is in streams.
    pub stream_bytes: u64,
    /// The number of keys, without streams and messages.
    pub keys: u64,
    /// Whether every shard has reported a complete count. Until then, the figures are lower bounds.
    pub is_counted: bool,
    /// Whether the leader of some shard has stopped reporting, so that the figures may be too low or too high.
    pub is_stale: bool,
    /// Why a cache that is not paused refuses writes.
    pub blocked_by: Option<Unevictable>,
    /// Whether any shard has evicted keys of the cache within about a minute.
    pub is_evicting: bool,
    /// The writes that this worker has refused. A node's figure is the sum over its workers.
    pub refused: u64,
    /// The keys that were evicted from shards while this worker led them. A node's figure is the sum over its workers.
    pub evicted_keys: u64,
}

impl QuotaStatus {
    /// Whether the usage is complete and recent. Otherwise it must not be shown as a count.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.is_counted && !self.is_stale
    }
}

/// What fills a cache, and cannot be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unevictable {
    /// Streams take so much of the limit that a write of an allowed size may not fit.
    Streams,
    /// The cache is at its limit, and does not shrink. Its keys are being restored, are locked, or are in shards without a leader.
    HeldKeys,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_belongs_to_the_quota_of_its_prefix_unless_it_is_internal_to_redis() {
        let quota = |prefix: &'static str| Quota { prefix: prefix.into(), ..Quota::default() };
        let list = ["a/", "ab", "{redis3}"].map(quota).to_vec();
        let quotas = Quotas { list, ..Quotas::default() };
        let keys = ["a", "a/", "a/z", "a0", "abc", "b", "{redis3}/k", "{redis3}~p0"];
        let expected = [None, Some(0), Some(0), None, Some(1), None, Some(2), None];
        assert_eq!(keys.map(|key| quotas.position_of(key.as_bytes())), expected);
    }
}
