//! The health of a cluster, with its reasons: the first line of `cluster status`, and the metric of the cluster's state.
//!
//! ```text
//!   unavailable   the catalog has no leader, or no shard is served
//!   degraded      something is out: nodes, shards, replicas, or the node that answers is not ready; a disk or memory is full;
//!                 a node still catches up; or one more failure would stop a cluster that is meant to survive one
//!   healthy       nothing is
//! ```
//!
//! Draining and joining nodes, older epochs, other warnings, and other copies that a cluster of so few nodes cannot have are no
//! reasons: they are shown beside it.

mod copies;

use std::fmt;

use ringfort_types::{FullDisk, FullMemory, Lagging};

use crate::report::{ClusterReport, ReplicaView};

/// More nodes than these are counted, not named.
const NAMED_MAX: usize = 4;

/// The beginning of the only sign in an answer that the catalog lacks a replica.
const CATALOG_QUARANTINED: &str = "the catalog's replica on ";

/// The state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Everything works.
    Healthy,
    /// Something is missing, but keys are served.
    Degraded,
    /// The catalog has no leader, or no shard is served.
    Unavailable,
}

impl State {
    /// All, the best first.
    pub const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Unavailable];

    /// The word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// The state and its reasons.
#[derive(Clone, Debug)]
pub struct Health {
    pub state: State,
    /// The worst first; none where all is well.
    pub reasons: Vec<String>,
    /// What is there, which is all there is to say of a healthy one.
    there: String,
}

impl Health {
    /// Judges a cluster by what one node says. `not_ready`: why that node is not ready, if it is not.
    #[must_use]
    pub fn of(cluster: &ClusterReport, not_ready: Option<&str>) -> Self {
        let mut reasons = Vec::new();
        let shards = cluster.shards.len();
        let in_state = |state| cluster.shards.iter().filter(|shard| shard.state == state).count();
        let (leaderless, closed) = (in_state("no_leader"), in_state("closed"));
        let no_quorum = cluster.quorum == Some(false);
        if no_quorum {
            let node = &cluster.answered_by;
            reasons.push(format!("no quorum: {node} hears no leader of the catalog"));
        }
        if leaderless > 0 {
            let have = if leaderless == 1 { "has" } else { "have" };
            reasons.push(format!("{leaderless} of {shards} shards {have} no leader"));
        }
        if closed > 0 {
            reasons.push(format!("{closed} of {shards} shards {} closed", are(closed)));
        }
        reasons.extend(full_disks(cluster));
        reasons.extend(full_memory(cluster));
        reasons
            .extend(["down", "suspect"].into_iter().filter_map(|state| nodes_in(cluster, state)));
        let short = cluster.shards.iter().filter(|shard| cluster.lacks_copies(shard)).count();
        if short > 0 {
            reasons.push(format!("{short} of {shards} shards {} under-replicated", are(short)));
        }
        reasons.extend(lagging(cluster));
        let quarantined = replicas(cluster).filter(|replica| replica.role == "quarantined").count();
        if quarantined > 0 {
            let all = replicas(cluster).count();
            reasons
                .push(format!("{quarantined} of {all} replicas {} quarantined", are(quarantined)));
        }
        if cluster.warnings.iter().any(|warning| warning.starts_with(CATALOG_QUARANTINED)) {
            reasons.push("a replica of the catalog is quarantined".into());
        }
        reasons.extend(copies::fragility(cluster));
        if let Some(why) = not_ready {
            reasons.push(format!("{} is not ready ({why})", cluster.answered_by));
        }
        let nothing_served = shards > 0 && leaderless + closed == shards;
        let state = match reasons.is_empty() {
            true => State::Healthy,
            false if no_quorum || nothing_served => State::Unavailable,
            false => State::Degraded,
        };
        let active = cluster.nodes.iter().filter(|node| node.state == "active").count();
        let there = format!(
            "{active} of {} nodes are active, {} of {shards} shards are served",
            cluster.nodes.len(),
            in_state("serving")
        );
        Self { state, reasons, there }
    }

    /// The reasons, or what is there.
    pub(crate) fn summary(&self) -> String {
        if self.reasons.is_empty() { self.there.clone() } else { self.reasons.join("; ") }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.state.as_str(), self.summary())
    }
}

fn are(count: usize) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

fn nodes_in(cluster: &ClusterReport, state: &str) -> Option<String> {
    let nodes = cluster.nodes.iter().filter(|node| node.state == state);
    let names: Vec<_> = nodes.map(|node| node.id.as_str()).collect();
    let are = are(names.len());
    Some(format!("{} {are} {state}", named(cluster, &names)?))
}

/// Nodes whose disk is full, and what helps.
fn full_disks(cluster: &ClusterReport) -> Option<String> {
    let full = cluster.warnings.iter().filter_map(|warning| FullDisk::parse(warning));
    let names: Vec<_> = full.map(|full| full.node).collect();
    let disks = if names.len() == 1 { "disk is" } else { "disks are" };
    let nodes = named(cluster, &names)?;
    let remedy = match cluster.nodes.iter().any(|node| node.state == "down") {
        true => {
            "free space there, or start the nodes that are down; until then deletes and reads may fail too"
        }
        false => "free space there, enlarge the disk, or delete keys",
    };
    Some(format!("puts are refused if they need {nodes}, whose {disks} full: {remedy}"))
}

/// Nodes whose memory is full, and what helps.
fn full_memory(cluster: &ClusterReport) -> Option<String> {
    let full = cluster.warnings.iter().filter_map(|warning| FullMemory::parse(warning));
    let nodes = named(cluster, &full.map(|full| full.node).collect::<Vec<_>>())?;
    Some(format!(
        "puts are refused because the memory of {nodes} is full: delete keys, or give more memory"
    ))
}

/// Nodes whose replicas wait for snapshots.
fn lagging(cluster: &ClusterReport) -> Option<String> {
    let lagging = cluster.warnings.iter().filter_map(|warning| Lagging::parse(warning));
    let names: Vec<_> = lagging.map(|lagging| lagging.node).collect();
    Some(format!("{} {} still catching up", named(cluster, &names)?, are(names.len())))
}

/// `node a`, `nodes a, b`, or how many they are.
fn named(cluster: &ClusterReport, names: &[&str]) -> Option<String> {
    match names {
        [] => None,
        [only] => Some(format!("node {only}")),
        _ if names.len() <= NAMED_MAX => Some(format!("nodes {}", names.join(", "))),
        _ => Some(format!("{} of {} nodes", names.len(), cluster.nodes.len())),
    }
}

fn replicas(cluster: &ClusterReport) -> impl Iterator<Item = &ReplicaView> {
    cluster.shards.iter().flat_map(|shard| &shard.replicas)
}
