//! `ringfort cluster status`: what a person on call wants to see first.
//!
//! ```text
//!   healthy, degraded or unavailable, and why; the remedies for a lost majority and an unfinished restore
//!   what is moving, how far it is, and what it waits for
//!   the cluster in a line; another one where it has fewer nodes than configured copies, one for tables on disk, and one for the latest recovery
//!   every node, every zone, then why some are not active, and their problems
//!   the shards with something wrong, the worst first, at most SHARDS_SHOWN, then the reasons that are known
//!   warnings
//! ```

use std::collections::BTreeMap;

use ringfort_client::Readiness;
use ringfort_status::health::{Health, copies};
use ringfort_status::text::counted;
use ringfort_status::{
    ClusterReport, NodeView, RecoveryView, ReplicaRole, ReplicaView, ShardState, ShardView,
    TablesView, WarningKind,
};
use serde_json::json;

use super::tables::{self, Roles};
use super::{conditions, tasks, upgrade, zones};
use crate::output;

const SHARDS_SHOWN: usize = 10;
const WARNINGS_SHOWN: usize = 20;

/// Judges a cluster by what one node says.
pub(super) fn health(cluster: &ClusterReport, readiness: &Readiness) -> Health {
    Health::of(cluster, (!readiness.ready).then(|| failed(readiness)).as_deref())
}

/// The checks that do not hold, and why.
pub(super) fn failed(readiness: &Readiness) -> String {
    ringfort_status::FailedCheck::describe(&crate::starting::failed_checks(readiness))
}

/// The document for programs.
pub(super) fn document(cluster: &ClusterReport, readiness: &Readiness) -> serde_json::Value {
    let Totals { keys, bytes, shards: known } = totals(cluster);
    let mut states = BTreeMap::<&str, usize>::new();
    for shard in &cluster.shards {
        *states.entry(shard.state.as_str()).or_default() += 1;
    }
    let short = cluster.shards.iter().filter(|shard| shard.under_replicated).count();
    let health = health(cluster, readiness);
    let nodes = cluster.nodes.iter().map(|node| NodeView { evicts: None, ..node.clone() });
    let conditions = cluster.conditions.iter().map(|condition| {
        // The API leaves out unknown figures, and this document shows them as null.
        let mut members = json!(condition);
        members["since_unix_ms"] = json!(condition.since_unix_ms);
        members["requests_per_second"] = json!(condition.requests_per_second);
        members["disk_free_bytes"] = json!(condition.disk_free_bytes);
        members
    });
    json!({
        "health": { "state": health.state.as_str(), "reasons": health.reasons },
        "cluster_id": cluster.cluster_id,
        "epoch": cluster.epoch,
        "answered_by": cluster.answered_by,
        "quorum": cluster.quorum,
        "ready": readiness.ready,
        "checks": readiness.checks,
        "replication_factor": cluster.replication_factor,
        "nodes": Vec::from_iter(nodes),
        "zones": cluster.zones,
        "shards": { "total": cluster.shards.len(), "states": states, "under_replicated": short },
        "keys": keys,
        "bytes": bytes,
        "partial": known < cluster.shards.len(),
        "warnings": warnings(cluster),
        "conditions": Vec::from_iter(conditions),
        "tasks": cluster.tasks,
        "settings": cluster.settings,
        "engines": cluster.engines,
        "tables": cluster.tables,
        "recoveries": cluster.recoveries,
        "upgrade": cluster.upgrade,
        "backups": cluster.backups,
    })
}

