//! The formation record, and everything that follows from it.
//!
//! The record is decided once, by one proposer, and stored in `identity.json` of every founder. It determines which
//! groups a founder creates at its first start, with which replica ids and voters. The founders therefore need no further
//! coordination, and the catalog starts with records that all of them can compute.

use std::collections::BTreeMap;

use ringfort_placement::{Capacity, Member, MemberState, Members, Placement, ShardPlacement, Zone};
use ringfort_raft::Configuration;
use ringfort_types::{
    ClusterId, GroupId, Incarnation, NODE_NUMBER_MAX, NodeId, NodeNumber, ReplicaId, ShardId,
};

use super::settings::{ClusterSettings, SettingsError};

/// The maximum number of founders.
pub const FOUNDERS_MAX: usize = 256;
/// The maximum length of an address or a zone.
pub const TEXT_BYTES_MAX: usize = 512;
/// The maximum number of voters of the catalog.
const CATALOG_VOTERS_MAX: usize = 5;
/// The counter in the ids of initial replicas.
const INITIAL_COUNTER: u64 = 1;

/// Identifies a node together with its data directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName {
    pub id: NodeId,
    /// Identifies the data directory.
    pub incarnation: Incarnation,
}

/// The properties of a node that the cluster stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// The node's id and incarnation.
    pub name: NodeName,
    /// The address for other nodes, as `host:port`.
    pub peer: String,
    /// The address for clients, as `host:port`.
    pub client: String,
    /// The node's failure domain.
    pub zone: Zone,
    /// The node's weight in the placement.
    pub capacity: Capacity,
}

/// The addresses of a node, as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The address for other nodes.
    pub peer: String,
    /// The address for clients.
    pub client: String,
}

impl Addresses {
    /// Checks addresses from another node. Returns `None` if the first is empty or one is too long.
    #[must_use]
    pub fn parse(peer: String, client: String) -> Option<Self> {
        let is_valid = !peer.is_empty() && peer.len().max(client.len()) <= TEXT_BYTES_MAX;
        is_valid.then_some(Self { peer, client })
    }
}

/// The result of the formation of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormationRecord {
    pub cluster_id: ClusterId,
    /// The initial settings.
    pub settings: ClusterSettings,
    /// The founders, sorted by id. A founder's index is its node number.
    pub founders: Vec<NodeInfo>,
    /// The cluster was a single node of a version without a catalog. Its replica of shard `s` has the id `s + 1`.
    pub from_single_node: bool,
}

/// Why a formation record is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The settings are out of range.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The number of founders is out of range.
    #[error("a cluster must have 1 to {FOUNDERS_MAX} founders; got {0}")]
    Founders(usize),
    /// The founders are not sorted by id, or two have the same id.
    #[error("founder {0} is duplicate or out of order")]
    Order(NodeId),
    /// Two founders have the same incarnation.
    #[error("two founders have the incarnation {0}")]
    Incarnation(Incarnation),
    /// A cluster that was a single node has several founders.
    #[error("a cluster that was a single node must have one founder; got {0}")]
    NotSingle(usize),
    /// An address or a zone has an invalid length.
    #[error(
        "founder {0} has no peer address, or an address or zone of more than {TEXT_BYTES_MAX} bytes"
    )]
    Text(NodeId),
}

/// A group that a founder has held since the cluster was formed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialGroup {
    /// The founder's replica.
    pub replica: ReplicaId,
    /// The initial configuration of the group.
    pub configuration: Configuration,
}

/// The initial groups of one founder.
pub type InitialGroups = BTreeMap<GroupId, InitialGroup>;

impl FormationRecord {
    /// Creates a record. The founders can be in any order.
    ///
    /// # Errors
    /// See [`FormationRecord::check`].
    pub fn new(
        cluster_id: ClusterId,
        settings: ClusterSettings,
        mut founders: Vec<NodeInfo>,
    ) -> Result<Self, RecordError> {
        founders.sort_by(|a, b| a.name.cmp(&b.name));
        let record = Self { cluster_id, settings, founders, from_single_node: false };
        record.check()?;
        Ok(record)
    }

