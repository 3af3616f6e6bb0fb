//! The routes of a single key: the fast path. No JSON is parsed, nothing is boxed, and what is allocated is the key, a
//! buffered body if it came in pieces, and what the answer says.

use std::borrow::Cow;
use std::time::Duration;

use http::header::ACCEPT;
use http::{Method, StatusCode};
use ringfort_request::{Code, Done, Found, Get, GetResult, Operation, Refusal, Write};
use ringfort_types::{Key, Version, parse_duration};

use crate::Keys;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::percent;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::response::body::Body;
use crate::http::response::json::Digits;
use crate::http::response::reply::{Content, Reply};
use crate::rules::admission::Limit;
use crate::rules::operation::{check_ttl, refuse_key};
use crate::rules::outcome::mixed_up;

/// Answers a request for one key, with the key as it stands in the path.
pub(crate) async fn serve<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    raw_key: &str,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let method = &call.parts.method;
    let head = Head::parse(&call.parts.headers)?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let key = key_of_path(raw_key)?;
    match *method {
        Method::PUT => put(backend, call, head, &query, key, body).await,
        Method::DELETE => delete(backend, call, head, key, body).await,
        _ => get(backend, call, &head, &query, key, body).await,
    }
}

async fn get<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
    query: &Query,
    key: Key,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_identity()?;
    let (consistency, max_staleness) = query.consistency()?;
    body.expect_none(backend, call.deadline(head)).await?;
    let context = call.hand_over(backend, head).await?;
    let GetResult { found, staleness_ms } =
        call.access.get(backend, &context, Get { key, consistency, max_staleness }).await?;
    let staleness_ms = call.aged(backend.now(), staleness_ms, max_staleness)?;
    Ok(Reply { staleness_ms, ..reading(found, head) })
}

/// The answer to a read, by what stands and what the conditions ask.
fn reading(found: Option<Found>, head: &Head<'_>) -> Reply {
    let Some(found) = found else {
        return Reply::refusal(&Refusal::new(Code::KeyNotFound, "the key is absent"), b"");
    };
    if head.if_match().is_some_and(|tags| !tags.matches(found.version)) {
        let refusal = head.explain(Refusal::precondition(found.version));
        return Reply::refusal(&Refusal { outcome: None, ..refusal }, b"");
    }
    let reply = if head.if_none_match().is_some_and(|tags| tags.matches(found.version)) {
        Reply { status: StatusCode::NOT_MODIFIED, ..Reply::new(Content::None, Body::Empty) }
    } else {
        Reply::new(Content::Octets, Body::Full(found.value))
    };
    Reply { etag: Some(found.version), ttl_ms: found.ttl_ms, ..reply }
}

async fn put<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    mut head: Head<'_>,
    query: &Query,
    key: Key,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_coding()?;
    let text = query.text("ttl")?;
    let keeps_ttl = text == Some("keep");
    let text = text.filter(|_| !keeps_ttl);
    let ttl = text.map(|text| parse_ttl(text, "the query parameter ttl")).transpose()?;
    let condition = head.condition()?;
    let identity = head.identity()?;
    let upload =
        body.read(backend, Limit::of_value(backend.limits()), call.deadline(&head)).await?;
    let value = upload.bytes.clone();
    let operation = match keeps_ttl {
        true => Operation::PutKeepingTtl { key, value, condition },
        false => Operation::Put { key, value, ttl, condition },
    };
    let context = call.hand_over(backend, &head).await?;
    let write = Write { operation, identity };
    let answered = call
        .access
        .write(backend, &context, write)
        .await
        .map_err(|refusal| head.explain(refusal))?;
    let Done::Put(version) = answered.done else { return Err(mixed_up()) };
    let document = version_document(b"{\"version\":", version);
    let reply = if call.parts.headers.contains_key(ACCEPT) {
        Reply::json(document)
    } else {
        // The first version's benchmark compares these bytes. What people use at a prompt sends an `Accept`.
        Reply::new(Content::Json, Body::Full(document.into()))
    };
    Ok(Reply { etag: Some(version), replayed: answered.replayed, ..reply })
}

async fn delete<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    mut head: Head<'_>,
    key: Key,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let condition = head.condition()?;
    let identity = head.identity()?;
    body.expect_none(backend, call.deadline(&head)).await?;
    let context = call.hand_over(backend, &head).await?;
    let write = Write { operation: Operation::Delete { key, condition }, identity };
    let answered = call
        .access
        .write(backend, &context, write)
        .await
        .map_err(|refusal| head.explain(refusal))?;
    let document = match answered.done {
        Done::Deleted(Some(version)) => {
            version_document(b"{\"deleted\":true,\"version\":", version)
        }
        Done::Deleted(None) => b"{\"deleted\":false}".to_vec(),
        _ => return Err(mixed_up()),
    };
    Ok(Reply { replayed: answered.replayed, ..Reply::json(document) })
}

fn version_document(beginning: &[u8], version: Version) -> Vec<u8> {
    let digits = Digits::of(version.0);
    let digits = digits.as_bytes();
    // Exactly what it takes with the end of its line: nothing is allocated again.
    let mut document = Vec::with_capacity(beginning.len() + digits.len() + 2);
    document.extend_from_slice(beginning);
    document.extend_from_slice(digits);
    document.push(b'}');
    document
}

pub(super) fn key_of_path(raw: &str) -> Result<Key, Refusal> {
    let bytes = percent::decode(raw).map_err(|bad| {
        let detail = format!(
            "the key in the path has a % without two hexadecimal digits, {} bytes into it",
            bad.at
        );
        Refusal::new(Code::InvalidArgument, detail)
    })?;
    Key::new(bytes).map_err(|error| refuse_key(&error))
}

/// Parses a time to live.
pub(crate) fn parse_ttl(text: &str, part: &'static str) -> Result<Duration, Refusal> {
    let invalid = |detail: String| Refusal::new(Code::InvalidArgument, Cow::Owned(detail));
    let ttl = parse_duration(text).map_err(|error| invalid(format!("{part}: {error}")))?;
    check_ttl(ttl, part)
}
