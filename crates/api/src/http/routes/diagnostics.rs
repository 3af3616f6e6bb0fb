//! `GET /v1/diagnostics`: what a node or a router says about itself. It needs no other node.

use ringfort_auth::Verb;
use ringfort_request::{Code, Refusal};

use super::cluster::render;
use super::relay;
use crate::diagnostics::Diagnostics;
use crate::http::options::BuildInfo;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::Query;
use crate::http::response::reply::Reply;
use crate::rules::cluster::parse_node;
use crate::{MetricsFormat, Serving};

/// Answers with the own document. A router that is asked about a node has that one answer.
pub(crate) async fn serve<B: Serving>(
    backend: &B,
    diagnostics: &Diagnostics,
    build: &BuildInfo,
    call: &Call<'_>,
    query: &Query,
    head: &Head<'_>,
) -> Result<Reply, Refusal> {
    let (asked, is_full) = (query.text("node")?.map(parse_node).transpose()?, query.flag("full")?);
    let context = call.hand_over(backend, head).await?;
    let node = backend.own_name();
    match (asked, backend.upstream()) {
        (Some(asked), Some(upstream)) => {
            return relay::to_node(upstream, call, &context, &asked).await;
        }
        (Some(asked), None) if asked.as_str() != node && !node.is_empty() => {
            let detail = format!(
                "this is node {node}, and it answers only for itself: ask node {asked}, or a router"
            );
            return Err(Refusal::new(Code::Conflict, detail));
        }
        _ => {}
    }
    let caller = call.access.caller()?;
    let mut report = diagnostics.report(backend, build).await;
    report.log = diagnostics.log.filter(|_| is_full).map_or_default(|latest| latest());
    if is_full && caller.rights.allows(Verb::Metrics, b"") {
        report.metrics = backend.metrics(MetricsFormat::Prometheus).await;
    }
    report.keep_keys(|key| caller.rights.allows(Verb::Read, key));
    Ok(Reply::json(render(&report)))
}
