//! Gathers the usage of the quotas, and the warnings about them.

use ringfort_request::Refusal;
use ringfort_request::quota::{QuotaStatus, QuotasStatus};
use ringfort_status::quotas::NodeSpace;
use ringfort_status::{ClusterReport, QuotaWarning};

use crate::services::handles::{HasAccounts, Workers};

/// Asks the first worker, which learns of a new definition before the other workers do.
pub(crate) async fn status(shell: &impl Workers) -> Result<QuotasStatus, Refusal> {
    shell.on_worker(0, |worker| worker.quotas()).await
}

/// The quotas with the refusals and evictions of all workers. A server that is stopping answers with the workers that are left.
pub(crate) async fn with_node_counters(shell: &impl Workers) -> Vec<QuotaStatus> {
    let mut all = status(shell).await.unwrap_or_default().quotas;
    if all.is_empty() {
        return all;
    }
    for number in 1..shell.workers() {
        let of_worker = shell.on_worker(number, |worker| worker.quotas()).await.unwrap_or_default();
        for more in of_worker.quotas {
            if let Ok(at) = all.binary_search_by(|it| it.quota.prefix.cmp(&more.quota.prefix)) {
                all[at].refused += more.refused;
                all[at].evicted_keys += more.evicted_keys;
            }
        }
    }
    all
}

pub(crate) async fn warnings(
    shell: &(impl Workers + HasAccounts),
    cluster: &ClusterReport,
) -> Result<Vec<QuotaWarning>, Refusal> {
    let (status, rooms) = shell.on_worker(0, |worker| (worker.quotas(), worker.rooms())).await?;
    let (map, accounts) = (shell.map(), shell.accounts().authenticator.accounts());
    let spaces = Vec::from_iter(rooms.iter().filter_map(|(number, room)| {
        let node = map.member(*number)?.info.name.id.to_string();
        Some(NodeSpace { node, free_bytes: room.free(), free_disk_bytes: room.free_on_disk() })
    }));
    Ok(ringfort_api::quota_warnings(&status.quotas, cluster, &spaces, &accounts))
}
