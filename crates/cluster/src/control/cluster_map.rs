//! The cluster map: nodes, shards and settings at one epoch of the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringfort_placement::{MemberState, Members, Replica, ShardPlacement, Zone, zone_rank};
use ringfort_request::quota::Quotas;
use ringfort_types::{ClusterId, Epoch, GroupId, NodeId, NodeNumber, ReplicaId, ShardId};

use super::formation_record::{Addresses, NodeInfo, NodeName};
use super::settings::ClusterSettings;
use super::sites::{SiteSettings, Timing};

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapMember {
    pub number: NodeNumber,
    /// Id, incarnation, addresses, zone and capacity. The addresses are those that the node announces; they may be
    /// newer than its record.
    pub info: NodeInfo,
    /// The address for other nodes according to the node's record.
    pub recorded: String,
    /// Whether the node can receive replicas.
    pub state: MemberState,
    /// The node is new, and has not yet received all replicas that it should hold.
    pub is_joining: bool,
    /// The node has been down for too long: see [`ClusterMap::vacated`].
    pub is_given_up: bool,
    /// An operator has asked that the node leads no group. It keeps its replicas and its votes.
    pub is_cordoned: bool,
}

/// Nodes, shards and settings at one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMap {
    epoch: Epoch,
    cluster_id: ClusterId,
    settings: ClusterSettings,
    sites: SiteSettings,
    quotas: Arc<Quotas>,
    needs_identity: bool,
    members: BTreeMap<NodeNumber, MapMember>,
    left: BTreeMap<NodeNumber, NodeName>,
    numbers: BTreeMap<NodeId, NodeNumber>,
    catalog: ShardPlacement,
    shards: Vec<ShardPlacement>,
}

/// Why records do not form a valid map.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MapError {
    /// Two nodes have the same id.
    #[error("two members have the node id {0}")]
    Twice(NodeId),
    /// The number of shards does not match the settings.
    #[error("the catalog has {found} shards; the settings require {expected}")]
    Shards {
        /// Shards in the catalog.
        found: usize,
        /// Shards according to the settings.
        expected: u32,
    },
    /// A replica is on an unknown node, or on another node than its id says.
    #[error("replica {replica} of group {group} is not on the member that its id names")]
    Replica { group: GroupId, replica: ReplicaId },
}

impl ClusterMap {
    /// Creates a map. `left` contains the removed nodes. Placements name them as [`NodeId::removed`] does. `shards`
    /// are in order.
    ///
    /// # Errors
    /// The arguments contradict each other.
    pub fn new(
        epoch: Epoch,
        cluster_id: ClusterId,
        settings: ClusterSettings,
        members: Vec<MapMember>,
        left: BTreeMap<NodeNumber, NodeName>,
        catalog: ShardPlacement,
        shards: Vec<ShardPlacement>,
    ) -> Result<Self, MapError> {
        let mut numbers = BTreeMap::new();
        for member in &members {
            let id = &member.info.name.id;
            if numbers.insert(id.clone(), member.number).is_some() {
                return Err(MapError::Twice(id.clone()));
            }
        }
        let members = members.into_iter().map(|member| (member.number, member)).collect();
        let map = Self {
            epoch,
            cluster_id,
            settings,
            sites: SiteSettings::default(),
            quotas: Arc::default(),
            needs_identity: false,
            members,
            left,
            numbers,
            catalog,
            shards,
        };
        map.check()?;
        Ok(map)
    }

    /// Returns this map with other definitions of quotas.
    #[must_use]
    pub fn with_quotas(self, quotas: Arc<Quotas>) -> Self {
        Self { quotas, ..self }
    }

    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    fn check(&self) -> Result<(), MapError> {
        let (found, expected) = (self.shards.len(), self.settings.shards);
        if expected == 0 || u32::try_from(found) != Ok(expected) {
            return Err(MapError::Shards { found, expected });
        }
        for (group, placement) in self.groups() {
            let is_elsewhere = |replica: &&Replica| {
                self.name_of(replica.id.node()).as_ref() != Some(&replica.node)
            };
            if let Some(replica) = placement.replicas().iter().find(is_elsewhere) {
                return Err(MapError::Replica { group, replica: replica.id });
            }
        }
        Ok(())
    }

