//! Requests about the cluster: the nodes and shards that they name, and the audit of changes.

use ringfort_request::{
    ChangeOptions, ChangeOutcome, ClusterChange, Code, Context, Refusal, SettingsUpdate,
};
use ringfort_status::{ClusterReport, ShardView};
use ringfort_types::{NodeId, ShardId};

use crate::access::Access;
use crate::{Administration, ClusterUpdate};

/// Parses the id of a node.
pub(crate) fn parse_node(text: &str) -> Result<NodeId, Refusal> {
    NodeId::parse(text).map_err(|error| Refusal::new(Code::InvalidArgument, error.to_string()))
}

/// Finds a shard in a view.
pub(crate) fn shard_in(view: &ClusterReport, shard: ShardId) -> Result<&ShardView, Refusal> {
    view.shards.iter().find(|known| known.shard == shard.0).ok_or_else(|| {
        let detail = format!("this node's map of the cluster has no shard {shard}");
        Refusal::new(Code::Unavailable, detail)
    })
}

/// Executes a change, and writes it to the audit log.
pub(crate) async fn execute<B: Administration>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    change: ClusterChange,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Refusal> {
    if options.dry_run {
        return backend.change_cluster(context, change, options).await;
    }
    let attempt = access.audit(with_risk(action_of(&change), options));
    attempt.end(backend.change_cluster(context, change, options).await)
}

/// Changes settings, and writes that to the audit log.
pub(crate) async fn change_settings<B: Administration>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    update: SettingsUpdate,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Refusal> {
    if options.dry_run {
        return backend.change_settings(context, update, options).await;
    }
    let attempt = access.audit(with_risk(action_of_settings(&update), options));
    attempt.end(backend.change_settings(context, update, options).await)
}

/// Changes a node or finishes an upgrade, and writes that to the audit log.
pub(crate) async fn update_cluster<B: Administration>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    update: ClusterUpdate,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Refusal> {
    if options.dry_run {
        return backend.update_cluster(context, update, options).await;
    }
    let action = match &update {
        ClusterUpdate::Node { node, zone, capacity } => {
            let zone = zone.iter().map(|zone| format!("zone {zone}"));
            let values = zone.chain(capacity.map(|capacity| format!("capacity {capacity}")));
            format!("set {} of node {node}", values.collect::<Vec<_>>().join(", "))
        }
        ClusterUpdate::Cordon { node, is_cordoned: true } => format!("cordon node {node}"),
        ClusterUpdate::Cordon { node, is_cordoned: false } => format!("uncordon node {node}"),
        ClusterUpdate::FinishUpgrade => "finish the upgrade".to_owned(),
    };
    let attempt = access.audit(with_risk(action, options));
    attempt.end(backend.update_cluster(context, update, options).await)
}

fn with_risk(action: String, options: ChangeOptions) -> String {
    if options.accept_zone_risk { action + ", accepting the zone risk" } else { action }
}

fn action_of(change: &ClusterChange) -> String {
    match change {
        ClusterChange::Drain { node } => format!("drain node {node}"),
        ClusterChange::CancelDrain { node } => format!("cancel the drain of node {node}"),
        ClusterChange::Remove { node } => format!("remove node {node}"),
        ClusterChange::Set(new) => action_of_settings(&new.clone().into()),
    }
}

fn action_of_settings(update: &SettingsUpdate) -> String {
    let new = &update.placement;
    let values = [
        new.replication_factor.map(|value| format!("replication_factor {value}")),
        new.balancer_paused.map(|value| format!("balancer_paused {value}")),
        new.move_bytes_per_second.map(|value| format!("move_bytes_per_second {value}")),
        new.moves_max.map(|value| format!("moves_max {value}")),
        update.repair_after_ms.map(|value| format!("repair_after_ms {value}")),
        update.leader_zones.as_ref().map(|zones| format!("leader_zones {zones:?}")),
        update.heartbeat_ms.map(|value| format!("heartbeat_ms {value}")),
        update.election_timeout_ms.map(|value| format!("election_timeout_ms {value}")),
        update.reads.map(|reads| format!("reads {}", reads.as_str())),
    ];
    format!("set {}", values.into_iter().flatten().collect::<Vec<_>>().join(", "))
}
