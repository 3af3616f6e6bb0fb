//! Shows the operator how far an upgrade is.

use ringfort_api::UpgradeView;
use ringfort_cluster::control::{ClusterMap, ControlPlane, UpgradeState};
use ringfort_listener::clock;
use ringfort_types::{FeatureLevel, NodeId};

use crate::worker::host::Host;

/// The upgrade as this node knows it. Runs on the first worker's thread.
pub(crate) fn view(host: &Host) -> Option<UpgradeView> {
    let UpgradeState { level, held_by, waits_for } =
        host.with_driver(|driver| Some(driver.member()?.upgrade(clock::now())))?;
    Some(UpgradeView {
        feature_level: level.0,
        newest_feature_level: FeatureLevel::NEWEST.0,
        held_by: held_by.iter().map(NodeId::to_string).collect(),
        waits_for: waits_for.iter().map(NodeId::to_string).collect(),
    })
}

/// Logs that this node holds the upgrade, if it does.
pub(crate) fn log_hold(control: &ControlPlane) {
    if let (level, Some(withheld)) = control.own_levels() {
        tracing::info!(
            "cluster.hold_upgrade keeps the feature level at {level} and the way back open; `ringfort cluster upgrade finish` raises it to {withheld}"
        );
    }
}

/// Logs that the way back has closed, if the newer map has a higher feature level.
pub(crate) fn log_rise(older: &ClusterMap, newer: &ClusterMap) {
    let (from, to) = (older.settings().feature_level, newer.settings().feature_level);
    if to > from {
        tracing::info!(
            "the feature level rose from {from} to {to}: there is no way back to a version without level {to}"
        );
    }
}
