//! What an operator should know about quotas. The warnings name no prefix, because support bundles contain them.

use ringfort_request::quota::{QuotaStatus, Unevictable};
use ringfort_types::ShardId;

use super::usage::{NEARLY_FULL_PERCENT, percent};
use crate::text::human_size;
use crate::{ClusterReport, QuotaWarning};

/// The number of bytes by which the data of a node can grow.
#[derive(Clone, Debug)]
pub struct NodeSpace {
    pub node: String,
    /// The smaller of the figures for memory and disk.
    pub free_bytes: u64,
    pub free_disk_bytes: u64,
}

/// The warnings about the quotas of a cluster.
#[must_use]
pub fn warnings(
    quotas: &[QuotaStatus],
    cluster: &ClusterReport,
    spaces: &[NodeSpace],
) -> Vec<QuotaWarning> {
    let mut all = Vec::from_iter(quotas.iter().filter_map(of_one));
    if quotas.iter().any(|it| it.quota.enforced_limit().is_some()) {
        all.extend(capacity(quotas, cluster, spaces));
        all.extend(node_eviction(cluster));
    }
    all
}

fn of_one(QuotaStatus { quota, used_bytes, blocked_by, .. }: &QuotaStatus) -> Option<QuotaWarning> {
    let (name, limit) = (&quota.name, quota.enforced_limit()?);
    let higher = (limit.max(*used_bytes).min(1 << 52) * 3 / 2).max(1024).next_power_of_two();
    let higher = human_size(higher).replace(".0 ", "");
    let raise = format!("raise the limit, as with `ringfort quota set {name} --limit {higher}`");
    let warning = if quota.is_paused {
        QuotaWarning::new(
            "cache_paused",
            format!(
                "the cache \"{name}\" is paused after a recovery, a promotion or a restore, so it refuses writes at its limit instead of evicting keys: run `ringfort quota set {name} --evict` if all its keys may still be evicted, or else delete the quota"
            ),
        )
    } else if let Some(cause) = blocked_by {
        let why = match cause {
            Unevictable::Streams => {
                "streams, which it cannot evict, so it refuses writes that do not fit: run `ringfort stream list` to find the streams below its prefix, and remove messages with `ringfort stream trim NAME --keep N`"
            }
            Unevictable::HeldKeys => {
                "keys that it cannot evict, because they are being restored, are locked, or are in shards without a leader, so it refuses writes: start the nodes that are down, end an interrupted restore by running it again or with `ringfort backup restore --abandon`"
            }
        };
        QuotaWarning::new(
            "cache_blocked",
            format!("the cache \"{name}\" is full of {why}, or {raise}"),
        )
    } else if !quota.is_cache && percent(*used_bytes, limit) >= NEARLY_FULL_PERCENT {
        let (used, limit) = (human_size(*used_bytes), human_size(limit));
        QuotaWarning::new(
            "quota_full",
            format!(
                "the quota \"{name}\" uses {used} of {limit}, and refuses writes that would exceed its limit: delete keys, or {raise}"
            ),
        )
    } else {
        return None;
    };
    Some(QuotaWarning { quota: Some(name.clone()), ..warning })
}

