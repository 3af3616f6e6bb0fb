//! Asks the endpoints, and then every other node, all at the same time. So one that hangs costs one timeout, and hides no other.

use std::time::Duration;

use ringfort_api::ClusterReport;
use ringfort_api::diagnostics::DiagnosticsReport;
use ringfort_client::{Client, Endpoint, Error};
use ringfort_types::{Code, NodeId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::access::Access;
use crate::arguments::Connection;
use crate::exit::Failure;

/// An ordinary election is over after this time.
const ELECTION: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How much is asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Figures,
    /// Also logs and metrics.
    Full,
}

/// What the cluster and its processes say.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The view of a node that has a majority, if one has. `None`: no node shows one.
    pub(super) cluster: Option<ClusterReport>,
    /// The answers of nodes and routers. Several routers have their endpoints in their names.
    pub(super) reports: Vec<DiagnosticsReport>,
    pub(super) missing: Vec<Missing>,
}

/// A process that has not given its diagnostics.
#[derive(Clone, Debug)]
pub(super) struct Missing {
    /// The node's id, or else the endpoint.
    pub(super) name: String,
    pub(super) code: Option<Code>,
    pub(super) error: String,
    /// Its failed checks of `/readyz`, which needs neither credentials nor a majority.
    pub(super) not_ready: Vec<String>,
}

/// The answers at one endpoint.
struct Visit {
    client: Client,
    endpoint: Endpoint,
    /// The node that was asked for.
    node: Option<String>,
    cluster: Option<ClusterReport>,
    report: Result<DiagnosticsReport, Error>,
    not_ready: Vec<String>,
}

impl Survey {
    /// # Errors
    /// No endpoint says anything, or the credentials are refused.
    pub(super) async fn take(connection: &Connection, depth: Depth) -> Result<Self, Failure> {
        let access = connection.access()?;
        let visit = |endpoint: &Endpoint, node: Option<String>, wants_cluster| {
            let only = Access { endpoints: vec![endpoint.clone()], ..access.clone() };
            Ok::<_, Failure>(Visit::of(
                connection.client_at(&only)?,
                endpoint.clone(),
                node,
                (depth, wants_cluster),
            ))
        };
        let first = access.endpoints.iter().map(|endpoint| visit(endpoint, None, true));
        let mut visits = first.collect::<Result<JoinSet<_>, _>>()?.join_all().await;
        if visits.iter().all(Visit::is_empty) {
            let errors = visits.iter().filter_map(|visit| visit.report.as_ref().err());
            if let Some(error) = errors.max_by_key(|error| error.code().is_some()) {
                return Err(Failure::of_call(error, connection.output));
            }
        }
        let is_router =
            |visit: &&Visit| visit.report.as_ref().is_ok_and(|report| report.role == "router");
        let router = visits.iter().filter(is_router).max_by_key(|visit| visit.cluster.is_some());
        let router = router.map(|visit| visit.endpoint.clone());
        let cluster = best(&mut visits).and_then(|visit| visit.cluster.clone()).unwrap_or_default();
        let (mut others, mut missing) = (JoinSet::new(), Vec::new());
        // An id becomes part of a URL and of file names.
        for node in cluster
            .nodes
            .iter()
            .filter(|node| NodeId::parse(&node.id).is_ok() && node.state != "left")
        {
            let own = node
                .client
                .parse::<Endpoint>()
                .map(|own| own.with_tls(access.endpoints.iter().any(Endpoint::is_tls)));
            let is_asked = |visit: &&mut Visit| match &visit.report {
                Ok(report) => report.node == node.id && report.role == "node",
                Err(_) => own.as_ref() == Ok(&visit.endpoint),
            };
            let asked =
                visits.iter_mut().filter(is_asked).map(|visit| visit.node = Some(node.id.clone()));
            match router.clone().map_or(own.clone(), Ok) {
                _ if asked.count() > 0 => {}
                // A node on the other side of a partition may have the majority.
                Ok(endpoint) => drop(others.spawn(visit(
                    &endpoint,
                    Some(node.id.clone()),
                    cluster.quorum == Some(false),
                )?)),
                Err(error) => missing.push(Missing {
                    name: node.id.clone(),
                    code: None,
                    error: error.to_string(),
                    not_ready: Vec::new(),
                }),
            }
        }
        visits.extend(others.join_all().await);
        let cluster = match best(&mut visits) {
            Some(visit) => visit.settled_cluster().await,
            None => None,
        };
        Ok(Self { cluster, missing, reports: Vec::new() }.with(visits))
    }

