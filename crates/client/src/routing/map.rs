//! The client's copy of the shard map, and the choice of a node by it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfort_request::status::{ReplicaView, ShardView, Standing};
use ringfort_retry::Routes;
use ringfort_types::{
    Epoch, Key, Monotonic, NamespaceId, NodeNumber, ReplicaId, ShardId, Term, shard_of_token,
};

use super::node::{Node, Status};
use super::standing::{Cluster, MapDocument};
use crate::endpoint::Endpoint;
use crate::routing::node_address::NodeAddress;

/// A node is near if its round trip is at most twice that of the nearest one, and this.
const NEAR_SLACK: Duration = Duration::from_millis(2);

/// The nodes and leaders that a client knows.
pub(super) struct Map {
    /// The id in the first map. Empty if no map was received yet.
    cluster_id: String,
    standing: Standing,
    routes: Routes,
    /// The number of shards. 0 if no map was received yet.
    pub(super) shards: u32,
    /// The given endpoints, at least one.
    seeds: Vec<Arc<Node>>,
    node_address: Option<NodeAddress>,
    /// The nodes of the cluster with their ids. Empty behind routers.
    pub(super) members: Vec<(String, Arc<Node>)>,
    by_number: BTreeMap<NodeNumber, Arc<Node>>,
    /// The members are in several zones.
    has_zones: bool,
    /// Spreads the calls that any node can serve.
    turn: usize,
}

/// Why a received map is not used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unusable {
    #[error("the map has no shards")]
    Empty,
    #[error("the map has the older epoch {0}")]
    Older(u64),
    #[error("the node belongs to another cluster, {0:?}; restart this program to use that one")]
    Foreign(String),
}

/// The attempts of a call since its last pause. Each node gets at most one of them.
#[derive(Default)]
pub(super) struct Round {
    pub(super) tried: Vec<Arc<Node>>,
    /// How many of the nodes responded with a refusal.
    pub(super) refusals: usize,
    /// How many of them disagree with this client about TLS.
    pub(super) mismatches: usize,
    /// A request was sent and got no response.
    pub(super) has_lost: bool,
    /// The longest pause that a node asked for.
    pub(super) retry_after: Option<Duration>,
}

impl Round {
    pub(super) fn has_tried(&self, node: &Arc<Node>) -> bool {
        self.tried.iter().any(|tried| Arc::ptr_eq(tried, node))
    }

    fn find<'a>(
        &self,
        mut nodes: impl Iterator<Item = &'a Arc<Node>>,
        is_fit: impl Fn(&mut Status) -> bool,
    ) -> Option<Arc<Node>> {
        nodes.find(|node| !self.has_tried(node) && is_fit(&mut node.status())).cloned()
    }
}

impl Map {
    pub(super) fn new(seeds: Vec<Arc<Node>>, node_address: Option<NodeAddress>) -> Self {
        Self {
            cluster_id: String::new(),
            standing: Standing::default(),
            // The seed is for pauses, which these routes do not choose.
            routes: Routes::new(None, 0),
            shards: 0,
            seeds,
            node_address,
            members: Vec::new(),
            by_number: BTreeMap::new(),
            has_zones: false,
            turn: 0,
        }
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        (self.shards > 0).then(|| self.routes.epoch().0)
    }