/// The text for people. `has_bars`: it is for a terminal, and tasks have progress bars.
pub(super) fn text(cluster: &ClusterReport, readiness: &Readiness, has_bars: bool) -> String {
    let health = health(cluster, readiness);
    let mut text = format!("{health}\n");
    text.extend(health.remedies.iter().map(|remedy| format!("  remedy: {remedy}\n")));
    text += &tasks::text(cluster, has_bars);
    text += &format!(
        "cluster {} at epoch {}, seen from {}: {}, replication factor {}; {}\n",
        cluster.cluster_id,
        cluster.epoch,
        cluster.answered_by,
        counted(cluster.shards.len() as u64, "shard"),
        cluster.replication_factor,
        totals_text(cluster),
    );
    if let Some(copies) = copies::text(cluster) {
        text += &format!("{copies}\n");
    }
    // A level that is too low is among the reasons, and allows no return to an earlier version.
    text.extend(cluster.level_shortfall().is_none().then(|| upgrade::text(&cluster.upgrade)));
    text.extend(super::settings::leases_text(cluster));
    if let Some(tables) = &cluster.tables {
        text += &format!("tables of {}: {}\n", cluster.answered_by, tables_text(tables));
    }
    if let Some(recovery) = cluster.recoveries.last() {
        text += &format!("{}\n", recovery_text(recovery));
    }
    if let Some(backups) = &cluster.backups {
        text += &format!("{}\n", crate::commands::backup::schedule::summary(backups));
    }
    text.extend(cluster.mirror.as_ref().map(|mirror| format!("mirror: {}\n", mirror.summary())));
    text += &format!("\n{}", nodes(cluster));
    text += &zones::text(cluster);
    let full_disks = cluster.warned_nodes(WarningKind::FullDisk);
    let said = conditions::Said { remedies: &health.remedies, full_disks };
    let conditions = conditions::text(&cluster.conditions, &said, ringfort_backup::now_ms());
    if !conditions.is_empty() {
        text += &format!("\n{conditions}");
    }
    let shown = |shard| Some((Problem::of(cluster, shard)?, shard));
    let mut wrong: Vec<_> = cluster.shards.iter().filter_map(shown).collect();
    // A stable sort: by shard among those that are equally bad.
    wrong.sort_by_key(|(problem, _)| *problem);
    if !wrong.is_empty() {
        text += &format!("\n{}", shards(cluster, &wrong));
    }
    let mut warnings = warnings(cluster);
    warnings.retain(|warning| !health.repeated_warnings.contains(warning));
    text + &warnings_text(&warnings)
}

/// The warnings after an empty line. Empty if there are none.
fn warnings_text(warnings: &[String]) -> String {
    let mut text = String::from(if warnings.is_empty() { "" } else { "\n" });
    for warning in warnings.iter().take(WARNINGS_SHOWN) {
        text += &format!("warning: {warning}\n");
    }
    text += &output::more(warnings.len(), WARNINGS_SHOWN, "-o json");
    text
}

fn recovery_text(recovery: &RecoveryView) -> String {
    format!(
        "recovery {} at {}: lost nodes {}; {} may have lost writes, {} lost all keys",
        recovery.number,
        output::date(i64::try_from(recovery.unix_seconds).unwrap_or(i64::MAX)),
        output::list(&recovery.lost_nodes),
        counted(recovery.rebuilt_shards.len() as u64, "shard"),
        recovery.emptied_shards.len(),
    )
}

/// What shards hold together.
#[derive(Default)]
struct Totals {
    keys: u64,
    bytes: u64,
    /// So many of them: those whose size is known.
    shards: usize,
}

fn totals(cluster: &ClusterReport) -> Totals {
    let known = cluster.shards.iter().filter_map(|shard| shard.keys.zip(shard.bytes));
    known.fold(Totals::default(), |sum, (keys, bytes)| Totals {
        keys: sum.keys.saturating_add(keys),
        bytes: sum.bytes.saturating_add(bytes),
        shards: sum.shards + 1,
    })
}

fn totals_text(cluster: &ClusterReport) -> String {
    let Totals { keys, bytes, shards } = totals(cluster);
    let text = format!("{}, {}", counted(keys, "key"), output::human_size(bytes));
    match cluster.shards.len() - shards {
        0 => text,
        _ if shards == 0 => "the number of keys is unknown".to_owned(),
        unknown => {
            format!("at least {text} (the size of {} is unknown)", counted(unknown as u64, "shard"))
        }
    }
}

