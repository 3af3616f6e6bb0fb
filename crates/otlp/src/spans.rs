//! The spans of a request, with the attributes of the semantic conventions for databases, HTTP and RPC.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use ringfort_api::diagnostics::TracedRequest;
use ringfort_status::diagnostics::{RequestRecord, StageRecord};

/// The spans, each with the node on which it ran.
pub(crate) fn of(request: &TracedRequest) -> Vec<(&str, SpanData)> {
    let TracedRequest { record, ids, .. } = request;
    let parent = ids.parent.map(|parent| parent.span_id);
    let whole = span(request, ids.request(), parent, &record.operation, 0..record.duration_us);
    let status = record.failure.clone().map_or(Status::Unset, Status::error);
    let (span_kind, attributes) = (SpanKind::Server, attributes(request));
    let whole = SpanData {
        span_kind,
        attributes,
        status,
        parent_span_is_remote: parent.is_some(),
        ..whole
    };
    let mut spans = vec![(&*record.node, whole)];
    let elsewhere = || record.stages.iter().filter(|stage| stage.node != record.node);
    if let Some(first) = elsewhere().next() {
        let end =
            elsewhere().map(|stage| stage.offset_us + stage.duration_us).max().unwrap_or_default();
        let served = span(
            request,
            ids.served(),
            Some(ids.stage("forward")),
            &record.operation,
            first.offset_us..end,
        );
        let (span_kind, attributes) = (SpanKind::Server, of_database(record));
        spans.push((
            &first.node,
            SpanData { span_kind, attributes, parent_span_is_remote: true, ..served },
        ));
    }
    spans.extend(record.stages.iter().map(|stage| (&*stage.node, of_stage(request, stage))));
    spans
}

fn of_stage(request: &TracedRequest, stage: &StageRecord) -> SpanData {
    let TracedRequest { record, ids, .. } = request;
    let parent = if stage.node == record.node { ids.request() } else { ids.served() };
    let time = stage.offset_us..stage.offset_us + stage.duration_us;
    let mut span = span(request, ids.stage(&stage.stage), Some(parent), &stage.stage, time);
    if stage.stage == "forward" {
        (span.span_kind, span.attributes) = (SpanKind::Client, of_database(record));
    }
    span.attributes
        .extend(stage.waited_for.clone().map(|node| KeyValue::new("ringfort.waited_for", node)));
    span.attributes.extend(stage.unfinished.then(|| KeyValue::new("ringfort.unfinished", true)));
    span
}

fn span(
    request: &TracedRequest,
    id: u64,
    parent: Option<u64>,
    name: &str,
    offsets_us: Range<u64>,
) -> SpanData {
    let at = |offset| {
        SystemTime::UNIX_EPOCH + Duration::from_micros(request.record.began_unix_us + offset)
    };
    // A state that cannot be parsed is discarded, as W3C Trace Context allows.
    let members = request.state.iter().flat_map(|state| state.split(',')).map(str::trim);
    let members = members.filter(|member| !member.is_empty()).collect::<Vec<_>>().join(",");
    let state = members.parse::<TraceState>().unwrap_or_default();
    SpanData {
        span_context: SpanContext::new(
            request.ids.trace_id.into(),
            id.into(),
            TraceFlags::SAMPLED,
            false,
            state,
        ),
        parent_span_id: parent.map_or(SpanId::INVALID, SpanId::from),
        parent_span_is_remote: false,
        span_kind: SpanKind::Internal,
        name: name.to_owned().into(),
        start_time: at(offsets_us.start),
        end_time: at(offsets_us.end),
        attributes: Vec::new(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("ringfort").build(),
    }
}

fn of_database(record: &RequestRecord) -> Vec<KeyValue> {
    let mut attributes = vec![
        KeyValue::new("db.system.name", "ringfort"),
        KeyValue::new("db.operation.name", record.operation.clone()),
    ];
    let size = record.batch_size.filter(|size| *size > 1);
    attributes.extend(size.map(|size| KeyValue::new("db.operation.batch.size", i64::from(size))));
    attributes.extend(record.shard.map(|shard| KeyValue::new("ringfort.shard", i64::from(shard))));
    attributes
}

fn attributes(request: &TracedRequest) -> Vec<KeyValue> {
    let (record, is_grpc) = (&request.record, request.record.protocol == "grpc");
    let is_http = !is_grpc && record.protocol != "redis";
    let error = record.failure.as_ref().map(|_| record.code.as_deref().unwrap_or("cancelled"));
    let key = record.name.bytes().map(|key| {
        String::from_utf8(key).unwrap_or_else(|not| not.as_bytes().escape_ascii().to_string())
    });
    let texts = [
        ("db.response.status_code", record.code.as_deref()),
        ("error.type", error),
        ("rpc.system.name", is_grpc.then_some("grpc")),
        ("rpc.method", is_grpc.then(|| request.route.trim_start_matches('/'))),
        ("http.request.method", is_http.then(|| request.method.as_str())),
        ("http.route", is_http.then_some(request.route)),
        ("client.address", record.client.as_deref()),
        ("user.name", record.user.as_deref()),
        ("ringfort.request_id", Some(&*record.request_id)),
        ("ringfort.outcome", record.outcome.as_deref()),
        ("ringfort.slowest_stage", Some(&*record.blame.stage)),
        ("ringfort.key", key.as_deref()),
    ];
    let mut attributes = of_database(record);
    attributes.extend(
        texts.into_iter().filter_map(|(name, text)| Some(KeyValue::new(name, text?.to_owned()))),
    );
    attributes.extend(
        is_http.then(|| KeyValue::new("http.response.status_code", i64::from(record.status))),
    );
    attributes
}

#[cfg(test)]
mod tests {
    use ringfort_api::diagnostics::SpanIds;
    use ringfort_request::TraceParent;

    use super::*;

    #[test]
    fn the_stages_of_another_node_are_below_the_attempt() {
        let stage = |(stage, node, offset_us): (&str, &str, u64)| StageRecord {
            stage: stage.into(),
            node: node.into(),
            offset_us,
            duration_us: 10,
            ..StageRecord::default()
        };
        let stages =
            [("forward", "a", 0), ("queue", "b", 2), ("replicate", "b", 12)].map(stage).into();
        let record = RequestRecord {
            node: "a".into(),
            operation: "put".into(),
            stages,
            ..RequestRecord::default()
        };
        let ids = SpanIds::new(1, Some(TraceParent { trace_id: 7, span_id: 9, flags: 1 }));
        let state = Some("one=1 , ,two=2".into());
        let request = TracedRequest { record, ids, state, method: http::Method::PUT, route: "" };
        let spans = of(&request);
        let name = |id: SpanId| {
            let found = spans.iter().find(|(_, span)| span.span_context.span_id() == id);
            found.map_or(id.to_string(), |(node, span)| format!("{node}:{}", span.name))
        };
        let edge = |(_, span): &(_, SpanData)| {
            format!("{} > {}", name(span.parent_span_id), name(span.span_context.span_id()))
        };
        let expected = [
            "0000000000000009 > a:put",
            "a:forward > b:put",
            "a:put > a:forward",
            "b:put > b:queue",
            "b:put > b:replicate",
        ];
        assert_eq!(spans.iter().map(edge).collect::<Vec<_>>(), expected);
        assert_eq!(
            spans[1].1.end_time.duration_since(spans[1].1.start_time).unwrap().as_micros(),
            20
        );
        assert_eq!(spans[0].1.span_context.trace_state().header(), "one=1,two=2");
    }
}