    /// The members, and then the given endpoints that are none of them.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        let members = self.members.iter().map(|(_, node)| node);
        members.chain(self.seeds.iter().filter(|seed| self.id_of(seed).is_none()))
    }

    pub(super) fn id_of(&self, node: &Arc<Node>) -> Option<&String> {
        self.members.iter().find(|(_, member)| Arc::ptr_eq(member, node)).map(|(id, _)| id)
    }

    /// Whether an endpoint may belong to another cluster.
    pub(super) fn has_strangers(&self) -> bool {
        self.seeds.len() > 1 && self.seeds.iter().any(|seed| self.id_of(seed).is_none())
    }

    /// Forgets its cluster if the one of a received map has taken its place.
    pub(super) fn follow(&mut self, id: &str, standing: Standing) {
        let known = Cluster { id: &self.cluster_id, standing: &self.standing };
        if id != known.id && (Cluster { id, standing: &standing }).succeeds(&known) {
            for seed in &self.seeds {
                let mut status = seed.status();
                status.is_foreign =
                    std::mem::take(&mut status.is_familiar) || self.id_of(seed).is_some();
            }
            *self = Self::new(std::mem::take(&mut self.seeds), self.node_address.take());
        }
        if id == self.cluster_id || self.cluster_id.is_empty() {
            self.standing = standing;
        }
    }

    pub(super) fn is_any_up(&self) -> bool {
        self.nodes().any(|node| node.status().is_up())
    }

    pub(super) fn shard_of(&self, key: &Key) -> Option<ShardId> {
        (self.shards > 0).then(|| shard_of_token(key.token(NamespaceId::default()), self.shards))
    }

    pub(super) fn leader(&self, shard: ShardId) -> Option<&Arc<Node>> {
        self.by_number.get(&self.routes.leader(shard)?.node())
    }

    pub(super) fn forget_leader(&mut self, shard: ShardId) {
        if let Some(leader) = self.routes.leader(shard) {
            self.routes.handle_not_leader(shard, leader, None);
        }
    }

    /// A near node for a stale read: the leader of its shard, or else a replica, or else any. `None` in a cluster of one zone, and without
    /// health checks.
    pub(super) fn near(
        &mut self,
        now: Monotonic,
        shard: Option<ShardId>,
        round: &Round,
    ) -> Option<Arc<Node>> {
        if !self.has_zones {
            return None;
        }
        self.turn = self.turn.wrapping_add(1);
        let members = || rotated(&self.members, self.turn).map(|(_, node)| node);
        let time = |status: &Status| status.round_trip.filter(|_| status.is_up());
        let least = members().filter_map(|node| time(&node.status())).min()?;
        let is_near = |status: &mut Status| {
            time(status).is_some_and(|time| time <= 2 * least + NEAR_SLACK) && status.admit(now)
        };
        let leader = shard.and_then(|shard| self.leader(shard));
        let replicas = shard.into_iter().flat_map(|shard| self.routes.replicas(shard));
        let replicas = replicas.filter_map(|replica| self.by_number.get(&replica.node()));
        round.find(leader.into_iter().chain(replicas).chain(members()), is_near)
    }

    /// The healthiest node that the round has not tried. If all nodes are down, there is one only with `tries_down`.
    pub(super) fn any(
        &mut self,
        now: Monotonic,
        round: &Round,
        tries_down: bool,
    ) -> Option<Arc<Node>> {
        self.turn = self.turn.wrapping_add(usize::from(round.tried.is_empty()));
        let members = || rotated(&self.members, self.turn).map(|(_, node)| node);
        // The given endpoints may have left the cluster, but they may also be the only way into it.
        let is_member_up = || members().any(|node| !node.status().breaker.is_open());
        let seeds = if round.refusals > 0 && is_member_up() { &[] } else { &self.seeds[..] };
        let seeds = || rotated(seeds, self.turn);
        let is_sound = |status: &mut Status| !status.is_suspect(now) && status.admit(now);
        let is_last_resort = || tries_down && !self.is_any_up();
        round
            .find(members(), is_sound)
            .or_else(|| round.find(members(), |status| status.admit(now)))
            .or_else(|| round.find(seeds(), is_sound))
            .or_else(|| round.find(seeds(), |status| status.admit(now)))
            .or_else(|| round.find(members().chain(seeds()), |status| status.is_up()))
            .or_else(|| {
                is_last_resort()
                    .then(|| round.find(seeds().chain(members()), |status| !status.is_foreign))?
            })
    }

    /// Applies a received map. Without `dials_members`, calls stay with the given endpoints.
    pub(super) fn take(
        &mut self,
        cluster: &MapDocument,
        dials_members: bool,
    ) -> Result<(), Unusable> {
        let id = &cluster.cluster_id;
        if !self.cluster_id.is_empty() && *id != self.cluster_id {
            return Err(Unusable::Foreign(id.clone()));
        }
        if cluster.shards.is_empty() {
            return Err(Unusable::Empty);
        }
        if Some(cluster.epoch) < self.epoch() {
            return Err(Unusable::Older(cluster.epoch));
        }
        if self.cluster_id.is_empty() {
            self.cluster_id.clone_from(id);
        }
        let placed = cluster.shards.iter().map(|shard| &shard.replicas[..]);
        let describe = |replica: &ReplicaView| (ReplicaId(replica.id), true);
        if self.routes.handle_replicas(Epoch(cluster.epoch), placed, describe) {
            self.shards = u32::try_from(cluster.shards.len()).unwrap_or(0);
        }
        for shard in &cluster.shards {
            self.take_leader(shard);
        }
        if dials_members {
            self.take_members(cluster);
        }
        Ok(())
    }

    fn take_leader(&mut self, shard: &ShardView) {
        let id = ShardId(shard.shard);
        let known = self.routes.term(id);
        let term = shard.term.map_or(known, Term);
        let leads = |replica: &&ReplicaView| shard.leader.as_ref() == Some(&replica.node);
        if let Some(leader) = shard.replicas.iter().find(leads).filter(|_| term >= known) {
            self.forget_leader(id);
            self.routes.handle_leader(id, ReplicaId(leader.id), term);
        }
    }

    fn take_members(&mut self, cluster: &MapDocument) {
        let replicas = cluster.shards.iter().flat_map(|shard| &shard.replicas);
        let numbers: BTreeMap<_, _> =
            replicas.map(|replica| (&replica.node, ReplicaId(replica.id).node())).collect();
        let (mut members, mut by_number) = (Vec::new(), BTreeMap::new());
        for member in &cluster.nodes {
            let chosen = self.node_address.as_ref().map(|address| address.of(&member.id));
            // A node without replicas is joining or leaving.
            if let Some(number) = numbers.get(&member.id)
                && let Some(node) = self.node_at(chosen.as_ref().unwrap_or(&member.client))
            {
                by_number.insert(*number, Arc::clone(&node));
                members.push((member.id.clone(), node));
            }
        }
        (self.members, self.by_number) = (members, by_number);
        self.has_zones = cluster.nodes.windows(2).any(|pair| pair[0].zone != pair[1].zone);
    }

    /// The node at an address, with its connections and health if it is known. `None`: the address is malformed.
    fn node_at(&self, address: &str) -> Option<Arc<Node>> {
        let first = &self.seeds[0].pool;
        // The scheme is that of the given endpoints, whatever the map says.
        let endpoint = address.parse::<Endpoint>().ok()?.with_scheme_of(first.endpoint());
        let known = self.nodes().find(|node| *node.pool.endpoint() == endpoint).cloned();
        known.or_else(|| Some(Node::new(Arc::new(first.sibling(endpoint)?))))
    }
}

/// All items, beginning with the one whose turn it is.
pub(super) fn rotated<T>(items: &[T], turn: usize) -> impl Iterator<Item = &T> {
    let (before, after) = items.split_at(turn % items.len().max(1));
    after.iter().chain(before)
}
