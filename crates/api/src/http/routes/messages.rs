//! Messages to channels and streams, and the other routes of streams.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http::header::CONTENT_TYPE;
use ringfort_request::{
    Claim, Claimed, Code, Done, Identity, MESSAGES_MAX, Message, Operation, Receipt, Refusal,
    StreamInfo, Write,
};
use serde_json::json;

use super::kv::{key_of_path, parse_ttl};
use super::queues::{self, Change};
use super::relay;
use super::route::StreamRoute;
use crate::consumers::Consumer;
use crate::http::connection::link::OpenRequest;
use crate::http::protobuf;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::{Query, shown};
use crate::http::request::upload::Arriving;
use crate::http::request::{json_body, percent};
use crate::http::response::body::Body;
use crate::http::response::json::BytesWriter;
use crate::http::response::pieces::{self, Document, Step};
use crate::http::response::reply::{Content, Reply};
use crate::rules::admission::Limit;
use crate::rules::operation::stream_name;
use crate::rules::outcome::{invalid, lost_answer, mixed_up};
use crate::rules::streams::{self, LIMIT_DEFAULT, WAIT_MAX, parse_time};
use crate::watchers::Place;
use crate::{Backend, Budget, HttpApi, Keys, OperationKind, grpc};

/// Sends the body to a channel, or to a stream.
pub(super) async fn send<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    name: &str,
    is_stream: bool,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let head = Head::parse(&call.parts.headers)?;
    head.refuse_conditions()?;
    head.refuse_coding()?;
    head.refuse_form()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let ttl =
        query.text("ttl")?.map(|text| parse_ttl(text, "the query parameter ttl")).transpose()?;
    let delay = query
        .text("delay")?
        .map(|text| parse_time(text, "the query parameter delay"))
        .transpose()?;
    let (key, identity) = (key_of_path(name)?, head.identity()?);
    let upload =
        body.read(backend, Limit::of_value(backend.limits()), call.deadline(&head)).await?;
    let value = upload.bytes.clone();
    let operation = if is_stream {
        streams::append(key, value, ttl, delay)?
    } else {
        Operation::Publish { key, value }
    };
    let context = call.hand_over(backend, &head).await?;
    let answered = call.access.write(backend, &context, Write { operation, identity }).await?;
    let document = match answered.done {
        Done::Put(version) => json!({ "version": version.0 }),
        Done::Appended(id) => json!({ "id": id }),
        _ => return Err(mixed_up()),
    };
    Ok(Reply { replayed: answered.replayed, ..Reply::document(&document) })
}

/// Answers any other request for a stream.
pub(super) async fn serve<B: Backend>(
    api: &HttpApi<B>,
    call: &Call<'_>,
    route: StreamRoute<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let (backend, head) = (&*api.backend, Head::parse(&call.parts.headers)?);
    let identity = match route {
        StreamRoute::Step(..) | StreamRoute::Trim(_) => head.identity()?,
        _ => head.refuse_identity().map(|()| Identity::None)?,
    };
    if let Identity::Session { .. } = identity {
        return Err(invalid("this request takes an Idempotency-Key, but no Ringfort-Session"));
    }
    head.refuse_conditions()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let wait = wait_of(&query)?;
    let _places = begin_wait(api, call, wait)?;
    if let Some(upstream) = backend.upstream() {
        let is_claim = matches!(route, StreamRoute::Claim(..));
        return relay::of_stream(backend, upstream, call, &head, body, wait, is_claim).await;
    }
    let (name, group) = route.names();
    let group = group
        .map(|raw| streams::group(percent::decode(raw).unwrap_or_default()))
        .transpose()?
        .unwrap_or_default();
    let (name, deadline) = (stream_name(key_of_path(name)?)?, call.deadline(&head));
    let is_delete = call.parts.method == Method::DELETE;
    let change = match route {
        StreamRoute::Claim(..) => {
            json_body::expect_empty(backend, &head, body, deadline).await.map(|()| None)?
        }
        _ if is_delete || call.parts.method.is_safe() => {
            body.expect_none(backend, deadline).await.map(|()| None)?
        }
        _ => Some(Change::parse(
            route,
            &call.parts.method,
            &json_body::read(backend, &head, body, relay::LIMIT, deadline).await?.bytes,
        )?),
    };
    let context = call.hand_over(backend, &head).await?;
    let _lookout = (!wait.is_zero()).then(|| call.link.lookout.begin());
    let consumer = Consumer { backend, access: &call.access, link: call.link, context, name, wait };
    if let Some(change) = change {
        return change.execute(&consumer, group, identity).await;
    }
    let (limit, base64) = (number(&query, "limit", 1..=MESSAGES_MAX)?, query.base64()?);
    match route {
        _ if is_delete => {
            let generation = required_generation(&query)?;
            Ok(Reply::document(&json!({ "deleted": consumer.delete(group, generation).await? })))
        }
        StreamRoute::Claim(..) => {
            let lease = query.text("lease")?.filter(|text| !text.is_empty());
            let lease =
                lease.map(|text| parse_ttl(text, "the query parameter lease")).transpose()?;
            let claim = Claim { limit: limit.unwrap_or(1), lease_ms: streams::lease_ms(lease) };
            let may_create = query.bytes("create").is_none() || query.flag("create")?;
            let claimed = consumer.claim(group, claim, may_create).await?;
            let rest = rest_of_claim(&claimed);
            items(&backend.budget().overdrawn(), claimed.items, rest, base64).map_err(lost_answer)
        }
        StreamRoute::Listing(.., state) => {
            let page = streams::page(state, group, query.text("cursor")?.unwrap_or_default())?;
            let listed = consumer.list(page, limit.unwrap_or(LIMIT_DEFAULT)).await?;
            counted(&backend.budget(), &queues::page(&listed, state))
        }
        StreamRoute::Message(_, id) => {
            let id = id.parse().map_err(|_| invalid("the id of a message is a whole number"))?;
            counted(&backend.budget(), &queues::located(id, &consumer.locate(id).await?))
        }
        StreamRoute::Info(_) => Ok(Reply::document(&info(&consumer.info().await?))),
        _ => {
            let [after, generation] = ["after", "generation"]
                .map(|name| number(&query, name, 0..=u64::MAX).map(Option::unwrap_or_default));
            let read = consumer.read(after?, limit.unwrap_or(LIMIT_DEFAULT), generation?).await?;
            let rest = format!(
                r#","first_id":{},"last_id":{},"generation":{}"#,
                read.stream.first_id.max(1),
                read.stream.last_id,
                read.stream.generation
            );
            items(&backend.budget(), read.items, rest, base64)
        }
    }
}

