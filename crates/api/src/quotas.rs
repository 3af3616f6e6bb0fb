//! Adds the warning about roles to the status core's warnings about quotas. The warnings name no prefix, because support bundles contain them.

use ringfort_auth::{Accounts, Grant, ROOT, Verb};
use ringfort_request::quota::QuotaStatus;
use ringfort_status::quotas::{self, NodeSpace, Outside};
use ringfort_status::{ClusterReport, QuotaWarning};
use ringfort_types::join_names;

/// The quotas as one node knows them.
#[derive(Clone, Debug, Default)]
pub struct QuotasReport {
    pub quotas: Vec<QuotaStatus>,
    pub warnings: Vec<QuotaWarning>,
    /// `None`: there is no quota.
    pub outside: Option<Outside>,
}

/// All warnings about the quotas of a cluster.
#[must_use]
pub fn quota_warnings(
    quotas: &[QuotaStatus],
    cluster: &ClusterReport,
    spaces: &[NodeSpace],
    accounts: &Accounts,
) -> Vec<QuotaWarning> {
    let mut all = quotas::warnings(quotas, cluster, spaces);
    all.extend(coverage(quotas, accounts));
    all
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
