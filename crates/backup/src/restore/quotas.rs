//! Checks that a restore fits into the quotas of the cluster. Shards do not check its writes, so that it never stops halfway.
//!
//! Each quota has its own sample of the records, so a small quota stays exact beside a large one. The standard error is about 0.3% with
//! one quota, and at most 5% with 256 quotas.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::quota::{self, Quota, Quotas, RECORD_BYTES};
use ringfort_request::{ChangeKind, Description, Intent, QuotaUsage};

use super::age::Expiry;
use super::mapping::Mapping;
use super::range::{self, Present};
use super::sample::{RECORDS_MAX, Sample};
use crate::Error;
use crate::calls::Calls;
use crate::format::{Entry, Manifest};

const ASK_EVERY: Duration = Duration::from_millis(200);

/// Describes the cluster once the usage of each quota that could refuse the restore is exact.
pub(super) async fn await_counts(calls: &Calls<'_>, intent: Intent) -> Result<Description, Error> {
    let began = calls.host.now();
    loop {
        let cluster: Description = calls.call(0, intent.clone()).await?;
        let estimated = cluster.quotas.iter().filter(|it| it.is_estimate).map(|it| &it.quota);
        let mut refusing = estimated.filter(|it| it.enforced_limit().is_some() && !it.evicts());
        let Some(quota) = refusing.next().map(ToString::to_string) else { return Ok(cluster) };
        if calls.host.now().since(began) >= calls.retry_timeout {
            return Err(Error::Cluster(format!(
                "the restore may not fit into the {quota}, whose usage is not known yet. Nothing was changed. Repeat the restore when `ringfort quota list` shows an exact usage"
            )));
        }
        calls.host.sleep(ASK_EVERY).await;
    }
}

/// What a restore writes below the prefixes of quotas.
#[derive(Default)]
pub(super) struct QuotaNeeds {
    quotas: Quotas,
    /// The restored range in the cluster.
    range: Bytes,
    /// One sample for each quota.
    samples: Vec<Sample>,
    /// What the restore deletes of each quota that keeps some keys although it is within the range, by the quota's prefix.
    partly_replaced: BTreeMap<Bytes, Present>,
}

impl QuotaNeeds {
    pub(super) fn new(present: &[QuotaUsage], range: Bytes) -> Self {
        let limited = present.iter().map(|it| &it.quota).filter(|it| it.enforced_limit().is_some());
        let quotas = Quotas { list: limited.cloned().collect(), ..Quotas::default() };
        let samples = quotas.list.iter().map(|_| Sample::default()).collect();
        Self { quotas, range, samples, partly_replaced: BTreeMap::new() }
    }

    /// Notes an entry of the backup, in which the restored range has the given prefix.
    pub(super) fn note(&mut self, entry: &Entry, prefix: &[u8]) {
        let change = &entry.change;
        let rest = change.key.strip_prefix(prefix).filter(|_| !self.quotas.list.is_empty());
        let Some(name) = rest.map(|rest| [&self.range, rest].concat()) else { return };
        let Some(quota) = self.quotas.position_of(&name) else { return };
        let size = |value_len: usize| match change.kind() {
            ChangeKind::Put => quota::usage_of(&name, &change.value),
            _ => quota::plain_usage(name.len(), value_len),
        };
        self.samples[quota].note(entry, size, RECORDS_MAX / self.quotas.list.len());
    }

    /// Counts what the restore deletes of each quota that gets records, and of which the backup lacks a part.
    pub(super) async fn count_replaced(
        &mut self,
        calls: &Calls<'_>,
        shards: u32,
        mapping: &Mapping,
    ) -> Result<(), Error> {
        for (quota, sample) in self.quotas.list.iter().zip(&self.samples) {
            let prefix = &quota.prefix;
            let overlaps = |it: &Bytes| it.starts_with(prefix) || prefix.starts_with(it);
            let keeps_keys = mapping.excluded.iter().chain(&mapping.left_out).any(overlaps);
            if keeps_keys && prefix.starts_with(&self.range) && !sample.records.is_empty() {
                let part = Mapping { range: prefix.clone(), ..mapping.clone() };
                let replaced = range::count(calls, shards, &part, true).await?;
                self.partly_replaced.insert(prefix.clone(), replaced);
            }
        }
        Ok(())
    }