/// The condition of a delete. An empty value is refused, because an unset variable of a script must not remove the condition.
fn required_generation(query: &Query) -> Result<Option<u64>, Refusal> {
    let generation = number(query, "if_generation", 1..=u64::MAX)?;
    if generation.is_none() && query.bytes("if_generation").is_some() {
        return Err(invalid(
            "the query parameter if_generation is empty: give the stream's generation",
        ));
    }
    Ok(generation)
}

/// Answers a call of the gRPC service `Streams` that a router has passed on. Request and answer are the call's messages.
pub(super) async fn serve_gateway<B: Backend>(
    api: &HttpApi<B>,
    call: &Call<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let (backend, head) = (&*api.backend, Head::parse(&call.parts.headers)?);
    if backend.upstream().is_some() || !protobuf::is_named(&call.parts.headers, CONTENT_TYPE) {
        let detail =
            "only routers use this request: to append a message, POST to /v1/streams/{name}";
        return Err(Refusal::not_applied(Code::UnsupportedMediaType, detail));
    }
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let (method, wait) = (query.text("method")?.unwrap_or_default(), wait_of(&query)?);
    let _places = begin_wait(api, call, wait)?;
    let upload = body.read(backend, relay::LIMIT, call.deadline(&head)).await?;
    let context = call.hand_over(backend, &head).await?;
    let _lookout = (!wait.is_zero()).then(|| call.link.lookout.begin());
    let caller =
        grpc::StreamsCaller { backend, access: &call.access, link: call.link, context, wait };
    let answer = caller.execute(method, upload.bytes.clone()).await?;
    let answer = backend.budget().overdrawn().share(answer.into()).map_err(lost_answer)?;
    Ok(Reply::new(Content::Protobuf, Body::Full(answer)))
}

/// An answer that may have many errors of jobs, and therefore counts for the budget.
fn counted(budget: &Budget, document: &serde_json::Value) -> Result<Reply, Refusal> {
    let text = Bytes::from(document.to_string() + "\n");
    Ok(Reply::new(Content::Json, Body::Full(budget.share(text)?)))
}

/// A request that waits counts as a watcher for as long as the result is kept.
fn begin_wait<'a, B: Backend>(
    api: &HttpApi<B>,
    call: &Call<'a>,
    wait: Duration,
) -> Result<Option<(Place, OpenRequest<'a>)>, Refusal> {
    if wait.is_zero() {
        return Ok(None);
    }
    let places = (api.options.watchers.enter()?, call.link.open_stream()?);
    call.progress.kind.set(OperationKind::Wait);
    Ok(Some(places))
}

