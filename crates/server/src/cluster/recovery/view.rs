//! The recoveries of the cluster, for `GET /v1/cluster`.

use ringfort_api::RecoveryView;
use ringfort_cluster::control::{CatalogCopy, RecoveryRecord};
use ringfort_node::Member;

use super::summary::ids;
use crate::worker::host::Host;

/// Runs on the first worker's thread.
pub(crate) fn recoveries(host: &Host) -> Vec<RecoveryView> {
    host.with_driver(|driver| {
        let Some(catalog) = driver.member().map(Member::catalog) else {
            return Vec::new();
        };
        catalog.recoveries().map(|record| view(catalog, record)).collect()
    })
}

fn view(catalog: &CatalogCopy, record: &RecoveryRecord) -> RecoveryView {
    let names = |nodes| ids(catalog, nodes).iter().map(ToString::to_string).collect();
    RecoveryView {
        number: record.id.number,
        unix_seconds: record.unix_seconds,
        survivors: names(&record.survivors),
        lost_nodes: names(&record.lost),
        rebuilt_shards: record.rebuilt.iter().map(|shard| shard.0).collect(),
        emptied_shards: record.emptied.iter().map(|shard| shard.0).collect(),
    }
}
