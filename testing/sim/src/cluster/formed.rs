//! The cluster as its formation leaves it. The formation itself has a simulator of its own in the tests of the `node`
//! crate.

use ringfort_cluster::control::{
    BalancerSettings, ClusterSettings, FormationRecord, NodeInfo, NodeName, ReadsBy,
};
use ringfort_node::host::{Capacity, ReplicationFactor, Zone};
use ringfort_raft::{Reads, Settings};
use ringfort_types::{ClusterId, FeatureLevel, Incarnation, NodeId};

/// The id of every simulated cluster.
pub(super) const CLUSTER: ClusterId = ClusterId(0x51);

/// The record of the formation, and where it places the groups.
#[derive(Clone, Debug)]
pub(super) struct Formed {
    pub(super) record: FormationRecord,
    /// By shard, the nodes with a replica.
    pub(super) holders: Vec<Vec<usize>>,
}

impl Formed {
    /// Forms a cluster with this number of nodes. It has the level of the previous release until all nodes have run together.
    ///
    /// # Panics
    /// No cluster can have these settings.
    pub(super) fn new(nodes: usize, replicas: usize, shards: u32, raft: &Settings) -> Self {
        let factor = u8::try_from(replicas).expect("a few replicas");
        let settings = ClusterSettings {
            shards,
            replication_factor: ReplicationFactor::new(factor).expect("one, three or five"),
            heartbeat: raft.heartbeat,
            election_timeout: raft.election_timeout,
            reads: match raft.reads {
                Reads::Lease => ReadsBy::Lease,
                Reads::Index => ReadsBy::ReadIndex,
            },
            feature_level: FeatureLevel::FLOOR,
            balancer: BalancerSettings::default(),
            keyspace_events: 0,
        };
        // Ids of equal length are in the order of their numbers.
        let first = if nodes > 10 { 100 } else { 0 };
        let founders = (0..nodes).map(|number| node_info(first + number, number)).collect();
        let record = FormationRecord::new(CLUSTER, settings, founders)
            .expect("founders have names of their own");
        Self::of(record)
    }

    fn of(record: FormationRecord) -> Self {
        let placement = record.placement();
        let node = |id: ringfort_types::ReplicaId| usize::from(id.node().0);
        let holders = placement.shards().iter();
        let holders = holders.map(|shard| shard.voters().map(|voter| node(voter.id)).collect());
        let holders = holders.collect();
        Self { record, holders }
    }

    /// Puts the founders into the zones of their [sites](super::sites).
    pub(super) fn in_sites(mut self) -> Self {
        for (node, founder) in self.record.founders.iter_mut().enumerate() {
            founder.zone = super::sites::zone_of(node);
        }
        Self::of(self.record)
    }

    /// A founder that holds no replica of a shard.
    pub(super) fn node_without_data(&self) -> Option<usize> {
        (0..self.record.founders.len())
            .find(|node| self.holders.iter().all(|of| !of.contains(node)))
    }

    /// Sets how long a node may be down before its replicas are rebuilt.
    pub(super) fn with_repair_after(mut self, millis: u64) -> Self {
        self.record.settings.balancer.repair_after_ms = Some(millis);
        self
    }
}

/// A node. The position of a founder in the order of ids is its number. `directory` counts the data directories.
pub(super) fn node_info(name: usize, directory: usize) -> NodeInfo {
    NodeInfo {
        name: NodeName {
            id: NodeId::parse(&format!("n{name}")).expect("a letter and a number"),
            incarnation: Incarnation(directory as u128 + 1),
        },
        peer: format!("n{name}:7401"),
        client: format!("n{name}:7400"),
        zone: Zone::default(),
        capacity: Capacity::ONE,
    }
}
