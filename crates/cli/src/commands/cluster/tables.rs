//! The tables of `ringfort cluster nodes` and `shards`, and replicas as text.

use ringfort_status::{ClusterReport, NodeView, ReplicaView, ShardView, hexadecimal};

use crate::output;

/// Which roles of replicas are shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Roles {
    All,
    /// Not `leader` and `follower`, for a table that has a column for the leader.
    Unusual,
}

/// All nodes.
pub(super) fn nodes(cluster: &ClusterReport) -> String {
    let mut table = output::unbroken_table([
        "NODE", "STATE", "CLIENT", "PEER", "ZONE", "CAPACITY", "SHARDS", "VERSION",
    ]);
    for node in &cluster.nodes {
        table.add_row([
            node.id.clone(),
            node.state.to_string(),
            node.client.clone(),
            node.peer.clone(),
            node.zone.clone(),
            node.capacity.to_string(),
            cluster.shards.iter().filter(|shard| is_on(shard, &node.id)).count().to_string(),
            node.version.clone(),
        ]);
    }
    // `cluster status` counts the shards too. A weight that all nodes share has no effect.
    let same = |pair: &[NodeView]| pair[0].capacity.total_cmp(&pair[1].capacity).is_eq();
    let are_equal = cluster.nodes.windows(2).all(same);
    output::narrowed_text(table, if are_equal { &["SHARDS", "CAPACITY"] } else { &["SHARDS"] })
}

/// All shards, or those with a replica on a node.
pub(super) fn shards(cluster: &ClusterReport, node: Option<&str>) -> String {
    let mut table =
        output::unbroken_table(["SHARD", "TOKENS", "STATE", "LEADER", "KEYS", "DATA", "REPLICAS"]);
    for shard in cluster.shards.iter().filter(|shard| node.is_none_or(|node| is_on(shard, node))) {
        table.add_row([
            shard.shard.to_string(),
            tokens(shard),
            shard.state.to_string(),
            shard.leader.clone().unwrap_or_else(|| "-".into()),
            shard.keys.map_or_else(|| "-".into(), output::grouped),
            shard.bytes.map_or_else(|| "-".into(), output::human_size),
            replicas(cluster, &shard.replicas, Roles::Unusual),
        ]);
    }
    output::narrowed_text(table, &["TOKENS"])
}

/// The range of a shard's tokens.
pub(super) fn tokens(shard: &ShardView) -> String {
    [shard.first_token, shard.last_token].map(hexadecimal::text).join("..")
}

/// Replicas with what matters of each: `n0 (leader), n1 (follower, 12 behind), n2 (follower, down)`.
pub(super) fn replicas(cluster: &ClusterReport, replicas: &[ReplicaView], roles: Roles) -> String {
    let texts: Vec<_> = replicas.iter().map(|one| replica(cluster, one, roles)).collect();
    texts.join(", ")
}

fn replica(cluster: &ClusterReport, replica: &ReplicaView, roles: Roles) -> String {
    let is_shown = roles == Roles::All || !replica.role.votes();
    let mut facts = Vec::from_iter(is_shown.then(|| replica.role.to_string()));
    // `active` is the normal state, and is not shown.
    let state =
        cluster.nodes.iter().find(|node| node.id == replica.node).map(|node| node.state.as_str());
    // The name of a removed node has its number: its id may belong to a new one.
    let state = state.or(replica.node.contains('~').then_some("removed"));
    facts.extend(state.filter(|state| *state != "active").map(ToOwned::to_owned));
    let behind = [(replica.commit_lag, "behind"), (replica.apply_lag, "to apply")];
    let behind =
        behind.into_iter().filter_map(|(lag, what)| Some((lag.filter(|lag| *lag > 0)?, what)));
    facts.extend(behind.map(|(lag, what)| format!("{} {what}", output::grouped(lag))));
    match facts.is_empty() {
        true => replica.node.clone(),
        false => format!("{} ({})", replica.node, facts.join(", ")),
    }
}

fn is_on(shard: &ShardView, node: &str) -> bool {
    shard.replicas.iter().any(|replica| replica.node == node)
}
