//! `GET /v1/streams`: the streams that the caller may read, each with its groups.

use std::time::Duration;

use ringfort_request::Refusal;

use super::list::{after, bound, write_end};
use super::{messages, relay};
use crate::Keys;
use crate::consumers::list_streams;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::response::json;
use crate::http::response::reply::Reply;
use crate::rules::cursor::{self, Form};
use crate::rules::streams::{self, PAGE_STREAMS_MAX};

pub(super) async fn serve<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let head = Head::parse(&call.parts.headers)?;
    head.refuse_identity()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    if let Some(upstream) = backend.upstream() {
        return relay::of_stream(backend, upstream, call, &head, body, Duration::ZERO, false).await;
    }
    let limit =
        messages::number(&query, "limit", 1..=PAGE_STREAMS_MAX)?.unwrap_or(PAGE_STREAMS_MAX);
    let mut list = streams::names(bound(&query, "prefix")?, limit);
    let form = Form { base64: query.base64()?, ..Form::default() };
    list.after = after(&query, &list, &form)?;
    body.expect_none(backend, call.deadline(&head)).await?;
    let context = call.hand_over(backend, &head).await?;
    let (page, last) =
        list_streams(backend, &call.access, call.link, &context, list.clone()).await?;
    let next_cursor = last.map(|last| cursor::write(&list, &form, &last));
    let mut streams = Vec::new();
    for (name, info) in page {
        let (mut stream, info) = (b"{".to_vec(), messages::info(&info).to_string());
        json::write_bytes(&mut stream, "name", name.to_bytes(), form.base64);
        streams.push([&stream, &b","[..], &info.as_bytes()[1..]].concat());
    }
    let mut document = [&br#"{"streams":["#[..], &streams.join(&b','), b"]"].concat();
    write_end(&mut document, next_cursor.as_deref());
    Ok(Reply::json(document))
}
