//! `ringfort cluster route K`: the location of a key, step by step, and what to do if it is unavailable.

use ringfort_client::Route;
use ringfort_status::health::copies;
use ringfort_status::{ClusterReport, NodeState, ReplicaRole, ReplicaView};
use ringfort_types::Key;

use super::status;
use super::tables::{self, Roles};
use crate::output;

const NAME_COLUMNS: usize = 10;

/// The text for people.
pub(super) fn text(key: &[u8], route: &Route, cluster: &ClusterReport) -> String {
    let shard = &route.shard;
    let mut rows = vec![
        ("key", output::escape(key)),
        ("token", token(key, &route.token)),
        ("shard", format!("{}, of tokens {}", shard.shard, tables::tokens(shard))),
        ("replicas", tables::replicas(cluster, &shard.replicas, Roles::All)),
    ];
    match &shard.leader {
        Some(leader) => rows.push(("leader", leader_text(leader, route, cluster))),
        None => {
            let refused = "none: writes and linearizable reads of this key answer 503";
            rows.push(("leader", refused.into()));
            rows.push(("advice", advice(route, cluster)));
        }
    }
    if copies::are_missing(cluster, shard) && shard.leader.is_some() {
        let wanted = cluster.replication_factor;
        rows.push((
            "warning",
            format!("under-replicated: fewer than {wanted} replicas are available"),
        ));
    }
    rows.into_iter().map(|(name, text)| row(name, &text)).collect()
}

/// A name and its text, which may take several lines.
fn row(name: &str, text: &str) -> String {
    // A key or a command is never broken.
    let is_whole = |line: &str| name == "key" || line.starts_with('`');
    let room = |line| if is_whole(line) { usize::MAX } else { output::columns() - NAME_COLUMNS };
    let lines: Vec<_> =
        text.lines().flat_map(|line| output::folded(line, " ", room(line))).collect();
    format!("{name:NAME_COLUMNS$}{}\n", lines.join(&format!("\n{:NAME_COLUMNS$}", "")))
}

fn token(key: &[u8], token: &str) -> String {
    match Key::new(key.to_vec()) {
        Ok(whole) if whole.hash_tag() != key => {
            format!("{token}, of its hash tag {}", output::escape(whole.hash_tag()))
        }
        _ => token.to_owned(),
    }
}

fn leader_text(leader: &str, route: &Route, cluster: &ClusterReport) -> String {
    let node = cluster.nodes.iter().find(|node| node.id == leader);
    let address = node.map_or_default(|node| format!(" at {}", node.client));
    let term = route.shard.term.map_or_default(|term| format!(", term {term}"));
    format!("{leader}{address}{term}; every node forwards requests to it")
}

/// Advice for a shard without a leader.
fn advice(route: &Route, cluster: &ClusterReport) -> String {
    let shard = &route.shard;
    if !shard.reason.is_empty() {
        return shard.reason.clone();
    }
    if let Some((node, asked)) = status::silent_holder(cluster, shard) {
        return format!(
            "only {node} has this shard, and does not serve it: it is closed, or {node} has just started. To find out, run\n{asked}"
        );
    }
    let voters: Vec<_> =
        shard.replicas.iter().filter(|replica| replica.role != ReplicaRole::Learner).collect();
    let out: Vec<_> =
        voters.iter().filter_map(|replica| Some((*replica, out(replica, cluster)?))).collect();
    let needed = voters.len() / 2 + 1;
    if voters.len() - out.len() >= needed {
        let nodes: Vec<_> = voters.iter().map(|replica| replica.node.as_str()).collect();
        return format!(
            "a majority of the replicas is available and elects a leader within a few raft.election_timeout: try again; if \
             there is still none, see the logs of {}",
            nodes.join(", ")
        );
    }
    let names: Vec<_> =
        out.iter().map(|(replica, why)| format!("{} ({why})", replica.node)).collect();
    let are = |count: usize| if count == 1 { "is" } else { "are" };
    let votes = |id: &str| voters.iter().any(|voter| voter.node == id);
    let mut conditions = cluster.conditions.iter();
    if let Some(blocked) =
        conditions.find(|of| of.state == NodeState::Unreachable && votes(&of.node))
    {
        return format!("node {} is unreachable: {}", blocked.node, blocked.reason);
    }
    let help = if cluster.nodes.iter().any(|node| node.state == NodeState::Down && votes(&node.id))
    {
        "Start the nodes that are down. If they are permanently lost, see"
    } else {
        "To continue with what is left, see"
    };
    format!(
        "{needed} of {} replicas {} needed, and {} {} unavailable: {}.\n{help}\n`ringfort cluster recover --help`",
        voters.len(),
        are(needed),
        out.len(),
        are(out.len()),
        names.join(", ")
    )
}

/// Why a replica cannot vote, if it cannot.
fn out(replica: &ReplicaView, cluster: &ClusterReport) -> Option<String> {
    if matches!(replica.role, ReplicaRole::Quarantined | ReplicaRole::Closed) {
        return Some(replica.role.to_string());
    }
    let node = cluster.nodes.iter().find(|node| node.id == replica.node);
    node.filter(|node| node.state.is_absent()).map(|node| node.state.to_string())
}
