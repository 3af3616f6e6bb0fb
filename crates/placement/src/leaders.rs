//! Leader balancing: which leaderships should move to another node.
//!
//! A node's fair share of leaders depends on its capacity and is at most the number of shards that it
//! could lead, that is, on which it has a sound voter. A node with more than
//! max(ceil(share), 1.1 × share) leaders gives some away to a node that is below its own bound, if
//! necessary through a chain of other nodes. Below the bound nothing moves, because each transfer
//! interrupts a shard briefly. A draining node should lead nothing.
//!
//! With zones for leaders, only the voters in the best zone that has one count as able to lead a shard.
//!
//! Shards without a known leader, and those whose leader's node is down, are left out: no node could
//! carry out their transfer.

use std::collections::VecDeque;

use ringfort_types::{NodeId, ReplicaId, ShardId};

use crate::member::{MemberState, Members, Zone};
use crate::placement::ShardPlacement;
use crate::share::{Bin, Share, WHOLE, fill};

/// A leadership that should move to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderTransfer {
    pub shard: ShardId,
    /// The node that leads the shard.
    pub from: NodeId,
    /// The node that should become the leader.
    pub to: NodeId,
    /// The replica on that node.
    pub replica: ReplicaId,
}

/// The position of a zone among the zones for leaders; lower is better. All other zones share the position after the last one.
#[must_use]
pub fn zone_rank(leader_zones: &[Zone], zone: &Zone) -> usize {
    leader_zones.iter().position(|listed| listed == zone).unwrap_or(leader_zones.len())
}

/// Returns the transfers that bring each node within its bound, as far as the placement of voters
/// permits. The result is in the order of shards, and empty if the leaders are balanced.
///
/// `placements` and `leaders` are in the order of shards. `leaders` may be shorter; missing leaders are
/// unknown.
#[must_use]
pub fn leader_transfers(
    placements: &[ShardPlacement],
    leaders: &[Option<NodeId>],
    members: &Members,
    leader_zones: &[Zone],
) -> Vec<LeaderTransfer> {
    let mut draft = Draft::new(placements, leaders, members, leader_zones);
    let before = draft.shards.clone();
    for node in 0..draft.counts.len() {
        while draft.counts[node] > draft.shares[node].bound() && draft.relieve(node) {}
    }
    let id = |node: usize| members.as_slice()[node].id.clone();
    let mut transfers = Vec::new();
    for (number, (old, new)) in before.iter().zip(&draft.shards).enumerate() {
        let (Some(from), Some(to)) = (old.leader, new.leader) else { continue };
        let candidate = new.candidates.iter().find(|(node, _)| *node == to);
        if let Some((_, replica)) = candidate.filter(|_| from != to) {
            let shard = ShardId(u32::try_from(number).unwrap_or(u32::MAX));
            transfers.push(LeaderTransfer { shard, from: id(from), to: id(to), replica: *replica });
        }
    }
    transfers
}

/// A shard. Nodes are positions among the members.
#[derive(Clone)]
struct Shard {
    leader: Option<usize>,
    /// Nodes that could lead the shard, each with its replica.
    candidates: Vec<(usize, ReplicaId)>,
}

struct Draft {
    shards: Vec<Shard>,
    /// Leaders per node.
    counts: Vec<u64>,
    shares: Vec<Share>,
}

impl Draft {
    fn new(
        placements: &[ShardPlacement],
        leaders: &[Option<NodeId>],
        members: &Members,
        zones: &[Zone],
    ) -> Self {
        let leaders = leaders.iter().map(Option::as_ref).chain(std::iter::repeat(None));
        let shards: Vec<_> = placements
            .iter()
            .zip(leaders)
            .map(|(placement, leader)| shard(placement, leader, members, zones))
            .collect();
        let mut counts = vec![0; members.as_slice().len()];
        let mut electable = vec![0; counts.len()];
        for shard in shards.iter().filter(|shard| shard.leader.is_some()) {
            shard.leader.into_iter().for_each(|node| counts[node] += 1);
            shard.candidates.iter().for_each(|(node, _)| electable[*node] += 1);
        }
        let bins: Vec<_> = members
            .as_slice()
            .iter()
            .zip(electable)
            .map(|(member, electable)| Bin {
                weight: u64::from(member.capacity.hundredths()),
                limit: WHOLE * electable,
            })
            .collect();
        let total = WHOLE * counts.iter().sum::<u64>();
        let shares = fill(&bins, total).into_iter().map(|part| Share::of(part, 1)).collect();
        Self { shards, counts, shares }
    }

    /// Moves one leadership away from the node, over the shortest chain to a node below its bound.
    /// Returns false if no chain exists.
    fn relieve(&mut self, start: usize) -> bool {
        let mut reached: Vec<Option<(usize, usize)>> = vec![None; self.counts.len()];
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            for (number, shard) in self.shards.iter().enumerate() {
                if shard.leader != Some(node) {
                    continue;
                }
                for (next, _) in &shard.candidates {
                    if *next == start || reached[*next].is_some() {
                        continue;
                    }
                    reached[*next] = Some((node, number));
                    if self.counts[*next] < self.shares[*next].bound() {
                        let last = *next;
                        self.apply_chain(&reached, last);
                        return true;
                    }
                    queue.push_back(*next);
                }
            }
        }
        false
    }

    fn apply_chain(&mut self, reached: &[Option<(usize, usize)>], last: usize) {
        let mut node = last;
        while let Some((previous, shard)) = reached[node] {
            self.shards[shard].leader = Some(node);
            self.counts[node] += 1;
            self.counts[previous] -= 1;
            node = previous;
        }
    }
}

fn shard(
    placement: &ShardPlacement,
    leader: Option<&NodeId>,
    members: &Members,
    zones: &[Zone],
) -> Shard {
    let is_up = |node: &&NodeId| !members.is_in_state(node, MemberState::Down);
    // A voter that is about to leave the shard gets no leadership.
    let desired = placement.desired();
    let stays = |node: &NodeId| desired.nodes().is_empty() || desired.contains(node);
    let mut candidates: Vec<_> = placement
        .voters()
        .filter(|voter| !voter.quarantined && stays(&voter.node))
        .filter(|voter| members.is_in_state(&voter.node, MemberState::Active))
        .filter_map(|voter| Some((members.position(&voter.node)?, voter.id)))
        .collect();
    let rank = |(node, _): &(usize, ReplicaId)| zone_rank(zones, &members.as_slice()[*node].zone);
    let best = candidates.iter().map(rank).min();
    candidates.retain(|candidate| Some(rank(candidate)) == best);
    let leader = leader.filter(is_up).and_then(|node| members.position(node));
    Shard { leader, candidates }
}
