//! The parts of the cluster's report that follow from the catalog: settings, tasks, recoveries, the upgrade and the backups.

use ringfort_cluster::control::{
    CatalogCopy, ClusterMap, MOVES_MAX, RecoveryRecord, Task, TaskState, UpgradeState,
};
use ringfort_request::{Code, Refusal};
use ringfort_status::backups::BackupsView;
use ringfort_status::{ClusterSettingsView, RecoveryView, TaskView, UpgradeView};
use ringfort_types::{FeatureLevel, Monotonic, NodeId, NodeNumber, Version};

use crate::Member;

/// The settings that can be changed while the cluster runs.
#[must_use]
pub fn settings(map: &ClusterMap) -> ClusterSettingsView {
    let balancer = map.settings().balancer;
    ClusterSettingsView {
        replication_factor: u32::try_from(map.settings().replication_factor.get())
            .unwrap_or(u32::MAX),
        balancer: if balancer.is_paused { "paused" } else { "on" }.to_owned(),
        move_bytes_per_second: balancer.bytes_per_second,
        moves_max: match balancer.moves_max {
            0 => u32::try_from(MOVES_MAX).unwrap_or(u32::MAX),
            moves => moves,
        },
        repair_after_ms: balancer.repair_after().unwrap_or_default().as_millis().try_into().ok(),
        leader_zones: map.sites().leader_zones.iter().map(|zone| zone.0.to_string()).collect(),
        heartbeat_ms: map.timing().heartbeat.as_millis().try_into().ok(),
        election_timeout_ms: map.timing().election_timeout.as_millis().try_into().ok(),
        reads: Some(map.settings().reads.as_str().to_owned()),
    }
}

/// The record of the backups with its version, which is [`Version::ABSENT`] if the catalog has no record.
///
/// # Errors
/// The record is malformed.
pub fn backups(catalog: &CatalogCopy) -> Result<(Version, BackupsView), Refusal> {
    let Some((version, content)) = catalog.backups() else { return Ok(Default::default()) };
    let malformed = |error| {
        let detail = format!("the record of the backups is malformed: {error}");
        Refusal::not_applied(Code::Internal, detail)
    };
    Ok((version, serde_json::from_slice(content).map_err(malformed)?))
}

/// What the cluster is doing with its nodes.
pub(super) fn tasks(member: &Member, now: Monotonic) -> Vec<TaskView> {
    let map = member.map();
    let view = |task: Task| TaskView {
        kind: task.kind.as_str().to_owned(),
        node: task.node.and_then(|number| map.name_of(number)).map(|id| id.to_string()),
        state: task.state.as_str().to_owned(),
        replicas_done: task.replicas_done,
        replicas_total: task.replicas_total,
        bytes_done: task.bytes_done,
        bytes_total: task.bytes_total,
        remaining_ms: task
            .remaining
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        cause: task.cause,
        remedy: task.remedy,
    };
    // The list may be a moment older than the map. An operator stops a node whose drain is done, so the map has to agree.
    let is_over = |task: &Task| {
        task.state == TaskState::Done && task.node.is_some_and(|number| !map.is_drained(number))
    };
    member.tasks(now).iter().filter(|task| !is_over(task)).cloned().map(view).collect()
}

pub(super) fn recoveries(catalog: &CatalogCopy) -> Vec<RecoveryView> {
    let name = |node: &NodeNumber| Some(catalog.node(*node)?.1.info.name.id.to_string());
    let view = |record: &RecoveryRecord| RecoveryView {
        number: record.id.number,
        unix_seconds: record.unix_seconds,
        survivors: record.survivors.iter().filter_map(name).collect(),
        lost_nodes: record.lost.iter().filter_map(name).collect(),
        rebuilt_shards: record.rebuilt.iter().map(|shard| shard.0).collect(),
        emptied_shards: record.emptied.iter().map(|shard| shard.0).collect(),
    };
    catalog.recoveries().map(view).collect()
}

pub(super) fn upgrade(UpgradeState { level, held_by, waits_for }: &UpgradeState) -> UpgradeView {
    UpgradeView {
        feature_level: level.0,
        newest_feature_level: FeatureLevel::NEWEST.0,
        held_by: held_by.iter().map(NodeId::to_string).collect(),
        waits_for: waits_for.iter().map(NodeId::to_string).collect(),
    }
}
