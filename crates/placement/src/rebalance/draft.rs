//! The working state of [`desired_placement`](super::desired_placement). Nodes are positions among the
//! members.

use ringfort_types::{NodeId, ShardId, token_range_of_shard};

use crate::member::{MemberState, Members, ReplicationFactor};
use crate::placement::{DesiredNodes, Placement, ShardPlacement};
use crate::ring::Ring;
use crate::share::{Share, fair_shares};

/// A node, as its position among the members.
pub(super) type Position = usize;

pub(super) struct DraftShard {
    /// The old desired nodes that are still members.
    previous: Vec<Position>,
    /// Nodes that have a voter.
    held: Vec<Position>,
    /// The new desired nodes.
    pub(super) desired: Vec<Position>,
    /// All nodes, in the order of the ring.
    preferences: Vec<Position>,
    /// The index of each node in `preferences`.
    rank: Vec<u16>,
}

pub(super) struct DraftNode {
    state: MemberState,
    zone: usize,
    /// The number of replicas that it should hold.
    share: Share,
    /// The number of replicas that it holds in the draft.
    pub(super) count: u64,
    /// Whether the node can take replicas, and had no replica before.
    pub(super) is_newcomer: bool,
}

impl DraftNode {
    fn is_active(&self) -> bool {
        self.state == MemberState::Active
    }

    pub(super) fn has_room(&self) -> bool {
        self.is_active() && self.count < self.share.bound()
    }

    pub(super) fn is_over(&self) -> bool {
        self.count > self.share.bound()
    }

    fn is_fuller(&self, other: &Self) -> bool {
        self.share.is_fuller(self.count, other.share, other.count)
    }
}

