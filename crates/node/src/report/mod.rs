//! Assembles the cluster's report, as one node sees the cluster.
//!
//! A host takes a [`WorkerPart`] from each driver and a [`MemberPart`] from the first driver, and passes them to [`assemble`]. The report
//! has everything on which the cluster's health depends. The server adds the figures of its tables and the warnings about quotas.

mod catalog;
mod parts;
mod shards;
mod unreported;
mod warnings;
mod zones;

use ringfort_cluster::control::MapMember;
use ringfort_status::health::restore_warning;
use ringfort_status::{CatalogView, ClusterReport, ConditionView, NodeView, Warning};

pub use catalog::{backups, settings};
pub use parts::{HostPart, MemberPart, WorkerPart};

/// The cluster as this node knows it.
#[must_use]
pub fn assemble(host: HostPart, member: MemberPart, workers: &[WorkerPart]) -> ClusterReport {
    let map = &member.map;
    let (shards, settings) = (shards::all(&member, workers), settings(map));
    let damaged = map.catalog().voters().filter(|voter| voter.quarantined);
    let damaged = Vec::from_iter(damaged.map(|voter| voter.node.to_string()));
    let restoring = workers.iter().find_map(|worker| worker.restoring.as_ref());
    // The conditions begin with those of the members, in the same order.
    let nodes = map.members().zip(&member.conditions);
    let mut report = ClusterReport {
        cluster_id: map.cluster_id().to_string(),
        epoch: map.epoch().0,
        replication_factor: settings.replication_factor,
        quorum: quorum(&member),
        catalog: catalog_view(&member),
        nodes: nodes.map(|(node, condition)| node_view(&host, &member, node, condition)).collect(),
        engines: map.members().filter_map(|node| engine(&host, &member, node)).collect(),
        warnings: warnings::all(&host, &member, workers, &shards, &damaged),
        shards,
        settings,
        answered_by: host.node,
        mirror: host.mirror,
        tasks: member.tasks,
        conditions: member.conditions,
        recoveries: member.recoveries,
        upgrade: member.upgrade,
        backups: member.backups.map(|(record, clock, now)| clock.view(now, host.unix_ms, record)),
        catalog_quarantined_on: damaged,
        restoring_prefix: restoring.map(|prefix| prefix.escape_ascii().to_string()),
        ..ClusterReport::default()
    };
    zones::add_to(&mut report, map, &member.round_trips);
    unreported::add_to(&mut report, map, &member.reported);
    let of_backups = report.backups.iter();
    let of_backups =
        of_backups.flat_map(|record| record.warnings(record.now_unix_ms.unwrap_or(host.unix_ms)));
    let of_restore = report.restoring_prefix.as_deref().map(restore_warning);
    let of_mirror = report.mirror.iter().filter_map(|mirror| mirror.problem.clone());
    report.warnings.extend(of_backups.chain(of_restore).chain(of_mirror).map(Warning::other));
    report.with_counts()
}

/// Whether the catalog has a leader that this node can reach. `None`: the catalog has a single voter.
fn quorum(member: &MemberPart) -> Option<bool> {
    let voters = || member.map.catalog().voters();
    let alive = voters().filter(|voter| !voter.quarantined && member.is_up(voter.id.node()));
    let all = voters().count();
    (all > 1).then(|| alive.count() * 2 > all && !member.lacks_catalog_leader)
}

fn catalog_view(member: &MemberPart) -> CatalogView {
    let leader = member.catalog_leader.filter(|node| member.is_up(*node));
    CatalogView {
        leader: leader.and_then(|node| member.map.name_of(node)).map(|id| id.to_string()),
        voters: member.map.catalog().voters().map(|voter| voter.node.to_string()).collect(),
    }
}

fn node_view(
    host: &HostPart,
    member: &MemberPart,
    node: &MapMember,
    condition: &ConditionView,
) -> NodeView {
    let own = NodeView {
        id: node.info.name.id.to_string(),
        state: condition.state.clone(),
        client: node.info.client.clone(),
        peer: node.info.peer.clone(),
        zone: node.info.zone.0.to_string(),
        capacity: f64::from(node.info.capacity.hundredths()) / 100.0,
        version: host.version.to_owned(),
        epoch: Some(member.map.epoch().0),
        evicts: Some(host.evicts),
        ..NodeView::default()
    };
    let Some(other) = member.others.get(&node.number) else { return own };
    NodeView {
        version: other.status.as_ref().map_or_default(|status| status.version.clone()),
        heard_ms: other.heard_ms,
        epoch: other.status.as_ref().map(|status| status.epoch.0),
        evicts: other.evicts,
        ..own
    }
}

/// The id of a node with its storage engine, if that is known.
fn engine(host: &HostPart, member: &MemberPart, node: &MapMember) -> Option<(String, String)> {
    let engine = member.others.get(&node.number).map_or(host.engine, |other| &other.engine);
    (!engine.is_empty()).then(|| (node.info.name.id.to_string(), engine.to_owned()))
}
