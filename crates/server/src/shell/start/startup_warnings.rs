//! What the operator should know about the configuration when the node starts.

use ringfort_cluster::control::{ClusterMap, Configured};
use ringfort_node::host::{Replica, Zone};
use ringfort_types::NodeNumber;

use crate::options::ServerOptions;
use crate::shell::cluster::recovery::rejoin;
use crate::shell::directory::disk_warnings::data_dir_warnings;
use crate::shell::settings::{Sizes, capacity, cluster_settings};
use crate::shell::start::start_error::StartError;
use crate::shell::storage::engines::engine_warnings;

/// The settings for which the catalog has values of its own. Logs those that differ.
pub(crate) fn configured(
    map: &ClusterMap,
    number: NodeNumber,
    options: &ServerOptions,
) -> Result<Configured, StartError> {
    let (zone, capacity) =
        (Zone(options.node.zone.as_str().into()), capacity(options.node.capacity)?);
    let configured = Configured::new(map, number, zone, capacity, cluster_settings(options)?);
    for warning in configured.warnings(map) {
        tracing::warn!("{warning}");
    }
    Ok(configured)
}

/// Logs and returns the warnings that last as long as the process: limits that are lowered, and risks of the disk.
pub(crate) fn warnings(map: &ClusterMap, options: &ServerOptions, sizes: &Sizes) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut lowered = |setting, configured: usize, now: usize| {
        if now < configured {
            warnings.push(format!("{setting} is lowered from {configured} to {now} bytes: larger ones do not fit into storage.segment_bytes. Raise that, or set {setting} to {now}, and restart the node"));
        }
    };
    lowered(
        "limits.max_request_bytes",
        options.limits.max_request_bytes,
        sizes.limits.request_bytes_max,
    );
    lowered("limits.max_value_bytes", options.limits.max_value_bytes, sizes.limits.value_bytes_max);
    warnings.extend(data_dir_warnings(&options.node.data_dir, options.storage.segment_bytes));
    warnings.extend(engine_warnings(&options.storage));
    warnings.extend(rejoin::warnings(&options.node.data_dir));
    for warning in &warnings {
        tracing::warn!("{warning}");
    }
    if let Some(copies) = fewer_copies(map) {
        tracing::info!("{copies}");
    }
    warnings
}

/// Says how many copies of the data there are if the cluster has fewer nodes than the replication factor. That is no fault,
/// and no warning.
fn fewer_copies(map: &ClusterMap) -> Option<String> {
    let (wanted, nodes) = (map.settings().replication_factor.get(), map.members().count());
    // The second node waits for a third.
    let is_kept = |voter: &&Replica| !voter.quarantined && map.member(voter.id.node()).is_some();
    let copies = map.shards().iter().map(|shard| shard.voters().filter(is_kept).count());
    let copies = copies.min().unwrap_or_default();
    let copies = if copies < 2 { "one copy".to_owned() } else { format!("{copies} copies") };
    (wanted > nodes)
        .then(|| format!("{copies} of the data; a cluster of {wanted} nodes keeps {wanted}"))
}