/// The members of a claim's answer that follow its items.
fn rest_of_claim(claimed: &Claimed) -> String {
    let group = claimed.group.as_ref();
    let members = [
        (
            "backoff_ms",
            group.filter(|_| !claimed.items.is_empty()).map(|group| json!(group.backoff_ms)),
        ),
        ("generation", (!claimed.items.is_empty()).then(|| json!(claimed.stream.generation))),
        ("keeps_errors", claimed.keeps_errors.then_some(json!(true))),
        ("group_exists", claimed.group_exists.then_some(json!(true))),
        ("full", claimed.is_group_full().then_some(json!(true))),
        ("missed", group.filter(|group| group.missed > 0).map(|group| json!(group.missed))),
        ("expired", (!claimed.expired.is_empty()).then(|| json!(claimed.expired))),
    ];
    members
        .iter()
        .filter_map(|(name, value)| Some(format!(r#","{name}":{}"#, value.as_ref()?)))
        .collect()
}

fn wait_of(query: &Query) -> Result<Duration, Refusal> {
    let Some(text) = query.text("wait")?.filter(|text| !text.is_empty()) else {
        return Ok(Duration::ZERO);
    };
    let wait = parse_time(text, "the query parameter wait")?;
    (wait <= WAIT_MAX)
        .then_some(wait)
        .ok_or_else(|| invalid("the query parameter wait is at most 60s"))
}

/// An empty parameter is none.
pub(super) fn number<T: std::str::FromStr + PartialOrd + std::fmt::Display>(
    query: &Query,
    name: &'static str,
    range: std::ops::RangeInclusive<T>,
) -> Result<Option<T>, Refusal> {
    let Some(text) = query.text(name)?.filter(|text| !text.is_empty()) else { return Ok(None) };
    let wrong = || {
        invalid(format!(
            "the query parameter {name} is a number from {} to {}; got {}",
            range.start(),
            range.end(),
            shown(text.as_bytes())
        ))
    };
    text.parse().ok().filter(|number| range.contains(number)).map(Some).ok_or_else(wrong)
}

pub(super) fn info(info: &StreamInfo) -> serde_json::Value {
    let groups = info.groups.iter().map(|group| {
        json!({
            "name": String::from_utf8_lossy(&group.name),
            "backlog": group.backlog,
            "pending": group.pending,
            "waiting": group.waiting,
            "dead": group.dead,
            "missed": group.missed,
            "oldest_waiting_ms": group.oldest_waiting_ms,
            "max_deliveries": Some(group.max_deliveries).filter(|max| *max > 0),
            "backoff_ms": group.backoff_ms,
            "jitter": group.has_jitter,
            "delayed": group.delayed,
        })
    });
    json!({
        "first_id": info.stream.first_id,
        "last_id": info.stream.last_id,
        "generation": info.stream.generation,
        "messages": info.stream.count,
        "bytes": info.stream.bytes,
        "delayed": info.stream.delayed,
        "retain": queues::retention_name(info.stream.removes_finished),
        "groups": Vec::from_iter(groups),
    })
}

fn items(
    budget: &Budget,
    mut items: Vec<Message>,
    rest: String,
    base64: bool,
) -> Result<Reply, Refusal> {
    let reservation = budget.hold(items.iter_mut().map(|item| &mut item.value), 0)?;
    Ok(Reply::new(
        Content::Json,
        pieces::body(
            ItemsDocument { items: items.into_iter(), rest, base64, previous: None },
            reservation,
        ),
    ))
}

/// `{"items":[…]…}`.
struct ItemsDocument {
    items: std::vec::IntoIter<Message>,
    /// The end of the JSON document: the members that follow the `items` array.
    rest: String,
    base64: bool,
    /// What follows the value that was written last.
    previous: Option<String>,
}

impl Document for ItemsDocument {
    fn write_next(&mut self, out: &mut Vec<u8>) -> Step {
        let previous = self.previous.take();
        out.extend_from_slice(previous.as_deref().unwrap_or(r#"{"items":["#).as_bytes());
        let Some(Message { id, value, claim, deliveries, .. }) = self.items.next() else {
            out.extend_from_slice(format!("]{}}}", self.rest).as_bytes());
            return Step::End;
        };
        out.extend_from_slice(
            format!(r#"{}{{"id":{id},"#, if previous.is_some() { "," } else { "" }).as_bytes(),
        );
        self.previous = Some(if claim == 0 {
            "}".into()
        } else {
            format!(r#","receipt":"{}","deliveries":{deliveries}}}"#, Receipt { id, claim })
        });
        Step::Value(BytesWriter::begin(out, "value", value, self.base64))
    }
}