    /// This map at a later epoch, with new placements of some groups. Their replicas must be on the nodes that their ids name. `None` if a
    /// group does not exist.
    pub(super) fn with_groups(
        &self,
        epoch: Epoch,
        groups: Vec<(GroupId, ShardPlacement)>,
    ) -> Option<Self> {
        let mut map = Self { epoch, ..self.clone() };
        for (group, placement) in groups {
            match group.shard() {
                None => map.catalog = placement,
                Some(shard) => *map.shards.get_mut(usize::try_from(shard.0).ok()?)? = placement,
            }
        }
        Some(map)
    }

    /// Replaces the addresses of a node.
    pub(super) fn with_addresses(mut self, number: NodeNumber, addresses: &Addresses) -> Self {
        if let Some(member) = self.members.get_mut(&number) {
            member.info.peer.clone_from(&addresses.peer);
            member.info.client.clone_from(&addresses.client);
        }
        self
    }

    pub(super) fn with_sites(self, sites: SiteSettings) -> Self {
        Self { sites, ..self }
    }

    /// Sets whether authentication is on.
    pub(super) fn with_identities(self, needs_identity: bool) -> Self {
        Self { needs_identity, ..self }
    }

    /// Whether authentication is on.
    #[must_use]
    pub fn needs_identity(&self) -> bool {
        self.needs_identity
    }

    /// The epoch of the map.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// The settings of the cluster.
    #[must_use]
    pub fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// The settings for several sites.
    #[must_use]
    pub fn sites(&self) -> &SiteSettings {
        &self.sites
    }

    /// The timeouts in use. Those in [`Self::settings`] are from the formation.
    #[must_use]
    pub fn timing(&self) -> Timing {
        let ClusterSettings { heartbeat, election_timeout, .. } = self.settings;
        self.sites.timing.unwrap_or(Timing { heartbeat, election_timeout })
    }

    /// The zones of all nodes.
    #[must_use]
    pub fn zones(&self) -> BTreeSet<&Zone> {
        self.members().map(|member| &member.info.zone).collect()
    }

    /// The nodes whose replicas are not rebuilt until an operator drains them, because their whole zone is down. Copying a zone would
    /// flood the links between the others. A zone of one node is a node like any other.
    #[must_use]
    pub fn in_lost_zones(&self, is_down: impl Fn(NodeNumber) -> bool) -> BTreeSet<NodeNumber> {
        let mut zones = BTreeMap::<_, Vec<_>>::new();
        for member in self.members() {
            zones.entry(&member.info.zone).or_default().push(member);
        }
        let has_several = zones.len() > 1;
        let lost = zones.into_values().filter(|members| {
            has_several && members.len() > 1 && members.iter().all(|member| is_down(member.number))
        });
        let waiting = lost.flatten().filter(|member| member.state != MemberState::Draining);
        waiting.map(|member| member.number).collect()
    }

    /// The [rank](zone_rank) of a node's zone for leaders; lower is better. A removed node counts as one in a zone that is not listed.
    #[must_use]
    pub fn leader_rank(&self, node: NodeNumber) -> usize {
        let zones = &self.sites.leader_zones;
        self.member(node).map_or(zones.len(), |member| zone_rank(zones, &member.info.zone))
    }

    /// All nodes, sorted by number.
    pub fn members(&self) -> impl Iterator<Item = &MapMember> {
        self.members.values()
    }

    /// The node with this number.
    #[must_use]
    pub fn member(&self, number: NodeNumber) -> Option<&MapMember> {
        self.members.get(&number)
    }

    /// The removed nodes.
    #[must_use]
    pub fn left(&self) -> &BTreeMap<NodeNumber, NodeName> {
        &self.left
    }

    /// The name by which placements refer to a node, which may have been removed. `None` if no node ever had this number.
    #[must_use]
    pub fn name_of(&self, number: NodeNumber) -> Option<NodeId> {
        let member = self.member(number).map(|member| member.info.name.id.clone());
        member.or_else(|| self.left.get(&number).map(|name| name.id.removed(number)))
    }

    /// The node with this id.
    #[must_use]
    pub fn member_by_id(&self, id: &NodeId) -> Option<&MapMember> {
        self.member(*self.numbers.get(id)?)
    }

