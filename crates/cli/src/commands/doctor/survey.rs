//! Asks the endpoints, and then every other node, all at the same time. So those that hang cost about one timeout together, and hide no other.

use std::time::Duration;

use ringfort_client::{Client, Endpoint, Error};
use ringfort_status::diagnostics::DiagnosticsReport;
use ringfort_status::doctor::{Missing, Survey};
use ringfort_status::{ClusterReport, FailedCheck, NodeState, ShardState};
use ringfort_types::{Code, NodeId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::access::Access;
use crate::arguments::Connection;
use crate::exit::Failure;

/// An ordinary election is over after this time.
const ELECTION: Duration = Duration::from_secs(2);
/// After the first view of the cluster, the other endpoints get this time before the nodes are asked. One of them may be a router.
const GRACE: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How much is asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    Figures,
    /// Also logs and metrics.
    Full,
}

/// What is asked at one endpoint.
#[derive(Clone)]
struct Question {
    endpoint: Endpoint,
    /// The node that is asked for. `None`: whatever answers there.
    node: Option<String>,
    is_relayed: bool,
    wants_cluster: bool,
    depth: Depth,
}

/// The answers at one endpoint.
struct Visit {
    client: Client,
    question: Question,
    cluster: Option<Result<ClusterReport, Error>>,
    report: Result<DiagnosticsReport, Error>,
    not_ready: Vec<FailedCheck>,
}

/// # Errors
/// No endpoint says anything, the nodes run an unsupported version, or the credentials are refused.
pub(crate) async fn take(connection: &Connection, depth: Depth) -> Result<Survey, Failure> {
    let access = connection.access()?;
    let visit = |question: Question| {
        let only = Access { endpoints: vec![question.endpoint.clone()], ..access.clone() };
        Ok::<_, Failure>(Visit::of(connection.waiting_client_at(&only)?, question))
    };
    let first = access.endpoints.iter().cloned().map(|endpoint| {
        visit(Question { endpoint, node: None, is_relayed: false, wants_cluster: true, depth })
    });
    let mut running = first.collect::<Result<JoinSet<_>, _>>()?;
    let mut visits = first_answers(&mut running).await;
    if visits.iter().all(Visit::is_empty) {
        let errors = visits.iter().filter_map(|visit| visit.report.as_ref().err());
        if let Some(error) = errors.max_by_key(|error| error.code().is_some()) {
            return Err(Failure::of_call(error, connection.output));
        }
    }
    if visits.iter().all(|visit| visit.cluster().is_none())
        && let Some(error) = visits.iter().find_map(Visit::unreadable_cluster)
    {
        return Err(Failure::of_call(error, connection.output));
    }
    let mut survey = Survey::default();
    visits.sort_by_key(|visit| {
        access.endpoints.iter().position(|given| *given == visit.question.endpoint)
    });
    set_foreign_aside(&mut survey, &mut visits);
    for question in questions(&mut survey, &visits, &access.endpoints, depth) {
        running.spawn(visit(question)?);
    }
    visits.extend(running.join_all().await);
    set_foreign_aside(&mut survey, &mut visits);
    survey.cluster_error =
        visits.iter().find_map(|visit| Some(visit.cluster.as_ref()?.as_ref().err()?.to_string()));
    if let Some(visit) = visits.iter().max_by_key(|visit| visit.knowledge()) {
        survey.cluster = visit.settled_cluster().await;
    }
    Ok(complete(survey, visits))
}

fn set_foreign_aside(survey: &mut Survey, visits: &mut Vec<Visit>) {
    let id = |visit: &Visit| visit.cluster().map(|cluster| cluster.cluster_id.clone());
    let own = visits.iter().find_map(id);
    for visit in visits.extract_if(.., |visit| id(visit).is_some() && id(visit) != own) {
        survey.foreign.push((visit.question.endpoint.to_string(), id(&visit).unwrap_or_default()));
    }
}

/// The questions for the nodes that are not among the endpoints.
fn questions(
    survey: &mut Survey,
    visits: &[Visit],
    endpoints: &[Endpoint],
    depth: Depth,
) -> Vec<Question> {
    let best = visits.iter().max_by_key(|visit| visit.knowledge());
    let Some(cluster) = best.and_then(Visit::cluster) else { return Vec::new() };
    let reports = || visits.iter().filter_map(|visit| Some((visit, visit.report.as_ref().ok()?)));
    let routers = reports().filter(|(_, report)| report.role == "router").map(|(visit, _)| visit);
    let router =
        routers.max_by_key(|visit| visit.knowledge()).map(|visit| &visit.question.endpoint);
    let mut questions = Vec::new();
    // An id becomes a part of a URL.
    for node in cluster
        .nodes
        .iter()
        .filter(|node| NodeId::parse(&node.id).is_ok() && node.state != NodeState::Left)
    {
        let own = node
            .client
            .parse::<Endpoint>()
            .map(|own| endpoints.iter().take(1).fold(own, Endpoint::with_scheme_of));
        if reports().any(|(_, report)| report.node == node.id && report.role == "node") {
            continue;
        }
        match router.cloned().map_or(own, Ok) {
            Ok(endpoint) => {
                // A node on the other side of a partition may have the majority.
                let (node, wants_cluster) = (Some(node.id.clone()), cluster.quorum == Some(false));
                questions.push(Question {
                    endpoint,
                    node,
                    is_relayed: router.is_some(),
                    wants_cluster,
                    depth,
                });
            }
            Err(error) => {
                let (name, error) = (node.id.clone(), error.to_string());
                survey.missing.push(Missing { name, error, ..Missing::default() });
            }
        }
    }
    questions
}

