//! The health of a cluster, with its reasons: the first line of `cluster status`, and the metric of the cluster's state.
//!
//! ```text
//!   unavailable   the catalog has no leader, no shard is served, or the feature level is too low for the node that answers
//!   degraded      something is out: nodes, shards, replicas, or the node that answers is not ready; a disk or memory is full;
//!                 a node still catches up; a link is broken, slow or lossy; a certificate is invalid; a node is stuck or very slow; a clock is a minute wrong;
//!                 a node has lost files, cannot take a measurement, or has not reported yet;
//!                 a restore has closed a range; the cluster is fenced,
//!                 unconfirmed or a broken mirror; or one more failure would stop a cluster that is meant to survive one
//!   healthy       nothing is
//! ```
//!
//! Draining and joining nodes, older epochs, other warnings, and other copies that a cluster of so few nodes cannot have are no
//! reasons: they are shown beside it.

pub mod copies;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::failed_check::FailedCheck;
use crate::{
    ClusterReport, NodeState, NodeView, ProblemKind, ReplicaRole, ReplicaView, ShardState,
    WarningKind,
};

/// More nodes than these are counted, not named.
const NAMED_MAX: usize = 4;

pub(crate) const RESTORE_REMEDY: &str = "wait until the restore ends. If the restore was interrupted, run `ringfort backup restore` with --resume or --abandon. After a promotion, repeat the restore with --replace";

/// The state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Everything works.
    Healthy,
    /// Something is missing, but keys are served.
    Degraded,
    /// The catalog has no leader, no shard is served, or clients wait for a feature level.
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
    /// What the operator can do about a lost majority and an unfinished restore.
    pub remedies: Vec<String>,
    /// The cluster's warnings that only repeat the summary and the remedies.
    pub repeated_warnings: Vec<String>,
    /// The reasons in one line, without those that merely follow from a lost majority. For a healthy cluster, what is running.
    pub summary: String,
}

impl Health {
    /// Judges a cluster by what one node says. `not_ready`: why that node is not ready, if it is not.
    #[must_use]
    pub fn of(cluster: &ClusterReport, not_ready: Option<&str>) -> Self {
        let shards = cluster.shards.len();
        let in_state =
            |state: ShardState| cluster.shards.iter().filter(|shard| shard.state == state).count();
        let (leaderless, closed) = (in_state(ShardState::NoLeader), in_state(ShardState::Closed));
        let mut all = reasons(cluster, Unserved { leaderless, closed }, not_ready);
        // Beside a known fault, a missing report is no news.
        if all.is_empty() {
            all.extend(awaited(cluster).map(|text| Reason { text, is_of_lost_majority: false }));
        }
        let nothing_served =
            shards > 0 && leaderless + closed == shards || cluster.level_shortfall().is_some();
        let state = match all.is_empty() {
            true => State::Healthy,
            false if cluster.lacks_quorum() || nothing_served => State::Unavailable,
            false => State::Degraded,
        };
        let lost = lost_majority(cluster);
        let mut remedies = if lost.is_some() { remedies_of_down(cluster) } else { Vec::new() };
        remedies.extend(cluster.restoring_prefix.as_ref().map(|_| RESTORE_REMEDY.to_owned()));
        let summary = if all.is_empty() {
            let active =
                cluster.nodes.iter().filter(|node| node.state == NodeState::Active).count();
            let (nodes, served) = (cluster.nodes.len(), in_state(ShardState::Serving));
            let service = format!("{served} of {shards} shards {} served", are(served));
            format!("{active} of {nodes} nodes {} active, {service}", are(active))
        } else {
            let news = all.iter().filter(|reason| lost.is_none() || !reason.is_of_lost_majority);
            let parts = lost.as_deref().into_iter().chain(news.map(|reason| &*reason.text));
            parts.collect::<Vec<_>>().join("; ")
        };
        let reasons = all.into_iter().map(|reason| reason.text).collect();
        Self { state, reasons, remedies, repeated_warnings: repeated_warnings(cluster), summary }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.state.as_str(), self.summary)
    }
}

