//! `/v1/cluster/overview` and `/v1/cluster/samples`: what all nodes say about themselves, gathered by one of them. No majority is needed.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_auth::Verb;
use ringfort_request::{Code, Refusal};
use ringfort_status::backups::BackupStatus;
use ringfort_status::diagnostics::{DiagnosticsReport, RequestsView, TrafficView};
use ringfort_status::doctor::{self, Finding, Missing, Survey};
use ringfort_status::health::{Health, copies};
use ringfort_status::{ClusterReport, Resources};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cluster::render;
use crate::Administration;
use crate::diagnostics::{INQUIRED_REQUESTS, Inquiry, SAMPLE_STEP, SamplesView};
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::Query;
use crate::http::response::reply::Reply;

#[derive(Serialize)]
struct Overview<'a> {
    state: &'static str,
    summary: String,
    findings: Vec<Finding>,
    totals: Totals,
    resources: BTreeMap<&'a str, &'a Resources>,
    traffic: TrafficView,
    #[serde(skip_serializing_if = "Option::is_none")]
    requests: Option<RequestsView>,
    next_backup_unix_ms: Option<u64>,
    backups: BackupStatus,
    /// With an empty list of shards.
    cluster: ClusterReport,
}

#[derive(Serialize)]
struct Totals {
    shards: usize,
    keys: u64,
    bytes: u64,
    /// `keys` and `bytes` leave these shards out.
    shards_of_unknown_size: usize,
    /// Of the shard that has the fewest.
    working_copies_min: usize,
}

/// Answers with the state of the cluster, and the doctor's findings.
pub(super) async fn overview<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    query: &Query,
    head: &Head<'_>,
) -> Result<Reply, Refusal> {
    let inquiry = if query.flag("requests")? { Inquiry::Requests } else { Inquiry::Figures };
    let context = call.hand_over(backend, head).await?;
    let (answers, caller) = (backend.inquire(&context, inquiry).await?, call.access.caller()?);
    let cluster = backend.cluster(&context).await?;

    let mut survey = Survey { is_of_node: true, ..Survey::default() };
    for (name, answer) in answers {
        match parse::<DiagnosticsReport>(answer) {
            Ok(mut report) => {
                report.keep_keys(|key| caller.rights.allows(Verb::Read, key));
                survey.reports.push(report);
            }
            Err(refusal) => {
                let error = refusal.detail.into_owned();
                survey.missing.push(Missing { name, error, ..Missing::default() });
            }
        }
    }
    survey.cluster = Some(cluster);
    let findings = doctor::findings(&survey);
    let mut cluster = survey.cluster.take().unwrap_or_default();
    let own = survey.reports.iter().find(|report| report.node == cluster.answered_by);
    let not_ready = own.and_then(|own| own.not_ready.first()).map(|check| check.name.as_str());
    let (health, shards) = (Health::of(&cluster, not_ready), std::mem::take(&mut cluster.shards));
    let copies = shards.iter().map(|shard| copies::working(&cluster, shard)).min();
    // A record that was never stored has no times.
    let backups = cluster.backups.clone().unwrap_or_default();
    let now_ms = backups.now_unix_ms.unwrap_or_default();
    Ok(Reply::json(render(&Overview {
        state: health.state.as_str(),
        summary: health.summary,
        findings,
        totals: Totals {
            shards: shards.len(),
            keys: shards.iter().filter_map(|shard| shard.keys).sum(),
            bytes: shards.iter().filter_map(|shard| shard.bytes).sum(),
            shards_of_unknown_size: shards.iter().filter(|shard| shard.keys.is_none()).count(),
            working_copies_min: copies.unwrap_or(0),
        },
        resources: survey.reports.iter().map(|report| (&*report.node, &report.resources)).collect(),
        traffic: survey.traffic(),
        requests: (inquiry == Inquiry::Requests).then(|| requests(&survey)),
        next_backup_unix_ms: backups.due_ms(now_ms),
        backups: backups.status(now_ms),
        cluster,
    })))
}

fn requests(survey: &Survey) -> RequestsView {
    let mut all = RequestsView::default();
    for report in &survey.reports {
        all.slowest.extend_from_slice(&report.requests.slowest);
        all.failed.extend_from_slice(&report.requests.failed);
    }
    all.keep(INQUIRED_REQUESTS);
    all
}

/// Answers with the samples of all members. One that gives none has empty lists, and the reason.
pub(super) async fn samples<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
) -> Result<Reply, Refusal> {
    #[derive(Serialize)]
    struct Document {
        step_ms: u128,
        nodes: BTreeMap<String, SamplesView>,
        missing: BTreeMap<String, String>,
    }

    let context = call.hand_over(backend, head).await?;
    let (mut nodes, mut missing) = (BTreeMap::new(), BTreeMap::new());
    for (name, answer) in backend.inquire(&context, Inquiry::Samples).await? {
        let samples = parse(answer).unwrap_or_else(|refusal| {
            missing.insert(name.clone(), refusal.detail.into_owned());
            SamplesView::default()
        });
        nodes.insert(name, samples);
    }
    Ok(Reply::json(render(&Document { step_ms: SAMPLE_STEP.as_millis(), nodes, missing })))
}

pub(super) fn parse<T: DeserializeOwned>(answer: Result<Bytes, Refusal>) -> Result<T, Refusal> {
    serde_json::from_slice(&answer?)
        .map_err(|error| Refusal::new(Code::Internal, format!("its answer is malformed: {error}")))
}
