//! Replica placement: which node holds which shard, and how to change that safely.
//!
//! ```text
//!   members (zone, capacity, state) ─┐
//!   replication factor ──────────────┼─ target_placement ──▶ shard → nodes         when members change
//!   current placement ───────────────┘            │
//!                                                 ▼
//!   one shard: desired nodes, replicas, members ── next_step ──▶ add learner │ promote │ remove
//! ```
//!
//! Placement is stored, not computed. For each shard the catalog keeps the *replicas* of its Raft
//! group and its *desired nodes*. When members or the replication factor change, [`target_placement`]
//! computes new desired nodes from the old ones and changes as little as the rules allow.
//! [`target_catalog`] does the same for the catalog's own group. [`next_step`] looks at one shard and
//! returns the next change of its group. The steps of different shards are independent: they can be
//! taken in any order, concurrently, and can be resumed after a crash, a change of the members or a
//! change of the catalog's leader.
//!
//! [`next_step_with_room`] also respects the memory and the disks of the nodes that receive replicas.
//!
//! [`drain_problem`] and [`removal_report`] show beforehand what the loss of a node would mean, and
//! [`survives_zone_loss`] what the loss of a zone would mean.
//!
//! All functions are pure: no clock, no randomness, no floating point. The same input gives the same
//! result on every node.
//!
//! # Which nodes are down
//!
//! [`next_step`] and [`removal_report`] need the present state of the nodes: the caller marks those that do
//! not respond as [`MemberState::Down`]. A step that is safe while all nodes run can otherwise stop a shard.
//! For example, three voters could become one that is lost. [`target_placement`] and [`target_catalog`] need
//! only the stored states. A node that is silent for a moment then causes no new plans.
//!
//! # Invariants
//!
//! - **Zones.** The replicas of a shard are spread over as many zones as possible, and as evenly as
//!   possible. This rule has priority over all others.
//! - **Balance.** No node holds more than max(ceil(mean), 1.1 × mean) replicas. The mean is the node's
//!   fair share by capacity, within the limits that zones impose.
//! - **Frozen inputs.** The hash of the [`Ring`] and the result of [`desired_placement`] for a new
//!   cluster never change. At each start, founders compute the initial placement of their cluster again.
//! - **Minimal movement.** A node that joins receives its fair share, and no replica moves between
//!   other nodes. The replicas of a node that leaves are spread over the others, and no other replica
//!   moves. The exception is a balance bound that cannot be kept otherwise.
//! - **One change at a time.** A step changes one replica, or swaps one voter for another. Exceptions are
//!   the ways from one voter to three and back, which are one joint change each, and learners that are no
//!   longer needed, which go together.
//! - **No unintended pair.** A group has two voters only if exactly two nodes should hold it. While a
//!   cluster with a replication factor of 3 or more has one voter per shard and two nodes, the second
//!   node waits for a third.
//! - **Few extra members.** A group has at most one learner that replaces a voter, and never more members
//!   than desired nodes plus one, unless it already had more.
//! - **Copies.** A step never leaves fewer live voters than before, unless as many as desired nodes remain.
//! - **Quorum.** A step is proposed only if a majority of the voters is alive before it and after it.
//! - **Node states.** A draining node is emptied as far as other nodes can take its replicas. A node
//!   that is down keeps its replicas and receives none.
//! - **Room.** A node receives no replica for which it lacks room. Another node holds it meanwhile, even
//!   beyond its balance bound, or in a zone that has a replica already.
//! - **Repair in place.** A damaged replica is replaced on its own node, under a new replica id.
//!
//! # Not included
//!
//! This crate does not detect failures and does not limit the rate of moves. It does not decide who
//! the members of a group are: the group's committed configuration does, and the placement follows it.
//!
//! # Sources
//!
//! Karger et al., "Consistent Hashing and Random Trees" (STOC 1997); Mirrokni, Thorup and
//! Zadimoghaddam, "Consistent Hashing with Bounded Loads" (SODA 2018).

mod leaders;
mod leave;
mod member;
mod placement;
mod plan;
mod rebalance;
mod ring;
mod room;
mod share;
mod step;

pub use leaders::{LeaderTransfer, leader_transfers, zone_rank};
pub use leave::{DrainProblem, RemovalReport, drain_problem, removal_report, survives_zone_loss};
pub use member::{
    Capacity, CapacityError, DuplicateMember, Member, MemberState, Members, ReplicationFactor,
    ReplicationFactorError, Zone,
};
pub use placement::{ApplyError, DesiredNodes, Placement, Replica, Role, ShardPlacement, Step};
pub use plan::{Priority, plan};
pub use rebalance::{NoActiveNode, desired_placement, target_catalog, target_placement};
pub use ring::{Ring, point};
pub use room::{Fit, next_step_with_room};
pub use share::{Share, fair_shares};
pub use step::{Blocker, NextStep, next_step};