    fn with(mut self, mut visits: Vec<Visit>) -> Self {
        visits.sort_by_key(|visit| (visit.report.is_err(), visit.endpoint.to_string()));
        let routers =
            visits.iter().flat_map(|visit| &visit.report).filter(|of| of.role == "router").count();
        for Visit { endpoint, node, report, not_ready, .. } in visits {
            let name = match &report {
                Ok(report) if report.role == "router" && routers > 1 => {
                    format!("router {}", endpoint.authority())
                }
                Ok(report) if !report.node.is_empty() => report.node.clone(),
                _ => node.unwrap_or_else(|| endpoint.to_string()),
            };
            match report {
                _ if self.report_of(&name).is_some()
                    || self.missing.iter().any(|known| known.name == name) => {}
                Ok(report) => self.reports.push(DiagnosticsReport { node: name, ..report }),
                Err(error) => self.missing.push(Missing {
                    name,
                    code: error.code(),
                    error: error.to_string(),
                    not_ready,
                }),
            }
        }
        self.reports.sort_by(|one, other| (&one.role, &one.node).cmp(&(&other.role, &other.node)));
        self
    }

    /// The processes that gave their diagnostics.
    pub(super) fn answered(&self) -> Vec<String> {
        self.reports.iter().map(|report| report.node.clone()).collect()
    }

    pub(super) fn report_of(&self, node: &str) -> Option<&DiagnosticsReport> {
        self.reports.iter().find(|report| report.node == node)
    }
}

impl Visit {
    async fn of(
        client: Client,
        endpoint: Endpoint,
        node: Option<String>,
        (depth, wants_cluster): (Depth, bool),
    ) -> Self {
        let asked = node.as_ref().map(|node| format!("&node={node}")).unwrap_or_default();
        let target = format!("/v1/diagnostics?full={}{asked}", depth == Depth::Full);
        // Without the cluster, the error of the diagnostics or the checks of readiness say why.
        let cluster =
            async { if wants_cluster { client.document("/v1/cluster").await.ok() } else { None } };
        let (cluster, report) = tokio::join!(cluster, client.document(&target));
        let mut not_ready = Vec::new();
        if report.as_ref().is_err_and(|error| {
            matches!(error.code(), Some(Code::Unavailable | Code::RouteNotFound))
        }) && let Ok(readiness) = client.ready().await
        {
            let failed = readiness.checks.iter().filter(|check| !readiness.ready && !check.ok);
            not_ready.extend(failed.map(|check| format!("{}: {}", check.name, check.detail)));
        }
        Self { client, endpoint, node, cluster, report, not_ready }
    }

    fn is_empty(&self) -> bool {
        self.cluster.is_none() && self.report.is_err() && self.not_ready.is_empty()
    }

    /// The cluster, after elections that have no lost node as their cause are over. Leaders also move in a healthy one.
    async fn settled_cluster(&mut self) -> Option<ClusterReport> {
        let (mut cluster, end) = (self.cluster.take()?, Instant::now() + ELECTION);
        let mut polls = tokio::time::interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
        while cluster.nodes.iter().all(|node| !matches!(&*node.state, "down" | "suspect"))
            && (cluster.quorum == Some(false)
                || cluster.shards.iter().any(|shard| shard.state == "no_leader"))
            && polls.tick().await < end
            && let Ok(newer) = self.client.document("/v1/cluster").await
        {
            cluster = newer;
        }
        Some(cluster)
    }
}

/// The visit whose node knows most.
fn best(visits: &mut [Visit]) -> Option<&mut Visit> {
    visits.iter_mut().max_by_key(|visit| {
        let cluster = visit.cluster.as_ref()?;
        let serving = cluster.shards.iter().filter(|shard| shard.state == "serving").count();
        Some((cluster.quorum != Some(false), cluster.epoch, serving))
    })
}
