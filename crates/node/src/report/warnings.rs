//! The warnings about nodes and replicas in the cluster's report.

use std::collections::BTreeSet;

use ringfort_status::{ProblemKind, ShardState, ShardView, Warning, WarningKind};
use ringfort_types::NodeNumber;

use super::{HostPart, MemberPart, WorkerPart};

/// `damaged` names the nodes whose replica of the catalog is quarantined.
pub(super) fn all(
    host: &HostPart,
    member: &MemberPart,
    workers: &[WorkerPart],
    shards: &[ShardView],
    damaged: &[String],
) -> Vec<Warning> {
    let mut disks = BTreeSet::from_iter(host.has_full_disk.then_some(member.me));
    disks.extend(workers.iter().flat_map(|worker| &worker.full_disks));
    let mut memories = BTreeSet::from_iter(host.has_full_memory.then_some(member.me));
    memories.extend(workers.iter().flat_map(|worker| &worker.full_memories));
    let mut warnings = of_nodes(host, member, &disks);
    let closed = shards.iter().filter(|shard| shard.state == ShardState::Closed).count();
    if closed > 0 {
        warnings.push(Warning::closed_shards(closed, shards.len()));
    }
    warnings.extend(damaged.iter().map(|node| {
        Warning::other(format!("the catalog's replica on {node} is quarantined until it is replaced, which happens by itself while most of the other replicas run"))
    }));
    let id = |number| Some(member.map.member(number)?.info.name.id.as_str());
    warnings.extend(disks.into_iter().filter_map(id).map(Warning::full_disk));
    warnings.extend(memories.into_iter().filter_map(id).map(Warning::full_memory));
    warnings
}

/// The warnings of all reachable nodes: the same lines from whichever node answers.
fn of_nodes(host: &HostPart, member: &MemberPart, full: &BTreeSet<NodeNumber>) -> Vec<Warning> {
    let up = || member.map.members().filter(|node| member.is_up(node.number));
    let (mut warnings, mut lagging) = (Vec::new(), BTreeSet::new());
    for node in up() {
        let lines = match member.others.get(&node.number) {
            None => Some(&host.warnings),
            Some(other) => other.status.as_ref().map(|status| &status.warnings),
        };
        for line in lines.into_iter().flatten() {
            match Warning::from(line.clone()) {
                Warning { kind: WarningKind::Lagging, node, .. } => drop(lagging.insert(node)),
                _ => warnings.push(Warning::other(format!("{}: {line}", node.info.name.id))),
            }
        }
    }
    // All leaders name a lagging node, also while it is down, is full or has lost files. Then it waits for no snapshot, and the cause is shown instead.
    let up = up().filter(|node| !full.contains(&node.number));
    let has_lost_files = |id: &str| {
        let of_node = member.conditions.iter().filter(|of| of.node == id);
        of_node.flat_map(|of| &of.problems).any(|problem| problem.kind == ProblemKind::LostFiles)
    };
    lagging.retain(|id| !has_lost_files(id));
    let lagging = up.map(|node| node.info.name.id.as_str()).filter(|id| lagging.contains(*id));
    warnings.extend(lagging.map(Warning::lagging));
    warnings
}