/// What an engine on disk does, so that a person sees whether caches and disk suffice.
fn tables_text(tables: &TablesView) -> String {
    let TablesView { buffer_bytes, cache_hits, cache_misses, bytes, files, compactions, .. } =
        tables;
    let levels = files.iter().filter(|files| **files > 0).count();
    let mut text = format!(
        "{} in {} on {}, {} in write buffers, {}",
        output::human_size(*bytes),
        counted(files.iter().sum(), "file"),
        counted(levels as u64, "level"),
        output::human_size(*buffer_bytes),
        counted(*compactions, "compaction"),
    );
    let reads = cache_hits.saturating_add(*cache_misses);
    if let Some(percent) = cache_hits.saturating_mul(100).checked_div(reads) {
        text += &format!(", {percent}% of blocks found in the cache");
    }
    text
}

fn nodes(cluster: &ClusterReport) -> String {
    let head = [
        "NODE", "STATE", "HEARD", "REPLICAS", "LEADERS", "EPOCH", "ZONE", "CLIENT", "PEER",
        "VERSION", "ENGINE",
    ];
    let mut table = output::unbroken_table(head);
    for node in &cluster.nodes {
        table.add_row([
            node.id.clone(),
            node.state.to_string(),
            heard(cluster, node),
            node.replicas.to_string(),
            node.leaders.to_string(),
            node.epoch.map_or_else(|| "-".into(), |epoch| epoch.to_string()),
            node.zone.clone(),
            node.client.clone(),
            node.peer.clone(),
            node.version.clone(),
            cluster.engines.get(&node.id).cloned().unwrap_or_default(),
        ]);
    }
    // `cluster nodes` has the addresses and zones.
    output::narrowed_text(table, &["PEER", "CLIENT", "EPOCH", "ZONE"])
}

/// How long ago the node that answers heard from this one.
fn heard(cluster: &ClusterReport, node: &NodeView) -> String {
    match node.heard_ms {
        _ if node.id == cluster.answered_by => "here".into(),
        None => "-".into(),
        Some(ms) => format!("{} ago", output::span(ms)),
    }
}

/// What is wrong with a shard, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Closed,
    NoLeader,
    Quarantined,
    UnderReplicated,
}

impl Problem {
    fn of(cluster: &ClusterReport, shard: &ShardView) -> Option<Self> {
        match shard.state {
            ShardState::Closed => Some(Self::Closed),
            ShardState::NoLeader => Some(Self::NoLeader),
            _ if damaged(shard).is_some() => Some(Self::Quarantined),
            _ => copies::are_missing(cluster, shard).then_some(Self::UnderReplicated),
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::NoLeader => "no leader",
            Self::Quarantined => "quarantined",
            Self::UnderReplicated => "under-replicated",
        }
    }

    /// What is known beyond the word, as the rest of a sentence about the shard.
    fn reason(self, cluster: &ClusterReport, shard: &ShardView) -> Option<String> {
        match self {
            Self::Closed => Some(format!("is closed: {}", shard.reason)),
            Self::NoLeader => silent_holder(cluster, shard).map(|(node, asked)| {
                format!("has no leader: only {node} has a replica; for the reason, run {asked}")
            }),
            Self::Quarantined => Some(format!("is {}", quarantined(cluster, damaged(shard)?))),
            Self::UnderReplicated => None,
        }
    }
}

fn damaged(shard: &ShardView) -> Option<&ReplicaView> {
    shard.replicas.iter().find(|replica| replica.role == ReplicaRole::Quarantined)
}

fn quarantined(cluster: &ClusterReport, replica: &ReplicaView) -> String {
    let ReplicaView { node, reason, .. } = replica;
    match ask(cluster, node) {
        _ if !reason.is_empty() => format!("quarantined on {node}: {reason}"),
        Some(asked) => format!("quarantined on {node}; for the reason, run {asked}"),
        None => format!("quarantined on {node}"),
    }
}

