//! What the catalog knows about recoveries from a lost majority.

use ringfort_proto::cluster as pb;
use ringfort_types::{NODE_NUMBER_MAX, NodeNumber, ShardId, Version};

/// Identifies a recovery. Nodes work together only if they have the same one. The default stands for a cluster that was never recovered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryId {
    /// The *recovery number*: how often the cluster was recovered.
    pub number: u32,
    /// Random bits. They distinguish recoveries with the same number, which were made from different survivors.
    pub random: u64,
}

/// A recovery in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryRecord {
    /// Identifies the recovery.
    pub id: RecoveryId,
    /// The time at which the recovery was decided, in seconds since 1970.
    pub unix_seconds: u64,
    /// The nodes whose data the recovery kept.
    pub survivors: Vec<NodeNumber>,
    /// The nodes that the recovery removed.
    pub lost: Vec<NodeNumber>,
    /// Shards that continue from one copy. They may have lost their latest writes.
    pub rebuilt: Vec<ShardId>,
    /// Shards without a usable copy. They begin empty.
    pub emptied: Vec<ShardId>,
    /// Later writes to these shards have versions above this one.
    pub version_floor: Version,
}

impl From<RecoveryId> for pb::RecoveryId {
    fn from(RecoveryId { number, random }: RecoveryId) -> Self {
        Self { number, random }
    }
}

impl From<pb::RecoveryId> for RecoveryId {
    fn from(pb::RecoveryId { number, random }: pb::RecoveryId) -> Self {
        Self { number, random }
    }
}

impl RecoveryRecord {
    pub(crate) fn to_wire(&self) -> pb::RecoveryRecord {
        let nodes = |nodes: &[NodeNumber]| nodes.iter().map(|node| node.0.into()).collect();
        let shards = |shards: &[ShardId]| shards.iter().map(|shard| shard.0).collect();
        pb::RecoveryRecord {
            id: Some(self.id.into()),
            unix_seconds: self.unix_seconds,
            survivors: nodes(&self.survivors),
            lost: nodes(&self.lost),
            rebuilt: shards(&self.rebuilt),
            emptied: shards(&self.emptied),
            version_floor: self.version_floor.0,
        }
    }

    /// `None`: the record is malformed.
    pub(crate) fn from_wire(record: pb::RecoveryRecord) -> Option<Self> {
        let nodes = |nodes: Vec<u32>| nodes.into_iter().map(node_number).collect::<Option<_>>();
        Some(Self {
            id: record.id?.into(),
            unix_seconds: record.unix_seconds,
            survivors: nodes(record.survivors)?,
            lost: nodes(record.lost)?,
            rebuilt: record.rebuilt.into_iter().map(ShardId).collect(),
            emptied: record.emptied.into_iter().map(ShardId).collect(),
            version_floor: Version(record.version_floor),
        })
    }
}

/// Reads the number of a node from a message. `None` if it is out of range.
pub fn node_number(number: u32) -> Option<NodeNumber> {
    u16::try_from(number).ok().filter(|number| *number <= NODE_NUMBER_MAX).map(NodeNumber)
}
