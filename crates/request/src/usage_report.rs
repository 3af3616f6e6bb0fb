//! The message in which a worker tells all other workers of the cluster how much its shards have below each quota.

use crate::quota::QuotasVersion;

/// Figures of shards that the sender leads. A report may be lost, because leaders repeat their figures.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UsageReport {
    #[prost(message, repeated, tag = 1)]
    pub usages: Vec<ShardUsage>,
    /// The version of the definitions that each shard has applied.
    #[prost(btree_map = "uint32, message", tag = 2)]
    pub applied: std::collections::BTreeMap<u32, QuotasVersion>,
}

/// The usage of one quota in one shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ShardUsage {
    /// The XXH3 hash of the quota's prefix.
    #[prost(fixed64, tag = 1)]
    pub quota: u64,
    #[prost(uint32, tag = 2)]
    pub shard: u32,
    #[prost(message, required, tag = 3)]
    pub figures: UsageFigures,
    /// The bytes that the shard could evict next, and the microseconds for which none of those keys has been used.
    #[prost(uint64, tag = 4)]
    pub offered_bytes: u64,
    #[prost(uint64, tag = 5)]
    pub offered_age_us: u64,
    /// Whether the sender has evicted keys of the cache within the last minute. Version 0.4.0 neither sends nor reads this field.
    #[prost(bool, tag = 6)]
    pub is_evicting: bool,
}

/// The counter of a quota at one position of a shard's log.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UsageFigures {
    /// The index of the last applied entry. Figures never replace those of a higher index.
    #[prost(uint64, tag = 1)]
    pub index: u64,
    /// The bytes of keys and streams, with the growth that prepared transactions have been promised.
    #[prost(uint64, tag = 2)]
    pub bytes: u64,
    #[prost(uint64, tag = 3)]
    pub keys: u64,
    /// Whether the shard has counted all data that existed before the quota.
    #[prost(bool, tag = 4)]
    pub is_counted: bool,
    /// The part of the bytes that is in streams. Version 0.4.0 neither sends nor reads this field.
    #[prost(uint64, tag = 5)]
    pub stream_bytes: u64,
}
