//! Rebalancing: computes new desired nodes from the old ones.
//!
//! The computation starts from the current desired nodes and applies these stages. Each stage changes as
//! little as possible:
//!
//! 1. **Keep** the desired nodes that are active, or down with a replica of the shard.
//! 2. **Drop** surplus nodes if the replication factor became smaller.
//! 3. **Fill** missing ones: in the zone with the fewest replicas, first a node that still holds the
//!    shard, then the first node in the order of the ring that is below its bound.
//! 4. **Spread** replicas over zones if they are closer together than necessary.
//! 5. **Welcome** nodes that hold nothing: they take their fair share, first the shards that were
//!    still to move away from them, then from nodes above their bound, then from nodes above their mean,
//!    and first the shards that prefer them.
//! 6. **Relieve** nodes that are still above their bound, through the [`chain`] of moves with the lowest
//!    cost.
//!
//! Desired nodes that satisfy the rules do not change. Because the old desired nodes are the basis, and
//! not the replicas, the result remains the same while steps lead towards it. A move that has not begun
//! can be cancelled without cost: nodes that hold the shard are preferred, so a node that joins and
//! leaves immediately moves nothing.
//!
//! # Why the spread over zones is optimal
//!
//! The number of pairs of replicas that share a zone is a separable convex function of the number per
//! zone. Adding replicas one by one where the fewest are, and exchanging replicas while that separates a
//! pair, therefore leads to an optimal spread. Exchanges that separate no pair can still happen between
//! equally good zones. No stage makes the spread worse.

mod catalog;
mod chain;
mod draft;
mod target;

pub use catalog::target_catalog;
pub use target::{NoActiveNode, target_placement};

use crate::member::{Members, ReplicationFactor};
use crate::placement::{DesiredNodes, Placement};
use draft::Draft;

/// Returns the desired nodes of each shard, in the order of shards, according to the rules in the crate
/// documentation. [`target_placement`] applies it to a cluster that can have shards with one voter.
///
/// The result for shards without desired nodes is frozen: founders compute the initial placement of
/// their cluster again at each start.
#[must_use]
pub fn desired_placement(
    placement: &Placement,
    members: &Members,
    factor: ReplicationFactor,
) -> Vec<DesiredNodes> {
    let mut draft = Draft::new(placement, members, factor);
    if !draft.has_active_node() {
        // No node can take a replica, so everything stays.
        return placement.shards().iter().map(|shard| shard.desired().clone()).collect();
    }
    for shard in 0..placement.shards().len() {
        draft.drop_surplus(shard);
        draft.fill(shard);
        draft.spread(shard);
    }
    // This terminates: each round takes something from a node above its bound, or gives something to a
    // newcomer below its share. It must not stop earlier, or the next rebalancing would move more.
    while draft.welcome() | draft.relieve() {}
    draft.into_desired()
}
