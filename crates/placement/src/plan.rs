//! The steps of all shards to take now, by priority and within a limit.

use ringfort_types::ShardId;

use crate::member::{MemberState, Members};
use crate::placement::{Placement, Replica, ShardPlacement, Step};
use crate::step::{NextStep, View, next_step};

/// The priority of a step. The first variant is the most urgent one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// The step continues, completes or cancels a move that has begun.
    Finish,
    /// The shard has fewer live voters than desired nodes.
    Repair,
    /// The step empties a draining node.
    Drain,
    /// The step only balances the cluster.
    Balance,
}

/// Returns the steps to take now, the most urgent first. At most `moves_max` shards have learners at
/// the same time; moves that have begun are always continued.
#[must_use]
pub fn plan(
    placement: &Placement,
    members: &Members,
    moves_max: usize,
) -> Vec<(ShardId, Step, Priority)> {
    let shards = || (0..).map(ShardId).zip(placement.shards());
    let begun = shards().filter(|(_, shard)| has_begun(shard)).count();
    let mut steps = Vec::new();
    for (id, shard) in shards() {
        if let NextStep::Take(step) = next_step(shard, members) {
            let priority = priority(&View { shard, members }, &step);
            steps.push((id, step, priority));
        }
    }
    // The sort is stable: steps of equal priority stay in the order of shards.
    steps.sort_by_key(|(_, _, priority)| *priority);
    let mut available = moves_max.saturating_sub(begun);
    steps.retain(|(_, _, priority)| {
        let begins = *priority != Priority::Finish;
        let allowed = !begins || available > 0;
        available -= usize::from(begins && allowed);
        allowed
    });
    steps
}

/// Whether a move of the shard has begun.
fn has_begun(shard: &ShardPlacement) -> bool {
    shard.learners().next().is_some()
}

fn priority(view: &View<'_>, step: &Step) -> Priority {
    let drains = |voter: &Replica| view.members.is_in_state(&voter.node, MemberState::Draining);
    let alive = view.shard.voters().filter(|voter| voter.is_alive(view.members)).count();
    if !matches!(step, Step::AddLearner { .. }) || has_begun(view.shard) {
        Priority::Finish
    } else if alive < view.shard.desired().nodes().len() {
        Priority::Repair
    } else if view.shard.voters().any(drains) {
        Priority::Drain
    } else {
        Priority::Balance
    }
}