pub(super) struct Draft<'a> {
    members: &'a Members,
    pub(super) nodes: Vec<DraftNode>,
    pub(super) shards: Vec<DraftShard>,
    /// Replicas per shard: the replication factor, or the number of nodes if that is smaller.
    replicas: usize,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        placement: &Placement,
        members: &'a Members,
        factor: ReplicationFactor,
    ) -> Self {
        let nodes = draft_nodes(members, factor, placement.shards().len());
        let able = nodes.iter().filter(|node| node.state != MemberState::Draining).count();
        let replicas = factor.get().min(able);
        let mut draft = Self { members, nodes, shards: Vec::new(), replicas };
        let ring = Ring::new(members);
        for (id, shard) in (0..).map(ShardId).zip(placement.shards()) {
            let first = token_range_of_shard(id, placement.shard_count()).first;
            draft.shards.push(draft_shard(shard, members, ring.walk(first)));
        }
        for shard in &draft.shards {
            for node in &shard.previous {
                draft.nodes[*node].is_newcomer = false;
            }
        }
        for shard in 0..draft.shards.len() {
            for node in draft.shards[shard].previous.clone() {
                if draft.may_hold(shard, node) {
                    draft.add(shard, node);
                }
            }
        }
        draft
    }

    pub(super) fn has_active_node(&self) -> bool {
        self.nodes.iter().any(DraftNode::is_active)
    }

    /// Removes nodes until the shard has no more than the replication factor, from the zone with the
    /// most replicas.
    pub(super) fn drop_surplus(&mut self, shard: usize) {
        while self.shards[shard].desired.len() > self.replicas {
            let Some(from) = self.best_source(shard, |node| self.is_crowded(shard, node)) else {
                return;
            };
            self.remove(shard, from);
        }
    }

    /// Adds missing nodes. If no node can take a replica, a draining node keeps the one that it holds.
    pub(super) fn fill(&mut self, shard: usize) {
        while self.shards[shard].desired.len() < self.replicas {
            let Some(node) = self.best_target(shard) else { break };
            self.add(shard, node);
        }
        for node in self.shards[shard].previous.clone() {
            let drafted = &self.shards[shard];
            let stays = drafted.held.contains(&node) && !drafted.desired.contains(&node);
            if stays && drafted.desired.len() < self.replicas {
                self.add(shard, node);
            }
        }
    }

    /// Exchanges replicas that share a zone while that separates a pair.
    pub(super) fn spread(&mut self, shard: usize) {
        while let Some(to) = self.best_target(shard) {
            let separates = |from| self.in_zone_of(shard, from) > self.in_zone_of(shard, to) + 1;
            let from =
                self.best_source(shard, |from| self.is_crowded(shard, from) && separates(from));
            let Some(from) = from else { return };
            self.exchange(shard, from, to);
        }
    }

    /// The node that should receive the next replica of the shard.
    fn best_target(&self, shard: usize) -> Option<Position> {
        let drafted = &self.shards[shard];
        let free = || {
            let order = drafted.preferences.iter().copied();
            order.filter(|node| self.may_hold(shard, *node) && !drafted.desired.contains(node))
        };
        let fewest = free().map(|node| self.in_zone_of(shard, node)).min()?;
        let spread = || free().filter(|node| self.in_zone_of(shard, *node) == fewest);
        let has_room = |node: &Position| {
            let node = &self.nodes[*node];
            node.count < node.share.bound()
        };
        spread()
            .find(|node| drafted.held.contains(node) && has_room(node))
            .or_else(|| spread().find(has_room))
            .or_else(|| {
                let emptier = |best: Position, node: Position| {
                    if self.nodes[best].is_fuller(&self.nodes[node]) { node } else { best }
                };
                spread().reduce(emptier)
            })
    }

    /// Gives nodes that held nothing, or would hold nothing, their share. Returns whether anything
    /// moved.
    pub(super) fn welcome(&mut self) -> bool {
        let mut moved = false;
        for node in &mut self.nodes {
            node.is_newcomer |= node.is_active() && node.count == 0;
        }
        let newcomers = (0..self.nodes.len()).filter(|node| self.nodes[*node].is_newcomer);
        for node in newcomers.collect::<Vec<_>>() {
            let mut wanted: Vec<usize> = (0..self.shards.len()).collect();
            wanted.sort_by_key(|shard| {
                let drafted = &self.shards[*shard];
                (!drafted.held.contains(&node), drafted.rank[node], *shard)
            });
            let (floor, bound) = (self.nodes[node].share.floor(), self.nodes[node].share.bound());
            // A node whose share is below one may hold nothing, and would count as new each time.
            moved |= floor > 0 && self.reclaim(node);
            moved |= self.pull(node, &wanted, bound, DraftNode::is_over);
            moved |= self.pull(node, &wanted, floor, |node| node.count > node.share.floor());
        }
        moved
    }

    /// Gives a node back the shards that it still holds, in place of nodes that have not received them yet. Returns whether anything
    /// moved.
    fn reclaim(&mut self, to: Position) -> bool {
        let mut moved = false;
        for shard in 0..self.shards.len() {
            let is_missed = self.holds(shard, to) && !self.shards[shard].desired.contains(&to);
            let may_give = |from: Position| {
                !self.holds(shard, from)
                    && !self.nodes[from].is_newcomer
                    && self.keeps_spread(shard, from, to)
            };
            if is_missed
                && self.nodes[to].has_room()
                && let Some(from) = self.best_source(shard, may_give)
            {
                self.exchange(shard, from, to);
                moved = true;
            }
        }
        moved
    }

    /// Moves shards to the node until it has `until` replicas, each from a node for which `may_give`
    /// holds. Returns whether anything moved.
    fn pull(
        &mut self,
        to: Position,
        wanted: &[usize],
        until: u64,
        may_give: impl Fn(&DraftNode) -> bool,
    ) -> bool {
        let mut moved = false;
        for shard in wanted.iter().copied() {
            if self.nodes[to].count >= until {
                break;
            }
            if self.shards[shard].desired.contains(&to) {
                continue;
            }
            let may_give = |from| may_give(&self.nodes[from]) && self.keeps_spread(shard, from, to);
            if let Some(from) = self.best_source(shard, may_give) {
                self.exchange(shard, from, to);
                moved = true;
            }
        }
        moved
    }

    /// The node that should give the shard away: first one without a replica, because then no data
    /// moves, then the fullest.
    fn best_source(&self, shard: usize, may_give: impl Fn(Position) -> bool) -> Option<Position> {
        let sources = self.shards[shard].desired.iter().copied().filter(|node| may_give(*node));
        sources.reduce(|first, node| {
            let holds = (self.holds(shard, first), self.holds(shard, node));
            let fuller = self.nodes[node].is_fuller(&self.nodes[first]);
            if holds == (true, false) || holds.0 == holds.1 && fuller { node } else { first }
        })
    }

    /// Whether no zone has more replicas of the shard than the zone of this node.
    fn is_crowded(&self, shard: usize, node: Position) -> bool {
        let mut all = self.shards[shard].desired.iter();
        all.all(|other| self.in_zone_of(shard, *other) <= self.in_zone_of(shard, node))
    }

    /// Whether the node may hold the shard: it is active, or it is down and already has a replica.
    pub(super) fn may_hold(&self, shard: usize, node: Position) -> bool {
        match self.nodes[node].state {
            MemberState::Active => true,
            MemberState::Down => self.shards[shard].held.contains(&node),
            MemberState::Draining => false,
        }
    }

    /// Whether the spread over zones does not become worse if `to` takes the place of `from`.
    pub(super) fn keeps_spread(&self, shard: usize, from: Position, to: Position) -> bool {
        self.nodes[from].zone == self.nodes[to].zone
            || self.in_zone_of(shard, to) < self.in_zone_of(shard, from)
    }

    /// Whether the node has a voter of the shard.
    pub(super) fn holds(&self, shard: usize, node: Position) -> bool {
        self.shards[shard].held.contains(&node)
    }

    /// The node's rank among the shard's preferences. 0 is the first.
    pub(super) fn rank(&self, shard: usize, node: Position) -> u16 {
        self.shards[shard].rank[node]
    }

    /// The number of replicas of the shard in the node's zone.
    fn in_zone_of(&self, shard: usize, node: Position) -> usize {
        let zone = self.nodes[node].zone;
        self.shards[shard].desired.iter().filter(|other| self.nodes[**other].zone == zone).count()
    }

    /// Moves the shard from one node to another.
    pub(super) fn exchange(&mut self, shard: usize, from: Position, to: Position) {
        self.remove(shard, from);
        self.add(shard, to);
    }

    fn add(&mut self, shard: usize, node: Position) {
        self.shards[shard].desired.push(node);
        self.nodes[node].count += 1;
    }

    fn remove(&mut self, shard: usize, node: Position) {
        self.shards[shard].desired.retain(|other| *other != node);
        self.nodes[node].count -= 1;
    }

    pub(super) fn into_desired(self) -> Vec<DesiredNodes> {
        let members = self.members.as_slice();
        let id = |node: &Position| members[*node].id.clone();
        self.shards.iter().map(|shard| DesiredNodes::new(shard.desired.iter().map(id))).collect()
    }
}

