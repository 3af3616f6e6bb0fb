//! Upgrades: how far the cluster is, and how a node holds the feature level.
//!
//! The catalog's leader raises the level to the highest one that all nodes announce. A node that *holds* the upgrade announces the
//! level that the cluster had at the node's start, and beside it the one that it withholds. One such node therefore stops the leader,
//! of whatever version, and the catalog needs no record that an earlier version would drop.
//! [`Command::FinishUpgrade`](super::Command::FinishUpgrade) raises the level nevertheless.

use ringfort_types::{FeatureLevel, NodeId, NodeNumber};

use super::cluster_map::ClusterMap;
use super::commands::{Liveness, NodeLife};

/// How far an upgrade is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeState {
    /// The active feature level.
    pub level: FeatureLevel,
    /// The nodes that keep the level from rising until the upgrade is finished.
    pub held_by: Vec<NodeId>,
    /// The nodes that run an earlier version, or do not run.
    pub waits_for: Vec<NodeId>,
}

impl UpgradeState {
    pub(super) fn of(map: &ClusterMap, life: &dyn Fn(NodeNumber) -> NodeLife) -> Self {
        let level = map.settings().feature_level;
        let nodes = |is_meant: fn(NodeLife) -> bool| {
            let members = map.members().filter(|_| level < FeatureLevel::NEWEST);
            let meant = members.filter(|member| is_meant(life(member.number)));
            meant.map(|member| member.info.name.id.clone()).collect()
        };
        Self {
            level,
            held_by: nodes(|life| life.withheld.is_some()),
            waits_for: nodes(|life| {
                life.liveness != Liveness::Alive || !life.supports(FeatureLevel::NEWEST)
            }),
        }
    }
}

/// Whether the configuration of some member names leases for reads. The level rises only when all members have said so or not.
pub(super) fn is_lease_configured(map: &ClusterMap, life: &dyn Fn(NodeNumber) -> NodeLife) -> bool {
    map.members().any(|member| life(member.number).is_lease_configured)
}

impl NodeLife {
    /// Whether the node's version is known to support a level, whether the node holds the upgrade or not.
    fn supports(&self, level: FeatureLevel) -> bool {
        self.withheld.or(self.level) >= Some(level)
    }

    /// Whether the node now runs a version that lacks a level.
    pub(super) fn runs_version_below(&self, level: FeatureLevel) -> bool {
        self.liveness == Liveness::Alive && self.level.is_some() && !self.supports(level)
    }
}