fn complete(mut survey: Survey, mut visits: Vec<Visit>) -> Survey {
    visits.sort_by_key(|visit| (visit.report.is_err(), visit.question.node.is_none()));
    let routers =
        visits.iter().flat_map(|visit| &visit.report).filter(|of| of.role == "router").count();
    let nodes = survey.cluster.as_ref().map_or_default(|cluster| cluster.nodes.clone());
    for Visit { question: Question { endpoint, node, .. }, report, not_ready, .. } in visits {
        let node = node.or_else(|| {
            Some(nodes.iter().find(|node| node.client == endpoint.authority())?.id.clone())
        });
        let port = node.is_none().then(|| endpoint.port());
        let name = match &report {
            Ok(report) if report.role == "router" && routers > 1 => {
                format!("router {}", endpoint.authority())
            }
            Ok(report) if !report.node.is_empty() => report.node.clone(),
            _ => node.unwrap_or_else(|| endpoint.to_string()),
        };
        match report {
            _ if survey.reports.iter().any(|known| known.node == name)
                || survey.missing.iter().any(|known| known.name == name) => {}
            Ok(report) => survey.reports.push(DiagnosticsReport { node: name, ..report }),
            Err(error) => {
                survey.missing.push(Missing { name, port, error: error.to_string(), not_ready });
            }
        }
    }
    survey.reports.sort_by(|one, other| (&one.role, &one.node).cmp(&(&other.role, &other.node)));
    survey
}

/// The visits that end until a moment after the first view of the cluster, or else all.
async fn first_answers(running: &mut JoinSet<Visit>) -> Vec<Visit> {
    let (mut visits, mut end) = (Vec::new(), None);
    loop {
        let next = match end {
            None => running.join_next().await,
            Some(end) => tokio::time::timeout_at(end, running.join_next()).await.ok().flatten(),
        };
        let Some(joined) = next else { return visits };
        // No task is cancelled.
        let visit = joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        end = end.or(visit.cluster().map(|_| Instant::now() + GRACE));
        visits.push(visit);
    }
}

impl Visit {
    async fn of(client: Client, question: Question) -> Self {
        let asked = question.node.as_ref().map_or_default(|node| format!("&node={node}"));
        let target = format!("/v1/diagnostics?full={}{asked}", question.depth == Depth::Full);
        let cluster = async {
            if question.wants_cluster {
                Some(client.report().await.map(|(cluster, _)| cluster))
            } else {
                None
            }
        };
        let (cluster, report) = tokio::join!(cluster, client.document(&target));
        let mut not_ready = Vec::new();
        // A router would answer with its own readiness.
        if report.as_ref().is_err_and(|error| error.code() == Some(Code::Unavailable))
            && !question.is_relayed
            && let Ok(readiness) = client.ready().await
            && !readiness.ready
        {
            not_ready = crate::starting::failed_checks(&readiness);
        }
        Self { client, question, cluster, report, not_ready }
    }

    fn cluster(&self) -> Option<&ClusterReport> {
        self.cluster.as_ref()?.as_ref().ok()
    }

    fn unreadable_cluster(&self) -> Option<&Error> {
        let error = self.cluster.as_ref()?.as_ref().err()?;
        matches!(error.failure, ringfort_client::Failure::Malformed(_)).then_some(error)
    }

    fn is_empty(&self) -> bool {
        self.cluster().is_none() && self.report.is_err() && self.not_ready.is_empty()
    }

    /// Orders visits by how much their view of the cluster can be trusted.
    fn knowledge(&self) -> Option<(bool, u64, usize)> {
        self.cluster().map(ClusterReport::knowledge)
    }

    /// The cluster, after elections that have no lost node as their cause are over. Leaders also move in a healthy one.
    async fn settled_cluster(&self) -> Option<ClusterReport> {
        let (mut cluster, end) = (self.cluster()?.clone(), Instant::now() + ELECTION);
        let mut polls = tokio::time::interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
        while cluster.nodes.iter().all(|node| !node.state.is_silent())
            && (cluster.quorum == Some(false)
                || cluster.shards.iter().any(|shard| shard.state == ShardState::NoLeader))
            && polls.tick().await < end
            && let Ok((newer, _)) = self.client.report().await
        {
            cluster = newer;
        }
        Some(cluster)
    }
}