    /// Checks a record from another node or from a file.
    ///
    /// # Errors
    /// The settings are out of range, or the founders are too many, not sorted, duplicate or have too long texts.
    pub fn check(&self) -> Result<(), RecordError> {
        self.settings.check()?;
        let count = self.founders.len();
        if count == 0 || count > FOUNDERS_MAX {
            return Err(RecordError::Founders(count));
        }
        if self.from_single_node && count != 1 {
            return Err(RecordError::NotSingle(count));
        }
        if let Some(pair) = self.founders.windows(2).find(|pair| pair[0].name.id >= pair[1].name.id)
        {
            return Err(RecordError::Order(pair[1].name.id.clone()));
        }
        let mut incarnations: Vec<_> =
            self.founders.iter().map(|founder| founder.name.incarnation).collect();
        incarnations.sort_unstable();
        if let Some(pair) = incarnations.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(RecordError::Incarnation(pair[0]));
        }
        match self.founders.iter().find(|founder| !founder.has_valid_texts()) {
            Some(founder) => Err(RecordError::Text(founder.name.id.clone())),
            None => Ok(()),
        }
    }

    /// The founder with this id, and its number.
    #[must_use]
    pub fn founder(&self, id: &NodeId) -> Option<(NodeNumber, &NodeInfo)> {
        self.numbered().find(|(_, founder)| founder.name.id == *id)
    }

    /// The number of a node. `None` if it is not a founder, or has another incarnation than the founder of its id.
    #[must_use]
    pub fn number_of(&self, name: &NodeName) -> Option<NodeNumber> {
        let (number, founder) = self.founder(&name.id)?;
        (founder.name == *name).then_some(number)
    }

    /// All founders, with their numbers.
    pub fn numbered(&self) -> impl Iterator<Item = (NodeNumber, &NodeInfo)> {
        (0..=NODE_NUMBER_MAX).map(NodeNumber).zip(&self.founders)
    }

    /// The founders, converted for the placement functions.
    #[must_use]
    pub fn members(&self) -> Members {
        let members = self.founders.iter().map(|founder| founder.member(MemberState::Active));
        // `check` excludes duplicate ids.
        Members::new(members).unwrap_or_default()
    }

    /// The initial voters of the catalog: 1, 3 or 5 founders, taken from the zones in turn, by id. If there are at least
    /// three zones, the catalog survives the loss of any one.
    #[must_use]
    pub fn catalog_voters(&self) -> Vec<ReplicaId> {
        let mut per_zone = BTreeMap::new();
        let mut founders = Vec::new();
        for (number, founder) in self.numbered() {
            let turn = per_zone.entry(&founder.zone).or_insert(0);
            *turn += 1;
            founders.push((*turn, number));
        }
        founders.sort_unstable();
        if per_zone.len() > 2 {
            // Three voters in one zone would be a majority of five.
            founders.retain(|(turn, _)| *turn <= 2);
        }
        let count = founders.len().min(CATALOG_VOTERS_MAX);
        let odd = if count.is_multiple_of(2) { count - 1 } else { count };
        let replica = |(_, number)| ReplicaId::new(INITIAL_COUNTER, number);
        let mut voters: Vec<_> = founders.into_iter().take(odd).map(replica).collect();
        voters.sort_unstable();
        voters
    }

    /// The initial placement of all shards.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let mut replicas = 0;
        let placement = Placement::initial(
            self.settings.shards,
            &self.members(),
            self.settings.replication_factor,
            |node| {
                // A single node has one replica per shard, so this counts the shards.
                replicas += 1;
                match self.founder(node) {
                    Some(_) if self.from_single_node => ReplicaId(replicas),
                    Some((number, _)) => ReplicaId::new(INITIAL_COUNTER, number),
                    None => ReplicaId::default(),
                }
            },
        );
        // This cannot fail: `check` requires a founder, and all founders are active.
        placement.unwrap_or_default()
    }

    /// The groups that a founder creates at its first start.
    ///
    /// The result is frozen, and so is everything that it depends on. It is computed again at each start,
    /// because a group whose store was never flushed takes its voters from here.
    #[must_use]
    pub fn initial_groups(&self, founder: NodeNumber) -> InitialGroups {
        let placement = self.placement();
        let shards = (0..).map(ShardId).zip(placement.shards());
        let of_shard = |(shard, placement): (ShardId, &ShardPlacement)| {
            let voters = placement.voters().map(|voter| voter.id).collect();
            (GroupId::of_shard(shard), voters)
        };
        let catalog = (GroupId::CATALOG, self.catalog_voters());
        let groups = std::iter::once(catalog).chain(shards.map(of_shard));
        let held = groups.filter_map(|(group, voters): (_, Vec<ReplicaId>)| {
            let replica = *voters.iter().find(|voter| voter.node() == founder)?;
            let configuration = Configuration::initial(voters);
            Some((group, InitialGroup { replica, configuration }))
        });
        held.collect()
    }
}

impl NodeInfo {
    /// Converts the node for the placement functions.
    #[must_use]
    pub fn member(&self, state: MemberState) -> Member {
        let Self { name, zone, capacity, .. } = self;
        Member { id: name.id.clone(), zone: zone.clone(), capacity: *capacity, state }
    }

    /// The node's addresses.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        Addresses { peer: self.peer.clone(), client: self.client.clone() }
    }

    /// Whether the addresses and the zone have a valid length.
    pub(super) fn has_valid_texts(&self) -> bool {
        let is_short = |text: &str| text.len() <= TEXT_BYTES_MAX;
        !self.peer.is_empty()
            && is_short(&self.peer)
            && is_short(&self.client)
            && is_short(&self.zone.0)
    }
}
