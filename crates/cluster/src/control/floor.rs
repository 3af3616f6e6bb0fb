//! The way of a cluster whose stored feature level is below [`FeatureLevel::FLOOR`].
//!
//! Such a cluster serves nothing: its replicas only replay their entries, and requests and commands wait. The catalog's leader raises the
//! level with a majority, because one dead node would otherwise block the cluster for ever. That is safe, since no node is connected to a
//! version that lacks the level.
//!
//! The step cannot be undone. So a node does not run in such a cluster while the node itself, or a running member, holds the upgrade.

use ringfort_types::{Epoch, FeatureLevel, NodeNumber};

use super::cluster_map::ClusterMap;
use super::commands::{Liveness, NodeLife};

impl ClusterMap {
    /// Why the cluster serves nothing, and what helps. `None` if its feature level is high enough.
    #[must_use]
    pub fn below_floor(&self) -> Option<String> {
        let (level, floor) = (self.settings().feature_level, FeatureLevel::FLOOR);
        (level < floor).then(|| format!(
            "the cluster has feature level {level}, and this version serves requests from level {floor} on: the level rises as soon as a majority of the nodes runs this version"
        ))
    }
}

/// The level that the catalog's leader may write although some nodes do not run. `None`: no such step is due, or a node that may hold the
/// upgrade has not been heard yet.
pub(super) fn level_of_majority(
    map: &ClusterMap,
    life: &dyn Fn(NodeNumber) -> NodeLife,
) -> Option<FeatureLevel> {
    map.below_floor()?;
    let mut lives = map.members().map(|member| life(member.number));
    lives
        .all(|life| life.liveness == Liveness::Silent || life.level >= Some(FeatureLevel::FLOOR))
        .then_some(FeatureLevel::FLOOR)
}

/// The level at which a node with this map holds the upgrade.
pub(super) fn held_level(map: &ClusterMap) -> FeatureLevel {
    map.settings().feature_level.max(FeatureLevel::FLOOR)
}

/// Why a node that holds the upgrade must not run with this map.
pub(super) fn own_hold_refusal(map: &ClusterMap) -> Option<String> {
    let (level, floor) = (map.settings().feature_level, FeatureLevel::FLOOR);
    (level < floor).then(|| format!(
        "the data directory has feature level {level}, and this version has to raise it to level {floor} at least, which cannot be undone. Start the node without cluster.hold_upgrade. To keep a way back, upgrade the cluster to version 0.4.0 first, and run this node with that version until its `cluster status` shows level {floor}"
    ))
}

/// Why a node must not run beside another member. `epoch` is the epoch that a member has announced.
///
/// A member announces its hold until it restarts, even after the upgrade is finished. So only a member counts whose catalog is not newer
/// than the map.
pub(super) fn member_hold_refusal(
    map: &ClusterMap,
    life: &dyn Fn(NodeNumber) -> NodeLife,
    epoch: &dyn Fn(NodeNumber) -> Option<Epoch>,
) -> Option<String> {
    map.below_floor()?;
    let (level, floor) = (map.settings().feature_level, FeatureLevel::FLOOR);
    map.members().find_map(|member| {
        let life = life(member.number);
        let holds = life.liveness == Liveness::Alive
            && life.withheld.is_some()
            && life.level < Some(floor)
            && epoch(member.number)? <= map.epoch();
        let (id, version) = (&member.info.name.id, life.version);
        holds.then(|| format!(
            "node {id} runs version {version} and holds the cluster at feature level {level}, but this version needs level {floor}. Start this node with version {version}, run `ringfort cluster upgrade finish`, and then upgrade the node"
        ))
    })
}
