//! Logs how far an upgrade is.

use ringfort_cluster::control::{ClusterMap, ControlPlane};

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