/// Names the node that lacks the most space if all quotas reach their limits. Keys without a hash tag are taken to spread evenly.
fn capacity(
    quotas: &[QuotaStatus],
    cluster: &ClusterReport,
    spaces: &[NodeSpace],
) -> Option<QuotaWarning> {
    let shards = u32::try_from(cluster.shards.len()).ok().filter(|shards| *shards > 0)?;
    let (mut spread, mut tagged) = (0, vec![0; cluster.shards.len()]);
    for QuotaStatus { quota, used_bytes, .. } in quotas {
        let unused = quota.enforced_limit().unwrap_or(0).saturating_sub(*used_bytes);
        match quota.home(shards) {
            Some(ShardId(home)) => tagged[home as usize] += unused,
            None => spread += unused / u64::from(shards),
        }
    }
    let lack = |space: &NodeSpace| {
        let (mut growth, mut largest, mut largest_later) = (0, 0, 0);
        for (shard, tagged) in cluster.shards.iter().zip(&tagged) {
            if shard.replicas.iter().any(|replica| replica.node == space.node) {
                let (size, more) = (shard.bytes.unwrap_or(0), spread + tagged);
                growth += more;
                largest = largest.max(size);
                largest_later = largest_later.max(size.saturating_add(more));
            }
        }
        // A node reserves disk space for a second copy of its largest shard, or with `lsm` for a small part of that shard.
        let is_lsm = cluster.engines.get(&space.node).is_some_and(|engine| engine == "lsm");
        let on_disk = growth + (largest_later - largest) / if is_lsm { 16 } else { 1 };
        growth.saturating_sub(space.free_bytes).max(on_disk.saturating_sub(space.free_disk_bytes))
    };
    let (lack, node) = spaces.iter().map(|space| (lack(space), &space.node)).max()?;
    (lack > 0).then(|| QuotaWarning::new("quota_capacity", format!(
        "the limits of the quotas exceed the capacity of node {node} by about {}, and a full node refuses the writes of all applications: lower the limits, or add memory or disk space",
        human_size(lack)
    )))
}

fn node_eviction(cluster: &ClusterReport) -> Option<QuotaWarning> {
    let node = &cluster.nodes.iter().find(|node| node.evicts == Some(true))?.id;
    Some(QuotaWarning::new(
        "quota_eviction",
        format!(
            "node {node} has storage.when_full = \"evict\", so it evicts any key with a time to live when it is full, also outside caches: remove that setting from all nodes, and use caches instead"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use ringfort_request::quota::Quota;
    use serde_json::json;

    use super::*;

    fn status(prefix: &'static str, used_bytes: u64) -> QuotaStatus {
        let quota = Quota {
            name: "q".into(),
            prefix: prefix.into(),
            limit_bytes: Some(1000),
            ..Quota::default()
        };
        QuotaStatus { quota, used_bytes, ..QuotaStatus::default() }
    }

    /// One node with four empty shards.
    fn cluster() -> ClusterReport {
        let shards = vec![json!({"replicas": [{"node": "a"}]}); 4];
        serde_json::from_value(json!({"nodes": [{"id": "a"}], "shards": shards})).unwrap()
    }

    #[test]
    fn a_nearly_full_quota_and_a_paused_cache_are_named_but_a_full_cache_is_not() {
        let check = |used, is_cache, is_paused| {
            let mut status = status("a/", used);
            (status.quota.is_cache, status.quota.is_paused) = (is_cache, is_paused);
            of_one(&status).unwrap_or_default().check
        };
        assert_eq!([check(899, false, false), check(900, false, false)], ["", "quota_full"]);
        assert_eq!([check(1000, true, false), check(0, true, true)], ["", "cache_paused"]);
    }

    #[test]
    fn the_unused_part_of_the_limits_has_to_fit_into_each_node() {
        for (prefix, engine, needed) in
            [("a/", "memory", 1000), ("{a}", "memory", 1600), ("{a}", "lsm", 850)]
        {
            let cluster =
                ClusterReport { engines: [("a".into(), engine.into())].into(), ..cluster() };
            let warns = |free_bytes, free_disk_bytes| {
                let space = NodeSpace { node: "a".into(), free_bytes, free_disk_bytes };
                capacity(&[status(prefix, 200)], &cluster, &[space]).is_some()
            };
            assert_eq!(
                [warns(800, needed), warns(799, needed), warns(800, needed - 1)],
                [false, true, true]
            );
        }
    }

    #[test]
    fn the_limit_that_a_remedy_names_ends_the_warning() {
        for (used, limit, bytes) in [(900, "2KiB", 2 << 10), (5100, "8KiB", 8 << 10)] {
            let mut status = status("a/", used);
            let command = format!("`ringfort quota set q --limit {limit}`");
            assert!(of_one(&status).unwrap().detail.ends_with(&command));
            status.quota.limit_bytes = Some(bytes);
            assert!(of_one(&status).is_none());
        }
    }
}
