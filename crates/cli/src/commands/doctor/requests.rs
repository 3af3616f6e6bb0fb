//! `ringfort requests`: the slowest and the failed requests of all nodes, and the stage that is to blame for each.

use ringfort_status::diagnostics::{RequestRecord, RequestsView};
use ringfort_status::doctor::{self, Finding, Severity};
use serde_json::json;

use super::survey::{self, Depth};
use super::text::{headline, printable};
use crate::arguments::RequestsArguments;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// The findings about a node that make requests wait for it.
const CAUSES: [&str; 4] = ["node_down", "node_suspect", "slow_disk", "slow_processor"];

pub(crate) async fn run(arguments: RequestsArguments) -> Result<Exit, Failure> {
    show(&arguments).await.map_err(|failure| failure.in_format(arguments.connection.output))
}

async fn show(arguments: &RequestsArguments) -> Result<Exit, Failure> {
    let survey = survey::take(&arguments.connection, Depth::Figures).await?;
    let mut findings = doctor::findings(&survey);
    findings.retain(|finding| finding.severity != Severity::Notice);
    if survey.reports.is_empty() {
        let why: Vec<_> = findings.iter().map(headline).collect();
        return Err(Failure::not_done(format_args!(
            "no node shows its requests: {}",
            why.join("; ")
        )));
    }
    let mut all = RequestsView::default();
    for report in &survey.reports {
        let named = |request: &RequestRecord| RequestRecord {
            node: report.node.clone(),
            ..request.clone()
        };
        all.slowest.extend(report.requests.slowest.iter().filter(|_| !arguments.failed).map(named));
        all.failed.extend(report.requests.failed.iter().map(named));
    }
    all.keep(arguments.limit.into());
    match arguments.connection.output {
        Format::Json => {
            let RequestsView { slowest, failed } = all;
            let document = json!({ "answered": survey.answered(), "slowest": slowest, "failed": failed, "findings": findings });
            output::print_json(&document)?;
        }
        Format::Table => output::print(text(&all, &findings, arguments.failed).as_bytes())?,
    }
    Ok(Exit::Done)
}

fn text(all: &RequestsView, findings: &[Finding], only_failed: bool) -> String {
    let mut parts = Vec::new();
    for (what, requests) in
        [("slowest", &all.slowest), ("failed", &all.failed)].into_iter().skip(only_failed.into())
    {
        let lines: String = requests.iter().map(|request| described(request, findings)).collect();
        parts.push(format!(
            "{what} requests of the last ten minutes:{}\n{lines}",
            if requests.is_empty() { " none" } else { "" }
        ));
    }
    if !findings.is_empty() {
        let lines: String =
            findings.iter().map(|finding| format!("  {}\n", headline(finding))).collect();
        parts.push(format!("current problems (`ringfort doctor` has the remedies):\n{lines}"));
    }
    parts.join("\n")
}

fn described(request: &RequestRecord, findings: &[Finding]) -> String {
    let key = request.name.bytes().map(|key| format!(" \"{}\"", output::escape(&key)));
    let size = request.batch_size.map(|size| format!(" of {size}"));
    let shard = request.shard.map(|shard| format!(" in shard {shard}"));
    let subject: String = [size, key, shard].into_iter().flatten().collect();
    let began = output::date(i64::try_from(request.began_unix_us / 1_000_000).unwrap_or(i64::MAX));
    let RequestRecord { operation, node, status, request_id, .. } = request;
    let trace = request.trace_id.as_ref().map_or_default(|id| format!(", trace {id}"));
    let stages: Vec<_> = request
        .stages
        .iter()
        .map(|of| {
            format!("{} {}{}", of.stage, if of.unfinished { ">" } else { "" }, time(of.duration_us))
        })
        .collect();
    let lines = [
        Some(format!(
            "{:>9}  {operation}{subject} at {node}: {status}, {began}, id {request_id}{trace}",
            time(request.duration_us)
        )),
        request.failure.as_ref().map(|failure| format!("{:11}failure: {failure}", "")),
        Some(format!("{:11}slowest: {}", "", blame(request, findings))),
        Some(format!("{:11}stages:  {}", "", stages.join(", "))),
    ];
    lines.iter().flatten().map(|line| printable(line) + "\n").collect()
}

/// The stage in words, with what is known to be wrong with its node.
fn blame(request: &RequestRecord, findings: &[Finding]) -> String {
    let (stage, node) = (&*request.blame.stage, &*request.blame.node);
    let is_other = request.stages.iter().any(|of| of.stage == stage && of.waited_for.is_some());
    let meaning = match (stage, is_other) {
        ("receive", _) => "the client's upload, or the check of its credentials".to_owned(),
        ("find_leader", true) => format!("{node} gave no answer"),
        ("find_leader", false) => "the shard had no leader".to_owned(),
        ("forward", true) => format!("the way to {node}, or {node} itself"),
        ("forward", false) => "the nodes".to_owned(),
        ("log_sync" | "read_disk", _) => format!("the disk of {node}"),
        ("replicate", true) => format!("the follower {node}: its disk, or the way to it"),
        ("replicate", false) => format!("the followers of {node}"),
        ("prepare", _) => "the other shards of the transaction, or locks in them".to_owned(),
        ("queue", _) => format!("earlier writes on {node}, or a long Redis program there"),
        ("confirm", _) => format!("{node} had to confirm that it may answer"),
        ("unknown", _) => "the client left before the stages were reported".to_owned(),
        _ => format!("work on {node}"),
    };
    let concerns = |of: &&Finding| of.node.as_deref() == Some(node) && CAUSES.contains(&&*of.check);
    let cause = findings.iter().find(concerns).map(|finding| format!(" ({})", headline(finding)));
    format!("{stage} {}, {meaning}{}", time(request.blame.duration_us), cause.unwrap_or_default())
}

fn time(micros: u64) -> String {
    match micros {
        ..1_000 => format!("{micros}µs"),
        1_000..1_000_000 => format!("{:.1}ms", micros as f64 / 1e3),
        _ => format!("{:.2}s", micros as f64 / 1e6),
    }
}