/// Collects failed readiness checks from their names and details. A starting node fails `replayed`, `joined` and `routes`, but
/// two of these checks only wait for the third, and are left out.
#[must_use]
pub fn causes<'a>(failed: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<FailedCheck> {
    let mut failed: Vec<_> = failed.collect();
    if let [replayed @ ("replayed", _), joined @ ("joined", _), routes @ ("routes", _)] = failed[..]
    {
        // During the replay, the other two checks wait for the same thing.
        failed = vec![if joined.1 == routes.1 { replayed } else { joined }];
    }
    failed
        .into_iter()
        .map(|(name, detail)| FailedCheck { name: name.into(), detail: detail.into() })
        .collect()
}

/// The warning about the range that an unfinished restore has closed. The prefix is already escaped.
#[must_use]
pub fn restore_warning(prefix: &str) -> String {
    format!("a restore has closed {}: {RESTORE_REMEDY}", range(prefix))
}

/// The running nodes whose reports are missing, so that their warnings are unknown.
#[must_use]
pub fn unreported(cluster: &ClusterReport) -> Vec<&str> {
    let is_unreported = |node: &&NodeView| {
        let mut problems = cluster.problems();
        // A responding node of version 0.4.0 only leaves out what a status would have told it.
        node.state == NodeState::Active && node.version.is_empty() && node.epoch.is_none()
            || problems.any(|(id, it)| id == node.id && it.kind == ProblemKind::Unreported)
    };
    cluster.nodes.iter().filter(is_unreported).map(|node| node.id.as_str()).collect()
}

fn awaited(cluster: &ClusterReport) -> Option<String> {
    let names = unreported(cluster);
    let has = if names.len() == 1 { "has" } else { "have" };
    Some(format!("{} {has} not reported yet, so the health is unknown", named(cluster, &names)?))
}

/// The numbers of shards that are not served, by cause.
#[derive(Clone, Copy)]
struct Unserved {
    leaderless: usize,
    closed: usize,
}

struct Reason {
    text: String,
    /// Whether the sentence about a lost majority implies this reason.
    is_of_lost_majority: bool,
}

/// Everything that is wrong, the worst first.
fn reasons(
    cluster: &ClusterReport,
    Unserved { leaderless, closed }: Unserved,
    not_ready: Option<&str>,
) -> Vec<Reason> {
    let (node, shards) = (&cluster.answered_by, cluster.shards.len());
    let such_shards = |count: usize, verb: &str, what: &str| {
        (count > 0).then(|| format!("{count} of {shards} shards {verb} {what}"))
    };
    let implied =
        |text: Option<String>| text.map(|text| Reason { text, is_of_lost_majority: true });
    let own = |text: Option<String>| text.map(|text| Reason { text, is_of_lost_majority: false });
    let short = cluster.shards.iter().filter(|shard| copies::are_missing(cluster, shard)).count();
    let all = [
        implied(no_leader_of_catalog(cluster)),
        own(cluster.level_shortfall()),
        own(such_shards(leaderless, if leaderless == 1 { "has" } else { "have" }, "no leader")),
        own(such_shards(closed, are(closed), "closed")),
        own(lost_role(cluster)),
        own(cluster.restoring_prefix.as_deref().map(unfinished_restore)),
        own(grave(cluster, &[ProblemKind::LostFiles], ["has lost files", "have lost files"])),
        own(full_disks(cluster)),
        own(full_memory(cluster)),
        own(grave(
            cluster,
            &[ProblemKind::Certificate],
            ["has an invalid certificate", "have invalid certificates"],
        )),
        implied(nodes_in(cluster, &NodeState::Down)),
        implied(nodes_in(cluster, &NodeState::Unreachable)),
        own(nodes_in(cluster, &NodeState::Suspect)),
        own(grave(cluster, &[ProblemKind::Stuck], ["is stuck", "are stuck"])),
        own(grave(
            cluster,
            &[ProblemKind::SlowDisk, ProblemKind::SlowProcessor],
            ["is very slow", "are very slow"],
        )),
        own(grave(
            cluster,
            &[ProblemKind::SlowNetwork],
            ["has a slow network", "have slow networks"],
        )),
        own(grave(
            cluster,
            &[ProblemKind::ClockOffset],
            ["has a wrong clock", "have wrong clocks"],
        )),
        own(grave(
            cluster,
            &[ProblemKind::FailedMeasurement],
            ["has a failed measurement", "have failed measurements"],
        )),
        own(bad_links(cluster, &ProblemKind::BrokenLink, "broken")),
        own(bad_links(cluster, &ProblemKind::SlowLink, "slow")),
        own(bad_links(cluster, &ProblemKind::PacketLoss, "losing packets")),
        implied(such_shards(short, are(short), "under-replicated")),
        own(lagging(cluster)),
        own(quarantined(cluster)),
        own(quarantined_catalog(cluster)),
        own(copies::fragility(cluster)),
        implied(not_ready.map(|why| format!("{node} is not ready ({why})"))),
    ];
    all.into_iter().flatten().collect()
}

