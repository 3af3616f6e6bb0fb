//! Tenants that write more than their quotas allow. One quota refuses writes, and two are caches.
//!
//! Each tenant has one client, so that client knows which values each key can have.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use ringfort_check::Outcome;
use serde_json::Value;

use crate::Violation;
use crate::caller::Caller;
use crate::contents::listing;
use crate::operator::{eventually, insist};
use crate::redis_caller::RedisCaller;
use crate::site::{ENTRIES, NODES, Site};

/// The database of the Redis cache. No round uses it.
pub(crate) const DATABASE: u64 = 201;
const LIMIT_BYTES: u64 = 128 << 10;
/// The keys of a tenant would take twice its limit.
const KEYS: u64 = 500;
const VALUE_BYTES: usize = 400;
/// What a key counts besides its name and its value.
const OVERHEAD_BYTES: usize = 128;

pub(crate) const QUOTAS: [Quota; 3] = [
    Quota { name: "shop", prefix: "tenants/shop/", evicts: false },
    Quota { name: "pages", prefix: "tenants/pages/", evicts: true },
    Quota { name: "sessions", prefix: "{redis201}/", evicts: true },
];

#[derive(Clone, Copy)]
pub(crate) struct Quota {
    name: &'static str,
    prefix: &'static str,
    evicts: bool,
}

/// What the client of a quota was told.
pub(crate) struct Tenant {
    quota: Quota,
    keys: BTreeMap<u64, Writes>,
}

/// The writes of one key. `None` stands for a delete.
#[derive(Default)]
struct Writes {
    acknowledged: Option<String>,
    /// Each of these writes can take effect at any time.
    in_doubt: Vec<Option<String>>,
}

impl Quota {
    /// Creates the quota, or resumes a cache that a promotion has paused.
    pub(crate) fn set(self, site: &Site) -> Result<()> {
        let (Self { name, prefix, .. }, evict) = (self, if self.evicts { "--evict" } else { "" });
        insist(
            site,
            &format!("quota set {name} --prefix {prefix} --limit {LIMIT_BYTES} {evict} --yes"),
        )
    }

    /// The prefix as a part of a URL.
    fn encoded(self) -> String {
        self.prefix.replace('{', "%7B").replace('}', "%7D")
    }
}

/// The entry of a quota in the list of the primary.
pub(crate) fn usage(site: &Site, name: &str) -> Result<Value> {
    let list = site.document(NODES.start, "/v1/quotas")?;
    let found = list["quotas"].as_array().into_iter().flatten().find(|it| it["name"] == name);
    found.cloned().with_context(|| format!("no quota {name} in {list}"))
}

impl Tenant {
    pub(crate) fn new(quota: Quota) -> Self {
        Self { quota, keys: BTreeMap::new() }
    }

    /// Reads, writes or deletes one key. The puts into the Redis cache are Redis commands.
    pub(crate) fn step(&mut self, caller: &mut Caller, redis: &mut RedisCaller) -> Result<()> {
        let key = caller.random.below(KEYS);
        let target = format!("/v1/kv/{}{key}", self.quota.encoded());
        let value = format!("{:0VALUE_BYTES$}", caller.next_number());
        let (value, result) = match caller.random.below(10) {
            0..3 => {
                let Ok(answer) = caller.get(&target)? else { return Ok(()) };
                return self
                    .require_possible(key, (answer.status == 200).then(|| answer.text()).as_ref());
            }
            3 => (None, caller.delete(&target)?.map(drop)),
            _ if self.quota.prefix.starts_with("{redis") => {
                let result = redis.call(&format!("SET {key} {value}"))?;
                (Some(value), result.map(drop))
            }
            _ => {
                let result = caller.put(&target, &value)?;
                (Some(value), result.map(drop))
            }
        };
        let writes = self.keys.entry(key).or_default();
        match result {
            Ok(()) => writes.acknowledged = value,
            Err(Outcome::NotApplied) => {}
            Err(_) => writes.in_doubt.push(value),
        }
        Ok(())
    }

    /// Only a cache may lose a key. No key may have an earlier value, or one that was refused.
    fn require_possible(&self, key: u64, found: Option<&String>) -> Result<()> {
        let is_possible = match self.keys.get(&key) {
            _ if found.is_none() && self.quota.evicts => true,
            Some(writes) => [&writes.acknowledged]
                .into_iter()
                .chain(&writes.in_doubt)
                .any(|it| it.as_ref() == found),
            None => found.is_none(),
        };
        ensure!(is_possible, "{}{key} has the wrong value {found:?}", self.quota.prefix);
        Ok(())
    }

    /// Checks the keys, the usage and the limit after the faults, and deletes the keys.
    pub(crate) fn finish(&self, site: &mut Site) -> Result<()> {
        let Quota { name, prefix, evicts } = self.quota;
        let caller = &mut site.caller(ENTRIES);
        let bytes = eventually("the usage of a quota", || {
            let state = caller.list(&listing(&self.quota.encoded()))?;
            let found = |key| state.get(&format!("{prefix}{key}")).map(|(value, _)| value);
            (0..KEYS)
                .try_for_each(|key| self.require_possible(key, found(key)))
                .context(Violation)?;
            let sizes =
                state.iter().map(|(key, (value, _))| key.len() + value.len() + OVERHEAD_BYTES);
            let (bytes, usage) = (sizes.sum::<usize>() as u64, usage(site, name)?);
            let is_exact = usage["used_bytes"] == bytes && usage["keys"] == state.len();
            ensure!(is_exact, "{} keys have {bytes} bytes, but {usage}", state.len());
            ensure!(!evicts || bytes <= LIMIT_BYTES, "a cache exceeds its limit: {usage}");
            Ok(bytes)
        })
        .context(Violation)?;
        site.effects.count("a full quota", bytes > LIMIT_BYTES * 3 / 4, 75)?;
        insist(site, &format!("kv del --yes --prefix {prefix}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cache_may_lose_a_key_and_no_key_may_have_an_earlier_value() {
        for quota in QUOTAS {
            let [earlier, last, in_doubt] = ["1", "2", "3"].map(|value| Some(value.to_owned()));
            let writes = Writes { acknowledged: last.clone(), in_doubt: vec![in_doubt.clone()] };
            let tenant = Tenant { quota, keys: BTreeMap::from([(0, writes)]) };
            let passes = [last, in_doubt, earlier, None]
                .map(|it| tenant.require_possible(0, it.as_ref()).is_ok());
            assert_eq!(passes, [true, true, false, quota.evicts]);
        }
    }
}