/// How to ask a node what only it knows; `None`: it was asked, or is not there.
fn ask(cluster: &ClusterReport, node: &str) -> Option<String> {
    let is_asked = |known: &&NodeView| known.id == node && known.id != cluster.answered_by;
    let node = cluster.nodes.iter().find(is_asked).filter(|node| is_there(node))?;
    let scheme = if node.client.contains("://") { "" } else { "http://" };
    Some(format!("`ringfort cluster status --endpoint {scheme}{}`", node.client))
}

/// Of a shard without a leader and with a single replica, on another node that is there: that node, and how to ask it. It has
/// no election: the shard is closed, or its node is starting.
pub(super) fn silent_holder<'a>(
    cluster: &ClusterReport,
    shard: &'a ShardView,
) -> Option<(&'a str, String)> {
    let [ReplicaView { node, .. }] = &shard.replicas[..] else { return None };
    Some((node, ask(cluster, node)?))
}

fn shards(cluster: &ClusterReport, wrong: &[(Problem, &ShardView)]) -> String {
    let mut table = output::unbroken_table(["SHARD", "LEADER", "TERM", "PROBLEM", "REPLICAS"]);
    let mut reasons = String::new();
    for (problem, shard) in wrong.iter().take(SHARDS_SHOWN) {
        table.add_row([
            shard.shard.to_string(),
            shard.leader.clone().unwrap_or_else(|| "-".into()),
            shard.term.map_or_else(|| "-".into(), |term| term.to_string()),
            problem.as_str().into(),
            tables::replicas(cluster, &shard.replicas, Roles::Unusual),
        ]);
        if let Some(reason) = problem.reason(cluster, shard) {
            reasons += &format!("shard {} {reason}\n", shard.shard);
        }
    }
    let more = output::more(wrong.len(), SHARDS_SHOWN, "`ringfort cluster shards`");
    [output::table_text(table), more, reasons].concat()
}

/// What the server warns of, and what only shows from outside: nodes with an older map, or executables of several versions.
fn warnings(cluster: &ClusterReport) -> Vec<String> {
    // Each step of a task makes a new map, which the nodes learn of one after the other.
    let changes = cluster.tasks.iter().any(|task| task.state == "moving");
    let newest = cluster.nodes.iter().filter_map(|node| node.epoch).max().unwrap_or(0);
    let newest = newest.max(cluster.epoch);
    let old = |node: &&NodeView| {
        !changes && is_there(node) && node.epoch.is_some_and(|epoch| epoch < newest)
    };
    let old = cluster.nodes.iter().filter(old).map(|node| {
        let epoch = node.epoch.unwrap_or_default();
        format!("node {} has not received the latest cluster map (it has epoch {epoch} of {newest}): if this lasts more than a few seconds, check its log", node.id)
    });
    cluster.warnings.iter().map(ToString::to_string).chain(old).chain(versions(cluster)).collect()
}

/// Says which versions there are, if there is more than one; the table says which node has which.
fn versions(cluster: &ClusterReport) -> Option<String> {
    let mut versions = BTreeMap::<&str, u64>::new();
    // A node that has said nothing yet may have any.
    for node in cluster.nodes.iter().filter(|node| is_there(node) && !node.version.is_empty()) {
        *versions.entry(&node.version).or_default() += 1;
    }
    let count =
        |(version, count): (&&str, &u64)| format!("{version} on {}", counted(*count, "node"));
    let counts: Vec<_> = versions.iter().map(count).collect();
    (counts.len() > 1).then(|| format!("nodes run different versions: {}", counts.join(", ")))
}

/// Whether a node may be running, as far as is known.
fn is_there(node: &NodeView) -> bool {
    !node.state.is_absent()
}
