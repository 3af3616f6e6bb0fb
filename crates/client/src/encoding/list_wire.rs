//! The HTTP representation of a listing: its query, and its pages in JSON or protobuf.

use bytes::Bytes;
use ringfort_types::request::Consistency;

use super::answer::Answer;
use super::listing::{ListPage, ListQuery};
use super::{protobuf, wire};

/// The parameters of a listing that [`ListQuery`] lacks.
#[derive(Clone, Copy, Default)]
pub(crate) struct Form<'a> {
    pub(crate) delimiter: &'a [u8],
    pub(crate) reverse: bool,
}

/// Decodes a page, and the bound of its age if it is stale.
pub(crate) fn page_of(answer: &Answer) -> Result<(ListPage, Option<u64>), String> {
    let decode = if protobuf::is_chosen(answer) { protobuf::page } else { json_page };
    Ok((decode(&answer.body)?, answer.number(&wire::STALENESS)))
}

fn json_page(body: &Bytes) -> Result<ListPage, String> {
    let wire::PageAnswer { items, next_cursor, .. } = wire::json(body)?;
    let items = items.into_iter().map(wire::ItemAnswer::into_item).collect::<Result<_, _>>()?;
    Ok(ListPage { items, next_cursor })
}

/// The target of a request about a range.
pub(crate) fn list_target(route: &str, query: &ListQuery, base64: bool, form: Form<'_>) -> String {
    let mut pairs = Vec::new();
    let mut pair = |name: &str, value: String| pairs.push(format!("{name}={value}"));
    if !query.prefix.is_empty() {
        pair("prefix", wire::encode_query(&query.prefix));
    }
    if !query.start.is_empty() {
        pair("start", wire::encode_query(&query.start));
    }
    if let Some(end) = &query.end {
        pair("end", wire::encode_query(end));
    }
    if !form.delimiter.is_empty() {
        pair("delimiter", wire::encode_query(form.delimiter));
    }
    if form.reverse {
        pair("reverse", "true".into());
    }
    if let Some(limit) = query.limit {
        pair("limit", limit.to_string());
    }
    if query.keys_only {
        pair("keys_only", "true".into());
    }
    if base64 {
        pair("encoding", "base64".into());
    }
    if query.consistency == Consistency::Stale {
        pair("consistency", "stale".into());
    }
    if let Some(cursor) = &query.cursor {
        pair("cursor", wire::encode_query(cursor.as_bytes()));
    }
    if pairs.is_empty() {
        return route.into();
    }
    format!("{route}?{}", pairs.join("&"))
}