    /// The nodes whose replicas are rebuilt elsewhere: those that are given up, as long as enough other nodes remain for all copies.
    /// Otherwise a dead node keeps its place, because giving it up would only lower the number of copies.
    #[must_use]
    pub fn vacated(&self) -> BTreeSet<NodeNumber> {
        let active = || self.members().filter(|member| member.state == MemberState::Active);
        let spare = active().count().saturating_sub(self.settings.replication_factor.get());
        let mut given_up: Vec<_> = active().filter(|member| member.is_given_up).collect();
        if (1..given_up.len()).contains(&spare) {
            // A node that was vacated earlier must not take the place of one that failed later.
            given_up.sort_by_cached_key(|member| {
                self.shards.iter().any(|shard| shard.desired().contains(&member.info.name.id))
            });
        }
        given_up.into_iter().map(|member| member.number).take(spare).collect()
    }

    /// Whether a member is being drained, and has no replica left.
    #[must_use]
    pub fn is_drained(&self, number: NodeNumber) -> bool {
        let mut replicas = self.groups().flat_map(|(_, placement)| placement.replicas());
        self.member(number).is_some_and(|member| member.state == MemberState::Draining)
            && !replicas.any(|replica| replica.id.node() == number)
    }

    /// The nodes, converted for the placement functions. Those that are [vacated](Self::vacated) count as draining.
    #[must_use]
    pub fn placement_members(&self) -> Members {
        let vacated = self.vacated();
        self.members_as(|member| match vacated.contains(&member.number) {
            true => MemberState::Draining,
            false => member.state,
        })
    }

    /// The nodes, converted for the placement functions, each in the state that a function gives it.
    pub fn members_as(&self, state: impl Fn(&MapMember) -> MemberState) -> Members {
        // Duplicate ids were excluded in `new`.
        Members::new(self.members().map(|member| member.info.member(state(member))))
            .unwrap_or_default()
    }

    /// Whether a group has fewer voters that can be relied on than desired nodes.
    pub(super) fn lacks_replicas(&self, placement: &ShardPlacement) -> bool {
        let works = |voter: &&Replica| {
            !voter.quarantined && self.member(voter.id.node()).is_some_and(|node| !node.is_given_up)
        };
        placement.voters().filter(works).count() < placement.desired().nodes().len()
    }

    /// The nodes, converted for the placement functions, with those that do not respond as such.
    pub(super) fn living_members(&self, is_silent: impl Fn(NodeNumber) -> bool) -> Members {
        self.members_as(|member| match is_silent(member.number) {
            true => MemberState::Down,
            false => member.state,
        })
    }

    /// Whether a group has no majority of intact voters on members that are not down.
    pub(crate) fn lacks_majority(
        &self,
        group: &ShardPlacement,
        is_down: impl Fn(NodeNumber) -> bool,
    ) -> bool {
        let intact = group.voters().filter(|voter| !voter.quarantined).map(|voter| voter.id.node());
        let up = intact.filter(|node| self.member(*node).is_some() && !is_down(*node));
        up.count() * 2 <= group.voters().count()
    }

    /// All shards, in order.
    #[must_use]
    pub fn shards(&self) -> &[ShardPlacement] {
        &self.shards
    }

    /// All groups, in order: the catalog's, then those of the shards.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, &ShardPlacement)> {
        (0..).map(GroupId).zip(std::iter::once(&self.catalog).chain(&self.shards))
    }

    /// The catalog's own group.
    #[must_use]
    pub fn catalog(&self) -> &ShardPlacement {
        &self.catalog
    }

    /// The placement of a group, or `None` if the group does not exist.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<&ShardPlacement> {
        match group.shard() {
            None => Some(&self.catalog),
            Some(shard) => self.shard(shard),
        }
    }

    /// The placement of a shard, or `None` if the shard does not exist.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> Option<&ShardPlacement> {
        self.shards.get(usize::try_from(shard.0).ok()?)
    }

    /// The replicas of a shard. Empty if the shard does not exist.
    #[must_use]
    pub fn replicas(&self, shard: ShardId) -> &[Replica] {
        self.shard(shard).map_or(&[], ShardPlacement::replicas)
    }
}