    /// Refuses a restore that would grow a quota beyond its limit. Returns a warning for each cache that gets keys.
    ///
    /// `replaced` is what the restore deletes first.
    pub(super) fn check(
        &self,
        manifest: &Manifest,
        expiry: Expiry,
        present: &[QuotaUsage],
        replaced: Present,
    ) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        for QuotaUsage { quota, used_bytes, .. } in present {
            let position = self.quotas.position_of_prefix(&quota.prefix);
            let written = position.map_or(0, |at| self.samples[at].bytes(manifest, expiry));
            if written == 0 {
                continue;
            }
            let rest = |it: Present| used_bytes.saturating_sub(it.bytes + it.items * RECORD_BYTES);
            let kept = match self.partly_replaced.get(&quota.prefix) {
                Some(part) => rest(*part),
                None if quota.prefix.starts_with(&self.range) => 0,
                None => rest(replaced),
            };
            let total = kept.saturating_add(written);
            warnings.extend(judge(quota, total, total > *used_bytes || replaced.items == 0)?);
        }
        Ok(warnings)
    }
}

/// Judges a restore that writes into a quota, which then uses `total` bytes. Returns a warning if the quota is a cache.
pub(super) fn judge(quota: &Quota, total: u64, grows: bool) -> Result<Option<String>, Error> {
    let Some(limit) = quota.enforced_limit() else { return Ok(None) };
    let usage = format!("would use about {total} bytes, and its limit is {limit} bytes");
    if total > limit && grows && !quota.evicts() {
        return Err(Error::Cluster(format!(
            "the restore does not fit: the {quota} {usage}. Raise the limit with `ringfort quota set`, or restore under another prefix with --into"
        )));
    }
    Ok(quota.evicts().then(|| {
        format!(
            "the restore writes into the {quota}, which may evict the restored keys. The cache {usage}"
        )
    }))
}

#[cfg(test)]
mod tests {
    use ringfort_request::{Change, ShardCut};

    use super::*;

    fn shop(used_bytes: u64, is_cache: bool) -> [QuotaUsage; 1] {
        let quota =
            Quota { prefix: "shop/".into(), limit_bytes: Some(1000), is_cache, ..Quota::default() };
        [QuotaUsage { quota, used_bytes, is_estimate: false }]
    }

    /// Restores `old/` into `shop/new/`. Each change is a kind, a number that names the key, the bytes that it counts, and a deadline.
    fn survey(
        changes: impl IntoIterator<Item = (ChangeKind, u32, usize, Option<u64>)>,
    ) -> (QuotaNeeds, Manifest) {
        let mut needs = QuotaNeeds::new(&shop(0, false), "shop/new/".into());
        for (kind, number, bytes, due_ms) in changes {
            let (key, value) = (format!("old/{number:013}").into(), vec![0; bytes - 150].into());
            let change = Change { kind: kind.into(), key, value, due_ms, ..Change::default() };
            needs.note(&Entry { change, ..Entry::default() }, b"old/");
        }
        let mut manifest = Manifest::default();
        manifest.cut.shards.push(ShardCut { time_ms: 10, ..ShardCut::default() });
        (needs, manifest)
    }

    #[test]
    fn only_the_records_at_the_restore_point_count() {
        let (needs, manifest) = survey([
            (ChangeKind::Put, 1, 9000, None),
            (ChangeKind::Put, 1, 200, Some(11)),
            (ChangeKind::Appended, 1, 400, None),
            (ChangeKind::Put, 2, 9000, Some(10)),
            (ChangeKind::Put, 3, 9000, None),
            (ChangeKind::Delete, 3, 150, None),
        ]);
        let warnings = |used, is_cache, items| {
            let replaced = Present { items, bytes: 22 * items };
            needs
                .check(&manifest, Expiry::AtPoint, &shop(used, is_cache), replaced)
                .ok()
                .map(|all| all.len())
        };
        assert_eq!([warnings(400, false, 0), warnings(401, false, 0)], [Some(0), None]);
        assert_eq!([warnings(5000, false, 4), warnings(5000, false, 3)], [Some(0), None]);
        assert_eq!(warnings(1000, true, 0), Some(1));
    }

    #[test]
    fn the_keys_that_stay_in_a_restored_quota_count() {
        let (mut needs, manifest) = survey([(ChangeKind::Put, 1, 600, None)]);
        let replaced = Present { items: 1, bytes: 22 };
        needs.range = Bytes::new();
        assert!(needs.check(&manifest, Expiry::AtPoint, &shop(551, false), replaced).is_ok());
        needs.partly_replaced.insert("shop/".into(), replaced);
        let fits =
            |used| needs.check(&manifest, Expiry::AtPoint, &shop(used, false), replaced).is_ok();
        assert_eq!([fits(550), fits(551)], [true, false]);
    }

    #[test]
    fn a_sample_estimates_many_small_records_and_keeps_a_large_one() {
        let sizes = std::iter::once(4_000_000).chain(std::iter::repeat_n(200, 30_000));
        let (needs, manifest) =
            survey((0..).zip(sizes).map(|(n, bytes)| (ChangeKind::Put, n, bytes, None)));
        assert!(needs.samples[0].records.len() <= RECORDS_MAX);
        assert!(needs.samples[0].bytes(&manifest, Expiry::AtPoint).abs_diff(10_000_000) < 400_000);
    }
}