fn no_leader_of_catalog(cluster: &ClusterReport) -> Option<String> {
    let node = &cluster.answered_by;
    (cluster.quorum == Some(false)).then(|| match cluster.lacks_quorum() {
        true => format!("no quorum: {node} hears no leader of the catalog"),
        false => {
            format!("{node} is cut off and hears no leader of the catalog, so ask another node too")
        }
    })
}

/// Names the cause if there is no quorum, and at least half of the nodes are down or unreachable.
fn lost_majority(cluster: &ClusterReport) -> Option<String> {
    let lost = || cluster.nodes.iter().filter(|node| node.state.is_lost());
    let down: Vec<_> = lost().map(|node| node.id.as_str()).collect();
    if cluster.quorum != Some(false) || down.len() * 2 < cluster.nodes.len() {
        return None;
    }
    let nodes = match &down[..] {
        [others @ .., last] if (2..=NAMED_MAX).contains(&down.len()) => {
            format!("nodes {} and {last}", others.join(", "))
        }
        _ => named(cluster, &down)?,
    };
    let states =
        Vec::from_iter(BTreeSet::from_iter(lost().map(|node| node.state.as_str()))).join(" or ");
    Some(format!("{nodes} {} {states}, so the cluster has no majority", are(down.len())))
}

/// The remedies for the nodes that are down or unreachable, each once.
fn remedies_of_down(cluster: &ClusterReport) -> Vec<String> {
    let down = cluster.conditions.iter().filter(|of| of.state.is_lost() && !of.remedy.is_empty());
    down.map(|of| of.remedy.clone()).collect::<BTreeSet<_>>().into_iter().collect()
}

fn repeated_warnings(cluster: &ClusterReport) -> Vec<String> {
    // If the summary only counts the nodes, their names are news.
    let is_named = |kind| {
        matches!(kind, WarningKind::FullDisk | WarningKind::FullMemory)
            && cluster.warned_nodes(kind).len() <= NAMED_MAX
    };
    let named = cluster.warnings.iter().filter(|warning| is_named(warning.kind));
    let mut repeated = Vec::from_iter(named.map(ToString::to_string));
    repeated.extend(cluster.restoring_prefix.as_deref().map(restore_warning));
    repeated
}

/// What an unfinished restore means for clients. The prefix is already escaped.
pub(crate) fn unfinished_restore(prefix: &str) -> String {
    format!("an unfinished restore has closed {}", range(prefix))
}

fn range(prefix: &str) -> String {
    match prefix {
        "" => "all keys and streams".to_owned(),
        _ => format!("the keys and streams with the prefix \"{prefix:.100}\""),
    }
}

/// Why the cluster works neither as a primary nor as a mirror.
fn lost_role(cluster: &ClusterReport) -> Option<String> {
    let mirror = cluster.mirror.as_ref()?;
    let reason = match (mirror.role.as_str(), mirror.state.as_str()) {
        ("former_primary", _) => "this cluster is fenced and refuses all writes",
        (_, "unconfirmed") => {
            "this recovered cluster refuses all writes until its role is confirmed"
        }
        ("mirror", "broken") => "this mirror is broken and no longer follows its primary",
        _ => return None,
    };
    Some(reason.to_owned())
}

