//! The next step of a shard when desired nodes lack the memory or the disk space for it.
//!
//! ```text
//!   desired {a b x}, x lacks room
//!
//!   voters a b c         c is active      c keeps its replica until x has room
//!   voters a b c         c must go        another node with room stands in for x; later it is a node like c above
//!   voters a b c         no such node     the shard waits for x
//!   voters a b c (x)     x has filled up  the learner is removed first
//! ```
//!
//! The desired nodes do not change, because room comes and goes, and they must remain a fixed point of
//! [`target_placement`](crate::target_placement). A *stand-in* is stored nowhere: it is an active node that has a replica and is not desired.

use std::cmp::Reverse;

use ringfort_types::NodeId;

use crate::member::{Member, MemberState, Members};
use crate::placement::{DesiredNodes, ShardPlacement, Step};
use crate::step::{NextStep, next_step};

/// Whether a shard fits on a node that has no voter of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// The node lacks room. It receives nothing, and loses its learner.
    Lacks,
    /// The node's free capacity is not known. Such a node does not stand in for another node.
    Unknown,
    /// The shard fits, and the node has this many bytes of room.
    Room(u64),
    /// The node is receiving the shard, and has room to go on.
    Begun,
}

/// Like [`next_step`], but no node receives a replica for which it lacks room. `stored` has the states from which the desired nodes were
/// computed, and `living` the present ones. A damaged voter is replaced on its node in any case, because it gives its room to its successor.
#[must_use]
pub fn next_step_with_room(
    shard: &ShardPlacement,
    stored: &Members,
    living: &Members,
    fit: impl Fn(&NodeId) -> Fit,
) -> NextStep {
    let lacks = |node: &&NodeId| !has_voter(shard, node) && fit(node) == Fit::Lacks;
    if !shard.desired().nodes().iter().any(|node| lacks(&node)) {
        return next_step(shard, living);
    }
    let (lacking, mut nodes): (Vec<_>, Vec<_>) = shard.desired().nodes().iter().partition(lacks);
    let mut awaited = Vec::new();
    for node in lacking {
        match stand_in(shard, &nodes, stored, living, &fit) {
            Some(other) => nodes.push(other),
            None => awaited.push(node),
        }
    }
    let stopped = shard.learners().filter(|learner| awaited.contains(&&learner.node));
    let replicas: Vec<_> = stopped.map(|learner| learner.id).collect();
    if !replicas.is_empty() {
        return NextStep::Take(Step::Remove { replicas });
    }
    // For this shard an awaited node is as good as down: the others get their replicas first.
    let for_shard = |member: &Member| match awaited.contains(&&member.id) {
        true => Member { state: MemberState::Down, ..member.clone() },
        false => member.clone(),
    };
    // The ids were distinct before.
    let living = Members::new(living.as_slice().iter().map(for_shard)).unwrap_or_default();
    let desired = DesiredNodes::new(nodes.into_iter().chain(awaited).cloned());
    next_step(&ShardPlacement::new(shard.replicas().to_vec(), desired), &living)
}

/// The node that holds the shard beside the `chosen` ones: one that has it, then one that is receiving it, then the one with most room in the
/// zone with the fewest replicas.
fn stand_in<'a>(
    shard: &ShardPlacement,
    chosen: &[&NodeId],
    stored: &'a Members,
    living: &Members,
    fit: &impl Fn(&NodeId) -> Fit,
) -> Option<&'a NodeId> {
    let rank = |member: &Member| {
        let id = &member.id;
        let zones = chosen.iter().filter_map(|node| stored.get(node));
        let spread = Reverse(zones.filter(|other| other.zone == member.zone).count());
        if has_voter(shard, id) {
            return shard.has_sound_voter_on(id).then_some((true, true, spread, 0));
        }
        match fit(id) {
            Fit::Begun => Some((false, true, spread, 0)),
            Fit::Room(bytes) if living.is_in_state(id, MemberState::Active) => {
                Some((false, false, spread, bytes))
            }
            _ => None,
        }
    };
    let is_free = |member: &&Member| {
        member.state == MemberState::Active
            && !shard.desired().contains(&member.id)
            && !chosen.contains(&&member.id)
    };
    let free = stored.as_slice().iter().filter(is_free);
    free.filter_map(|member| Some((rank(member)?, &member.id))).max().map(|(_, id)| id)
}

fn has_voter(shard: &ShardPlacement, node: &NodeId) -> bool {
    shard.voters().any(|voter| voter.node == *node)
}
