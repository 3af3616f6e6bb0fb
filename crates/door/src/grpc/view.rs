//! The view of a cluster as messages.

use ringfort_types::request::{ClusterView, NodeView, ReplicaView, ShardView, TaskView};
use ringfort_types::{NodeCondition, NodeId};

use super::{fields, v1};
use crate::ClusterReport;

pub(super) fn status(report: &ClusterReport) -> v1::GetStatusResponse {
    let cluster = &report.view;
    v1::GetStatusResponse {
        cluster_id: cluster.cluster_id.to_string(),
        epoch: cluster.epoch.0,
        answered_by: cluster.answered_by.to_string(),
        quorum: cluster.quorum,
        nodes: cluster.nodes.iter().map(node).collect(),
        shards: cluster.shards.iter().map(|one| shard(cluster, one)).collect(),
        warnings: cluster.warnings.clone(),
        tasks: cluster.tasks.iter().map(task).collect(),
        settings: Some(v1::Settings {
            replication_factor: Some(cluster.settings.replication_factor),
            balancer_paused: Some(cluster.settings.balancer == "paused"),
            move_bytes_per_second: Some(cluster.settings.move_bytes_per_second),
            moves_max: Some(cluster.settings.moves_max),
            repair_after_ms: report.repair_after_ms,
        }),
        conditions: report.conditions.iter().map(condition).collect(),
    }
}

fn condition(condition: &NodeCondition) -> v1::NodeCondition {
    let problem = |(kind, detail): &(&str, String)| v1::NodeProblem {
        kind: (*kind).to_owned(),
        detail: detail.clone(),
    };
    v1::NodeCondition {
        node: condition.node.to_string(),
        state: condition.state.to_owned(),
        reason: condition.reason.clone(),
        since_unix_ms: condition.since_unix_ms,
        problems: condition.problems.iter().map(problem).collect(),
        requests_per_second: condition.requests_per_second,
        disk_free_bytes: condition.disk_free_bytes,
    }
}

pub(super) fn node(node: &NodeView) -> v1::Node {
    v1::Node {
        id: node.id.to_string(),
        state: node.state.to_owned(),
        client: node.client.clone(),
        peer: node.peer.clone(),
        zone: node.zone.clone(),
        capacity: node.capacity,
        version: node.version.clone(),
    }
}

pub(super) fn shard(cluster: &ClusterView, shard: &ShardView) -> v1::Shard {
    v1::Shard {
        id: shard.shard.0,
        first_token: shard.tokens.first.0,
        last_token: shard.tokens.last.0,
        state: shard.state.to_owned(),
        reason: shard.reason.clone(),
        leader: shard.leader.as_ref().map(NodeId::to_string).unwrap_or_default(),
        term: shard.term.map(|term| term.0),
        under_replicated: cluster.is_under_replicated(shard),
        replicas: shard.replicas.iter().map(replica).collect(),
        key_count: shard.keys,
        size_bytes: shard.bytes,
    }
}

fn replica(replica: &ReplicaView) -> v1::Replica {
    v1::Replica {
        id: replica.id.0,
        node: replica.node.to_string(),
        role: replica.role.to_owned(),
        reason: replica.reason.clone(),
        commit_lag: replica.commit_lag,
        apply_lag: replica.apply_lag,
    }
}

fn task(task: &TaskView) -> v1::Task {
    v1::Task {
        kind: task.kind.to_owned(),
        node: task.node.as_ref().map(NodeId::to_string).unwrap_or_default(),
        state: task.state.to_owned(),
        replicas_done: task.replicas_done,
        replicas_total: task.replicas_total,
        bytes_done: task.bytes_done,
        bytes_total: task.bytes_total,
        remaining: task.remaining_ms.map(fields::duration),
        cause: task.cause.clone(),
        remedy: task.remedy.clone(),
    }
}
