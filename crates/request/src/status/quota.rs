//! A quota as `/v1/quotas` lists it.

use serde::{Deserialize, Serialize};

use crate::quota::{Quota, QuotaStatus, Unevictable};

/// A quota with its usage.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct QuotaView {
    /// The name under which the quota was set.
    pub name: String,
    /// The prefix of the keys and streams that count.
    pub prefix: String,
    /// A quota without a limit only counts.
    pub limit_bytes: Option<u64>,
    /// `refuse`, or `evict` for a cache.
    pub when_full: String,
    /// The names and values of one copy, and 128 bytes for each key, stream and message.
    pub used_bytes: u64,
    /// The number of keys below the prefix.
    pub keys: u64,
    /// Whether the usage and the keys are estimates, because a shard is still counting or has stopped reporting.
    #[serde(default)]
    pub estimated: bool,
    /// `counting`, `active`, `paused` or `removing`.
    pub state: String,
    /// `streams` or `held_keys`, if a cache refuses writes because it cannot evict what fills it.
    pub blocked_by: Option<String>,
    /// Whether the cache has evicted keys within about a minute.
    #[serde(default)]
    pub evicting: bool,
}

impl From<&QuotaStatus> for QuotaView {
    fn from(status: &QuotaStatus) -> Self {
        let quota = &status.quota;
        let state = match quota {
            Quota { is_removing: true, .. } => "removing",
            Quota { is_paused: true, .. } => "paused",
            _ if status.is_counted => "active",
            _ => "counting",
        };
        Self {
            name: quota.name.clone(),
            prefix: String::from_utf8_lossy(&quota.prefix).into_owned(),
            limit_bytes: quota.limit_bytes,
            when_full: if quota.is_cache { "evict" } else { "refuse" }.into(),
            used_bytes: status.used_bytes,
            keys: status.keys,
            estimated: !status.is_exact(),
            state: state.into(),
            blocked_by: status.blocked_by.map(|cause| match cause {
                Unevictable::Streams => "streams".into(),
                Unevictable::HeldKeys => "held_keys".into(),
            }),
            evicting: status.is_evicting && quota.evicts(),
        }
    }
}
