//! What the checks judge.

use crate::ClusterReport;
use crate::diagnostics::{DiagnosticsReport, LocksView, TrafficView};
use crate::failed_check::FailedCheck;

/// What the cluster and its processes say.
#[derive(Debug, Default)]
pub struct Survey {
    /// The view of a node that has a majority, if one has. `None`: no node shows one.
    pub cluster: Option<ClusterReport>,
    /// Why no node shows one.
    pub cluster_error: Option<String>,
    /// Endpoints of another cluster than the first endpoint, each with that cluster's id. They are not examined.
    pub foreign: Vec<(String, String)>,
    /// The answers of nodes and routers. Several routers have their endpoints in their names.
    pub reports: Vec<DiagnosticsReport>,
    /// The processes that have not answered.
    pub missing: Vec<Missing>,
    /// A node has asked the others, and not the command line.
    pub is_of_node: bool,
}

/// A process that has not given its diagnostics.
#[derive(Clone, Debug, Default)]
pub struct Missing {
    /// The node's id, or else the endpoint.
    pub name: String,
    /// The port, if it is an endpoint that may be any process.
    pub port: Option<u16>,
    /// Why there is no answer.
    pub error: String,
    /// Its failed checks of `/readyz`, which needs neither credentials nor a majority.
    pub not_ready: Vec<FailedCheck>,
}

impl Survey {
    /// The processes that gave their diagnostics.
    #[must_use]
    pub fn answered(&self) -> Vec<String> {
        self.reports.iter().map(|report| report.node.clone()).collect()
    }

    /// The locks in all shards whose leaders have answered.
    #[must_use]
    pub fn locks(&self) -> LocksView {
        let mut all = LocksView::default();
        self.reports.iter().for_each(|report| all.add(report.locks.clone()));
        all
    }

    pub(super) fn report_of(&self, node: &str) -> Option<&DiagnosticsReport> {
        self.reports.iter().find(|report| report.node == node)
    }

    /// The operations of all nodes that have answered.
    #[must_use]
    pub fn traffic(&self) -> TrafficView {
        let mut all = TrafficView::default();
        self.reports.iter().for_each(|report| all.add(report.traffic.clone()));
        all
    }
}
