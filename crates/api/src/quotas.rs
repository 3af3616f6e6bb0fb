//! What an operator should know about quotas. The warnings name no prefix, because support bundles contain them.

use ringfort_auth::{Accounts, Grant, ROOT, Verb};
use ringfort_request::quota::{QuotaStatus, Unevictable};
use ringfort_status::text::human_size;
use ringfort_status::{ClusterReport, QuotaWarning};
use ringfort_types::{ShardId, join_names};

/// A quota that refuses writes is nearly full from this share of its limit.
const NEARLY_FULL_PERCENT: u64 = 90;

/// The quotas as one node knows them.
#[derive(Clone, Debug, Default)]
pub struct QuotasReport {
    pub quotas: Vec<QuotaStatus>,
    pub warnings: Vec<QuotaWarning>,
}

/// The number of bytes by which the data of a node can grow.
#[derive(Clone, Debug)]
pub struct NodeSpace {
    pub node: String,
    /// The smaller of the figures for memory and disk.
    pub free_bytes: u64,
    pub free_disk_bytes: u64,
}

/// All warnings about the quotas of a cluster.
#[must_use]
pub fn quota_warnings(
    quotas: &[QuotaStatus],
    cluster: &ClusterReport,
    spaces: &[NodeSpace],
    accounts: &Accounts,
) -> Vec<QuotaWarning> {
    let mut all = Vec::from_iter(quotas.iter().filter_map(of_one));
    if quotas.iter().any(|it| it.quota.enforced_limit().is_some()) {
        all.extend(capacity(quotas, cluster, spaces));
        all.extend(node_eviction(cluster));
        all.extend(coverage(quotas, accounts));
    }
    all
}

fn of_one(QuotaStatus { quota, used_bytes, blocked_by, .. }: &QuotaStatus) -> Option<QuotaWarning> {
    let (name, limit) = (&quota.name, quota.enforced_limit()?);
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
            format!(
                "the cache \"{name}\" is full of {why}, or raise the limit with `ringfort quota set {name} --limit SIZE`"
            ),
        )
    } else if !quota.is_cache
        && used_bytes.saturating_mul(100) >= limit.saturating_mul(NEARLY_FULL_PERCENT)
    {
        let (used, limit) = (human_size(*used_bytes), human_size(limit));
        QuotaWarning::new(
            "quota_full",
            format!(
                "the quota \"{name}\" uses {used} of {limit}, and refuses writes that would exceed its limit: delete keys, or raise the limit with `ringfort quota set`"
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

/// Names the roles that no limit binds. A cluster with nothing but caches does not try to limit its users.
fn coverage(quotas: &[QuotaStatus], accounts: &Accounts) -> Option<QuotaWarning> {
    let limited = || quotas.iter().map(|it| &it.quota).filter(|it| it.enforced_limit().is_some());
    if !accounts.is_enabled || limited().all(|quota| quota.is_cache) {
        return None;
    }
    let is_unlimited = |grant: &Grant| {
        let prefix = grant.prefix.as_deref().unwrap_or_default();
        grant.verbs().any(|verb| verb == Verb::Write)
            && !limited().any(|quota| prefix.starts_with(&quota.prefix))
    };
    let roles = accounts
        .roles
        .iter()
        .filter(|(name, role)| *name != ROOT && role.grants.iter().any(is_unlimited));
    let roles = Vec::from_iter(roles.map(|(name, _)| name.as_str()).take(20));
    (!roles.is_empty()).then(|| QuotaWarning::new(QuotaWarning::COVERAGE, format!(
        "users with the role {} may write keys that no quota limits, and so can fill the nodes: set quotas for their prefixes, or narrow their grants",
        join_names(&roles, "or")
    )))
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
    fn evicting_nodes_and_unlimited_writers_matter_only_beside_a_limit() {
        let (mut cluster, mut accounts) = (cluster(), Accounts::default());
        (cluster.nodes[0].evicts, accounts.is_enabled) = (Some(true), true);
        for (role, prefix, verb) in [
            ("inside", "a/b", Verb::Write),
            ("reader", "", Verb::Read),
            ("wider", "a", Verb::Write),
        ] {
            accounts.roles.entry(role.into()).or_default().grants =
                vec![Grant::new(Some(prefix.into()), [verb])];
        }
        assert!(quota_warnings(&[], &cluster, &[], &accounts).is_empty());
        let all = quota_warnings(&[status("a/", 0)], &cluster, &[], &accounts);
        assert_eq!(all[0].check, "quota_eviction");
        assert!(all[1].detail.starts_with("users with the role wider may"), "{all:?}");
    }
}