/// The nodes with a grave problem of these kinds. The sentence continues with the first text for one node, and with the second for several.
fn grave(
    cluster: &ClusterReport,
    kinds: &[ProblemKind],
    [one, several]: [&str; 2],
) -> Option<String> {
    let such =
        cluster.problems().filter(|(_, problem)| problem.grave && kinds.contains(&problem.kind));
    let mut names = Vec::from_iter(such.map(|(node, _)| node));
    names.dedup();
    Some(format!("{} {}", named(cluster, &names)?, if names.len() == 1 { one } else { several }))
}

/// Names each bad link once, although both ends may report the link.
fn bad_links(cluster: &ClusterReport, kind: &ProblemKind, fault: &str) -> Option<String> {
    let mut all = BTreeMap::new();
    let links = [ProblemKind::BrokenLink, ProblemKind::SlowLink, ProblemKind::PacketLoss];
    for (node, problem) in cluster.problems().filter(|(_, problem)| links.contains(&problem.kind)) {
        let peer = problem.peer.as_deref().unwrap_or("another node");
        let worst = all.entry((node.min(peer), node.max(peer))).or_insert(&problem.kind);
        if problem.kind == ProblemKind::BrokenLink || **worst == ProblemKind::PacketLoss {
            *worst = &problem.kind;
        }
    }
    all.retain(|_, worst| *worst == kind);
    let links = Vec::from_iter(all.keys().map(|(one, other)| format!("between {one} and {other}")));
    match &links[..] {
        [] => None,
        [only] => Some(format!("the link {only} is {fault}")),
        [others @ .., last] if links.len() <= NAMED_MAX => {
            Some(format!("the links {} and {last} are {fault}", others.join(", ")))
        }
        _ => Some(format!("at least {} links between nodes are {fault}", links.len())),
    }
}

fn quarantined(cluster: &ClusterReport) -> Option<String> {
    let count =
        replicas(cluster).filter(|replica| replica.role == ReplicaRole::Quarantined).count();
    let all = replicas(cluster).count();
    (count > 0).then(|| format!("{count} of {all} replicas {} quarantined", are(count)))
}

fn quarantined_catalog(cluster: &ClusterReport) -> Option<String> {
    let is_quarantined = !cluster.catalog_quarantined_on.is_empty();
    is_quarantined.then(|| "a replica of the catalog is quarantined".to_owned())
}

fn are(count: usize) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

fn nodes_in(cluster: &ClusterReport, state: &NodeState) -> Option<String> {
    let nodes = cluster.nodes.iter().filter(|node| node.state == *state);
    let names: Vec<_> = nodes.map(|node| node.id.as_str()).collect();
    let are = are(names.len());
    Some(format!("{} {are} {state}", named(cluster, &names)?))
}

/// Nodes whose disk is full, and what helps.
fn full_disks(cluster: &ClusterReport) -> Option<String> {
    let names = cluster.warned_nodes(WarningKind::FullDisk);
    let disks = if names.len() == 1 { "disk is" } else { "disks are" };
    let nodes = named(cluster, &names)?;
    let remedy = match cluster.nodes.iter().any(|node| node.state == NodeState::Down) {
        true => {
            "free space there, or start the nodes that are down; until then deletes and reads may fail too"
        }
        false => "free space there, enlarge the disk, or delete keys or messages",
    };
    Some(format!("puts are refused if they need {nodes}, whose {disks} full: {remedy}"))
}

/// Nodes whose memory is full, and what helps.
fn full_memory(cluster: &ClusterReport) -> Option<String> {
    let nodes = named(cluster, &cluster.warned_nodes(WarningKind::FullMemory))?;
    Some(format!(
        "puts are refused because the memory of {nodes} is full: delete keys or messages, or give more memory"
    ))
}

/// Nodes whose replicas wait for snapshots.
fn lagging(cluster: &ClusterReport) -> Option<String> {
    let names = cluster.warned_nodes(WarningKind::Lagging);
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
