//! `ringfort.v1.Cluster`.

use ringfort_request::{
    ChangeOptions, ChangeOutcome, ClusterChange, ClusterSettingsChange, Refusal, SettingsUpdate,
};
use ringfort_status::ShardView;
use ringfort_types::request::ReadsBy;
use ringfort_types::{NamespaceId, NodeId};

use super::call::Call;
use super::fields::{self, invalid};
use super::{v1, view};
use crate::Administration;
use crate::rules::cluster::{change_settings, execute, parse_node, shard_in};

pub(super) async fn get_status<B: Administration>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::GetStatusRequest {} = call.request().await?;
    let cluster = call.backend.cluster(&call.hand_over().await?).await?;
    call.answer_read(&view::status(&cluster))
}

pub(super) async fn list_nodes<B: Administration>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::ListNodesRequest {} = call.request().await?;
    let cluster = call.backend.cluster(&call.hand_over().await?).await?;
    let nodes = cluster.nodes.iter().map(view::node).collect();
    call.answer_read(&v1::ListNodesResponse { epoch: cluster.epoch, nodes })
}

pub(super) async fn list_shards<B: Administration>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::ListShardsRequest { node } = call.request().await?;
    let cluster = call.backend.cluster(&call.hand_over().await?).await?;
    if !node.is_empty() && cluster.nodes.iter().all(|known| known.id != node) {
        return Err(invalid(format!("{} is not a node of this cluster", parse_node(&node)?)));
    }
    let is_asked = |shard: &&ShardView| {
        node.is_empty() || shard.replicas.iter().any(|replica| replica.node == node)
    };
    let shards = cluster.shards.iter().filter(is_asked).map(view::shard);
    call.answer_read(&v1::ListShardsResponse { epoch: cluster.epoch, shards: shards.collect() })
}

pub(super) async fn route<B: Administration>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::RouteRequest { key } = call.request().await?;
    let key = fields::key(key)?;
    let cluster = call.backend.cluster(&call.hand_over().await?).await?;
    let shard = Some(view::shard(shard_in(&cluster, call.backend.shard_of(&key))?));
    let token = key.token(NamespaceId::default()).0;
    call.answer_read(&v1::RouteResponse { epoch: cluster.epoch, token, shard })
}

/// Serves a method that changes one node.
pub(super) async fn change_node<B: Administration>(
    call: &mut Call<'_, B>,
    change_of: fn(NodeId) -> ClusterChange,
) -> Result<(), Refusal> {
    let v1::NodeChangeRequest { node, dry_run, accept_zone_risk } = call.request().await?;
    let options = ChangeOptions::from(dry_run).accepting_zone_risk(accept_zone_risk);
    let change = change_of(parse_node(&node)?);
    let context = call.hand_over().await?;
    answer(call, execute(call.backend, call.access, &context, change, options).await?)
}

pub(super) async fn update_settings<B: Administration>(
    call: &mut Call<'_, B>,
) -> Result<(), Refusal> {
    let v1::UpdateSettingsRequest { settings, dry_run, accept_zone_risk } = call.request().await?;
    let options = ChangeOptions::from(dry_run).accepting_zone_risk(accept_zone_risk);
    let v1::Settings {
        replication_factor,
        balancer_paused,
        move_bytes_per_second,
        moves_max,
        repair_after_ms,
        leader_zones,
        heartbeat_ms,
        election_timeout_ms,
        reads,
    } = settings.unwrap_or_default();
    let mut update = SettingsUpdate::from(ClusterSettingsChange {
        replication_factor,
        balancer_paused,
        move_bytes_per_second,
        moves_max,
    });
    update.repair_after_ms = repair_after_ms;
    update.leader_zones = leader_zones.map(|zones| zones.names);
    update.heartbeat_ms = heartbeat_ms;
    update.election_timeout_ms = election_timeout_ms;
    let unknown = || invalid("reads must be read_index or lease");
    update.reads = reads.map(|name| ReadsBy::named(&name).ok_or_else(unknown)).transpose()?;
    if update == SettingsUpdate::default() {
        return Err(invalid("the request sets no field of settings"));
    }
    let context = call.hand_over().await?;
    answer(call, change_settings(call.backend, call.access, &context, update, options).await?)
}

fn answer<B: Administration>(call: &Call<'_, B>, outcome: ChangeOutcome) -> Result<(), Refusal> {
    let under_replicated = outcome.under_replicated.iter().map(|shard| shard.0).collect();
    call.answer(&v1::ChangeResponse { detail: outcome.detail, under_replicated })
}
