//! What the report is assembled from. Each part owns its data, so that a host can take it on the thread of its driver.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringfort_cluster::Reported;
use ringfort_cluster::control::{ClusterMap, PeerStatus};
use ringfort_request::{Code, Refusal};
use ringfort_status::backups::{BackupClock, BackupsView};
use ringfort_status::{ConditionView, RecoveryView, TaskView, UpgradeView};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId, Version};

use super::{catalog, zones};
use crate::{Driver, ShardLead, ShardSummary, WorkerView};

/// What only the host knows about its node.
#[derive(Clone, Debug, Default)]
pub struct HostPart {
    /// The node's id.
    pub node: String,
    /// The node's wall clock.
    pub unix_ms: u64,
    /// The version of the executable.
    pub version: &'static str,
    /// The name of the storage engine.
    pub engine: &'static str,
    /// Whether the node evicts keys when it is full.
    pub evicts: bool,
    pub has_full_disk: bool,
    pub has_full_memory: bool,
    /// The warnings that the host also gives to its member.
    pub warnings: Vec<String>,
    /// The cluster's part in a mirror, if it has one.
    pub mirror: Option<ringfort_mirror::Status>,
}

/// What one worker knows about its shards.
#[derive(Debug)]
pub struct WorkerPart {
    pub(super) shards: Vec<ShardSummary>,
    pub(super) leads: Vec<ShardLead>,
    pub(super) full_disks: Vec<NodeNumber>,
    pub(super) full_memories: Vec<NodeNumber>,
    pub(super) restoring: Option<Bytes>,
}

impl WorkerPart {
    #[must_use]
    pub fn of(worker: &WorkerView<'_>, now: Monotonic) -> Self {
        Self {
            shards: worker.shards(),
            leads: worker.leaders(now),
            full_disks: worker.full_nodes(),
            full_memories: worker.nodes_without_memory(),
            restoring: worker.restoring(),
        }
    }
}

/// What the first driver of a node knows about the catalog and the other nodes.
#[derive(Debug)]
pub struct MemberPart {
    pub(super) me: NodeNumber,
    pub(super) map: Arc<ClusterMap>,
    pub(super) others: BTreeMap<NodeNumber, Other>,
    /// Whether this node has a replica of the catalog, and that replica knows no leader.
    pub(super) lacks_catalog_leader: bool,
    pub(super) catalog_leader: Option<NodeNumber>,
    pub(super) conditions: Vec<ConditionView>,
    pub(super) reported: Reported,
    pub(super) round_trips: zones::RoundTrips,
    pub(super) tasks: Vec<TaskView>,
    pub(super) recoveries: Vec<RecoveryView>,
    pub(super) upgrade: UpgradeView,
    /// The stored record of the backups, with what gives its ages.
    pub(super) backups: Option<(BackupsView, BackupClock, Monotonic)>,
}

/// What this node knows about another node.
#[derive(Debug)]
pub(super) struct Other {
    pub(super) is_connected: bool,
    /// Milliseconds since its last frame. It sends at least one every second.
    pub(super) heard_ms: Option<u64>,
    /// What it last said about itself.
    pub(super) status: Option<PeerStatus>,
    pub(super) engine: String,
    pub(super) evicts: Option<bool>,
}

impl MemberPart {
    /// `is_connected` is false for a node that the host has tried and failed to connect to.
    ///
    /// # Errors
    /// The driver is not the first of its node, or the record of the backups is malformed.
    pub fn of(
        driver: &Driver,
        now: Monotonic,
        is_connected: impl Fn(NodeNumber) -> bool,
    ) -> Result<Self, Refusal> {
        let no_member = || Refusal::new(Code::Internal, "this worker does not know the cluster");
        let (member, worker) = (driver.member().ok_or_else(no_member)?, driver.view());
        let (me, map) = (member.number(), member.map());
        let age_ms = |at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX);
        let other = |number| Other {
            is_connected: is_connected(number),
            heard_ms: member.heard(number).map(age_ms),
            status: member.peer_status(number).cloned(),
            engine: member.engine_of(number).to_owned(),
            evicts: worker.peer_evicts(number),
        };
        let others = map.members().map(|node| node.number).filter(|number| *number != me);
        let (version, backups) = catalog::backups(member.catalog())?;
        let catalog_replica = worker.group_status(GroupId::CATALOG);
        Ok(Self {
            me,
            map: Arc::clone(map),
            others: others.map(|number| (number, other(number))).collect(),
            catalog_leader: match &catalog_replica {
                Some(status) => status.leader.map(ReplicaId::node),
                None => member.control().announced_leader(now),
            },
            lacks_catalog_leader: catalog_replica.is_some_and(|status| status.leader.is_none()),
            conditions: member.conditions(now, &is_connected),
            reported: member.gossiper.reported(now, map, &is_connected),
            round_trips: member.round_trips().between_zones(map, me),
            tasks: catalog::tasks(member, now),
            recoveries: catalog::recoveries(member.catalog()),
            upgrade: catalog::upgrade(&member.upgrade(now)),
            backups: (version != Version::ABSENT)
                .then(|| (backups, member.backup_clock().clone(), now)),
        })
    }

    pub(super) fn is_up(&self, node: NodeNumber) -> bool {
        self.others.get(&node).is_none_or(|other| other.is_connected)
    }
}
