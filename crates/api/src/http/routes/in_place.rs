//! `POST /v1/increment/{key}` and `POST /v1/expire/{key}`: writes that bring no value.

use ringfort_request::{Code, Condition, Done, Operation, Refusal, Write};
use ringfort_types::Key;

use super::kv::{key_of_path, parse_ttl};
use crate::Keys;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::json_body;
use crate::http::request::query::{self, Query};
use crate::http::request::upload::Arriving;
use crate::http::response::reply::Reply;
use crate::rules::operation::step_of;
use crate::rules::outcome::mixed_up;

const TTL: &str = "the query parameter ttl";

/// Answers a request, whose operation one of the functions below makes.
pub(super) async fn serve<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    raw_key: &str,
    parameters: &[&'static str],
    body: &mut Arriving,
    operation_of: fn(Key, &Query, Condition) -> Result<Operation, Refusal>,
) -> Result<Reply, Refusal> {
    let mut head = Head::parse(&call.parts.headers)?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let operation = operation_of(key_of_path(raw_key)?, &query, head.condition()?)?;
    let write = Write { operation, identity: head.identity()? };
    // A web page of another origin must not be able to send this.
    json_body::expect_empty(backend, &head, body, call.deadline(&head)).await?;
    let context = call.hand_over(backend, &head).await?;
    let written = call.access.write(backend, &context, write).await;
    let answered = written.map_err(|refusal| head.explain(refusal))?;
    let (document, version) = match answered.done {
        Done::Incremented { value, version } => {
            (format!(r#"{{"value":"{value}","version":{version}}}"#), version)
        }
        Done::Put(version) => (format!(r#"{{"version":{version}}}"#), version),
        _ => return Err(mixed_up()),
    };
    let reply = Reply::json(document.into_bytes());
    Ok(Reply { etag: Some(version), replayed: answered.replayed, ..reply })
}

pub(super) fn increment(
    key: Key,
    query: &Query,
    condition: Condition,
) -> Result<Operation, Refusal> {
    let step = step_of(number(query, "by")?, number(query, "min")?, number(query, "max")?)?;
    let ttl = given(query, "ttl")?.map(|text| parse_ttl(text, TTL)).transpose()?;
    Ok(Operation::Increment { key, step, ttl, condition })
}

pub(super) fn expire(key: Key, query: &Query, condition: Condition) -> Result<Operation, Refusal> {
    let ttl = match given(query, "ttl")? {
        Some("none") => None,
        Some(text) => Some(parse_ttl(text, TTL)?),
        None => {
            let detail = format!("{TTL} is missing: it is a time such as 30s, or none");
            return Err(Refusal::new(Code::InvalidArgument, detail));
        }
    };
    Ok(Operation::Expire { key, ttl, condition })
}

/// A parameter that is not empty.
fn given<'a>(query: &'a Query, name: &'static str) -> Result<Option<&'a str>, Refusal> {
    Ok(query.text(name)?.filter(|text| !text.is_empty()))
}

/// An empty bound is none. An empty amount is a mistake.
fn number(query: &Query, name: &'static str) -> Result<Option<i64>, Refusal> {
    let Some(text) = query.text(name)?.filter(|text| !text.is_empty() || name == "by") else {
        return Ok(None);
    };
    text.parse().map(Some).map_err(|_| {
        let shown = query::shown(text.as_bytes());
        let detail =
            format!("the query parameter {name} is a whole number of 64 bits; got {shown}");
        Refusal::new(Code::InvalidArgument, detail)
    })
}
