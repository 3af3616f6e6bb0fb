//! Upgrades: how far the cluster is, and how a node holds the feature level.
//!
//! The catalog's leader raises the level to the highest one that all nodes announce. A node that *holds* the upgrade announces the
//! level that the cluster had at the node's start, and beside it the one that it withholds. One such node therefore stops the leader,
//! of whatever version, and the catalog needs no record that an earlier version would drop.
//! [`Command::FinishUpgrade`](super::Command::FinishUpgrade) raises the level nevertheless.

use ringfort_types::{FeatureLevel, NodeId, NodeNumber};

use super::cluster_map::ClusterMap;
use super::commands::{Liveness, NodeLife};

/// The level of the previous release. A new cluster that holds the upgrade rises to it.
pub(super) const PREVIOUS_RELEASE: FeatureLevel = FeatureLevel::GOSSIP;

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
            waits_for: nodes(|life| life.liveness != Liveness::Alive || !life.is_upgraded()),
        }
    }
}

impl NodeLife {
    /// Whether the node is known to support the newest level of this version, whether it holds the upgrade or not.
    pub(super) fn is_upgraded(&self) -> bool {
        self.withheld.or(self.level) >= Some(FeatureLevel::NEWEST)
    }

    /// Whether the node runs an earlier version now.
    pub(super) fn runs_earlier_version(&self) -> bool {
        self.liveness == Liveness::Alive && self.level.is_some() && !self.is_upgraded()
    }
}