fn draft_nodes(members: &Members, factor: ReplicationFactor, shards: usize) -> Vec<DraftNode> {
    let members = members.as_slice();
    let mut zones: Vec<_> = members.iter().map(|member| &member.zone).collect();
    zones.sort_unstable();
    zones.dedup();
    let zone = |member: &crate::Member| zones.partition_point(|zone| **zone < member.zone);
    let able: Vec<_> = members
        .iter()
        .map(|member| {
            (member.state != MemberState::Draining).then(|| (member.capacity, zone(member)))
        })
        .collect();
    let shares = fair_shares(&able, factor.get(), shards);
    members
        .iter()
        .zip(shares)
        .map(|(member, share)| DraftNode {
            state: member.state,
            zone: zone(member),
            share,
            count: 0,
            is_newcomer: member.state == MemberState::Active,
        })
        .collect()
}

fn draft_shard(
    shard: &ShardPlacement,
    members: &Members,
    preferences: Vec<Position>,
) -> DraftShard {
    let mut rank = vec![0; preferences.len()];
    for (place, node) in (0..).zip(&preferences) {
        rank[*node] = place;
    }
    let position = |node: &NodeId| members.position(node);
    DraftShard {
        previous: shard.desired().nodes().iter().filter_map(position).collect(),
        held: shard.voters().filter_map(|voter| position(&voter.node)).collect(),
        desired: Vec::new(),
        preferences,
        rank,
    }
}
