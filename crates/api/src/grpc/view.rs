//! The view of a cluster as messages.

use ringfort_status::{
    ClusterReport, ConditionView, NodeView, ProblemView, ReplicaView, ShardView, TaskView, ZoneView,
};

use super::{fields, v1};

pub(super) fn status(cluster: &ClusterReport) -> v1::GetStatusResponse {
    v1::GetStatusResponse {
        cluster_id: cluster.cluster_id.clone(),
        epoch: cluster.epoch,
        answered_by: cluster.answered_by.clone(),
        quorum: cluster.quorum,
        nodes: cluster.nodes.iter().map(node).collect(),
        shards: cluster.shards.iter().map(shard).collect(),
        warnings: cluster.warnings.iter().map(ToString::to_string).collect(),
        tasks: cluster.tasks.iter().map(task).collect(),
        settings: Some(v1::Settings {
            replication_factor: Some(cluster.settings.replication_factor),
            balancer_paused: Some(cluster.settings.balancer == "paused"),
            move_bytes_per_second: Some(cluster.settings.move_bytes_per_second),
            moves_max: Some(cluster.settings.moves_max),
            repair_after_ms: cluster.settings.repair_after_ms,
            leader_zones: Some(v1::Zones { names: cluster.settings.leader_zones.clone() }),
            heartbeat_ms: cluster.settings.heartbeat_ms,
            election_timeout_ms: cluster.settings.election_timeout_ms,
            reads: cluster.settings.reads.clone(),
        }),
        conditions: cluster.conditions.iter().map(condition).collect(),
        zones: cluster.zones.iter().map(zone).collect(),
    }
}

fn zone(zone: &ZoneView) -> v1::Zone {
    v1::Zone {
        name: zone.zone.clone(),
        loss_stops_shards: zone.loss_stops_shards,
        loss_stops_catalog: zone.loss_stops_catalog,
        round_trips_us: zone.round_trips_us.clone().into_iter().collect(),
    }
}

fn condition(condition: &ConditionView) -> v1::NodeCondition {
    let problem =
        |ProblemView { kind, detail, grave, peer, relay }: &ProblemView| v1::NodeProblem {
            kind: kind.to_string(),
            detail: detail.clone(),
            grave: *grave,
            peer: peer.clone(),
            relay: relay.clone(),
        };
    v1::NodeCondition {
        node: condition.node.clone(),
        state: condition.state.to_string(),
        reason: condition.reason.clone(),
        since_unix_ms: condition.since_unix_ms,
        problems: condition.problems.iter().map(problem).collect(),
        requests_per_second: condition.requests_per_second,
        disk_free_bytes: condition.disk_free_bytes,
    }
}

pub(super) fn node(node: &NodeView) -> v1::Node {
    v1::Node {
        id: node.id.clone(),
        state: node.state.to_string(),
        client: node.client.clone(),
        peer: node.peer.clone(),
        zone: node.zone.clone(),
        capacity: node.capacity,
        version: node.version.clone(),
    }
}

pub(super) fn shard(shard: &ShardView) -> v1::Shard {
    v1::Shard {
        id: shard.shard,
        first_token: shard.first_token.0,
        last_token: shard.last_token.0,
        state: shard.state.to_string(),
        reason: shard.reason.clone(),
        leader: shard.leader.clone().unwrap_or_default(),
        term: shard.term,
        under_replicated: shard.under_replicated,
        replicas: shard.replicas.iter().map(replica).collect(),
        key_count: shard.keys,
        size_bytes: shard.bytes,
    }
}

fn replica(replica: &ReplicaView) -> v1::Replica {
    v1::Replica {
        id: replica.id,
        node: replica.node.clone(),
        role: replica.role.to_string(),
        reason: replica.reason.clone(),
        commit_lag: replica.commit_lag,
        apply_lag: replica.apply_lag,
    }
}

fn task(task: &TaskView) -> v1::Task {
    v1::Task {
        kind: task.kind.clone(),
        node: task.node.clone().unwrap_or_default(),
        state: task.state.clone(),
        replicas_done: task.replicas_done,
        replicas_total: task.replicas_total,
        bytes_done: task.bytes_done,
        bytes_total: task.bytes_total,
        remaining: task.remaining_ms.map(fields::duration),
        cause: task.cause.clone(),
        remedy: task.remedy.clone(),
    }
}
