//! `GET /v1/kv` and `GET /v1/count`: listings and counts, page by page.

use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::ACCEPT;
use ringfort_request::{Code, Item, List, Refusal};
use ringfort_types::Key;
use ringfort_types::limits::{LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX, LIST_PAGE_BYTES_MAX};

use super::stream;
use crate::http::protobuf;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::{self, Query};
use crate::http::request::upload::Arriving;
use crate::http::response::json::{self, BytesWriter};
use crate::http::response::pieces::{self, Document, Step};
use crate::http::response::reply::{Content, Reply};
use crate::rules::cursor::{self, Form};
use crate::rules::listing;
use crate::{Keys, walks};

/// Answers a request for a listing.
pub(crate) async fn serve<B: Keys>(
    shared: &Rc<B>,
    call: &Call<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let backend = &**shared;
    let head = Head::parse(&call.parts.headers)?;
    head.refuse_identity()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let (list, form) = parse(&query)?;
    body.expect_none(backend, call.deadline(&head)).await?;
    let context = call.hand_over(backend, &head).await?;
    if !form.delimiter.is_empty() {
        let delimiter = form.delimiter.clone();
        let mut page =
            walks::folders(backend, &call.access, &context, list.clone(), delimiter).await?;
        let reservation = hold(backend, &mut page.items, &page.folders)?;
        let next_cursor = page.next_after.map(|last| cursor::write(&list, &form, &last));
        let document = PageDocument {
            folders: Some(page.folders),
            ..PageDocument::new(page.items, next_cursor, &list, &form)
        };
        let reply = Reply::new(Content::Json, pieces::body(document, reservation));
        let staleness_ms = call.aged(backend.now(), page.staleness_ms, list.max_staleness)?;
        return Ok(Reply { staleness_ms, ..reply });
    }
    if let Some(scan) = stream::asked_for(call.parts, &list) {
        return stream::serve(shared, call, &context, scan).await;
    }
    let mut page = call.access.list(backend, &context, list.clone()).await?;
    let next_cursor =
        listing::continues_after(&page)?.map(|last| cursor::write(&list, &form, last));
    let reservation = hold(backend, &mut page.items, &[])?;
    let staleness_ms = call.aged(backend.now(), page.staleness_ms, list.max_staleness)?;
    if protobuf::is_named(&call.parts.headers, ACCEPT) {
        let body = protobuf::page(page.items, next_cursor, reservation);
        return Ok(Reply { staleness_ms, ..Reply::new(Content::Protobuf, body) });
    }
    let document = PageDocument::new(page.items, next_cursor, &list, &form);
    Ok(Reply { staleness_ms, ..Reply::new(Content::Json, pieces::body(document, reservation)) })
}

/// Counts the items and folders of a page towards the budget.
fn hold(
    backend: &impl Keys,
    items: &mut [Item],
    folders: &[Key],
) -> Result<crate::Reservation, Refusal> {
    let names = items.iter().map(|item| &item.key).chain(folders);
    let name_bytes = names.map(|name| name.as_bytes().len()).sum();
    backend.budget().hold(items.iter_mut().map(|item| &mut item.value), name_bytes)
}

/// Answers a request for a count.
pub(crate) async fn count<B: Keys>(
    backend: &B,
    call: &Call<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let head = Head::parse(&call.parts.headers)?;
    head.refuse_identity()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let (prefix, start, end) =
        (bound(&query, "prefix")?, bound(&query, "start")?, bound(&query, "end")?);
    let (consistency, max_staleness) = query.consistency()?;
    let mut list = List { max_staleness, ..listing::counting(prefix, start, end, consistency) };
    let form = Form { is_count: true, ..Form::default() };
    list.after = after(&query, &list, &form)?;
    body.expect_none(backend, call.deadline(&head)).await?;
    let context = call.hand_over(backend, &head).await?;
    let count = walks::count(backend, &call.access, &context, list.clone()).await?;
    let mut document = format!(r#"{{"count":{}"#, count.keys).into_bytes();
    let next_cursor = count.next_after.map(|last| cursor::write(&list, &form, &last));
    write_end(&mut document, next_cursor.as_deref());
    Ok(Reply {
        staleness_ms: call.aged(backend.now(), count.staleness_ms, list.max_staleness)?,
        ..Reply::json(document)
    })
}

/// The position that the cursor names.
pub(super) fn after(query: &Query, list: &List, form: &Form) -> Result<Option<Key>, Refusal> {
    let cursor = query.bytes("cursor").filter(|cursor| !cursor.is_empty());
    cursor.map(|cursor| cursor::read(list, form, cursor)).transpose()
}

fn parse(query: &Query) -> Result<(List, Form), Refusal> {
    let limit = match query.text("limit")? {
        None => LIST_LIMIT_DEFAULT,
        Some(text) => parse_limit(text)?,
    };
    let (consistency, max_staleness) = query.consistency()?;
    let mut list = List {
        prefix: bound(query, "prefix")?,
        start: bound(query, "start")?,
        end: Some(bound(query, "end")?).filter(|end| !end.is_empty()),
        after: None,
        limit,
        bytes_max: LIST_PAGE_BYTES_MAX,
        keys_only: query.flag("keys_only")?,
        reverse: query.flag("reverse")?,
        of_streams: false,
        consistency,
        max_staleness,
    };
    let form =
        Form { base64: query.base64()?, delimiter: bound(query, "delimiter")?, ..Form::default() };
    list.after = after(query, &list, &form)?;
    Ok((list, form))
}

fn parse_limit(text: &str) -> Result<usize, Refusal> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse() {
        Ok(limit @ 1..=LIST_LIMIT_MAX) if digits => Ok(limit),
        _ => {
            let shown = query::shown(text.as_bytes());
            let detail = format!(
                "the query parameter limit is a whole number from 1 to {LIST_LIMIT_MAX}; got {shown}"
            );
            Err(Refusal::new(Code::InvalidArgument, detail))
        }
    }
}

/// The beginning or end of a range, or a delimiter; empty means that there is none.
pub(super) fn bound(query: &Query, name: &'static str) -> Result<Bytes, Refusal> {
    let bytes = query.bytes(name).cloned().unwrap_or_default();
    listing::bound(bytes, format_args!("the query parameter {name}"))
}

/// `{"items":[…],"next_cursor":…}`.
struct PageDocument {
    items: std::vec::IntoIter<Item>,
    /// With a delimiter.
    folders: Option<Vec<Key>>,
    /// The item whose value is being written.
    open_item: Option<Item>,
    begun: bool,
    first: bool,
    next_cursor: Option<String>,
    keys_only: bool,
    base64: bool,
}

impl PageDocument {
    fn new(items: Vec<Item>, next_cursor: Option<String>, list: &List, form: &Form) -> Self {
        Self {
            items: items.into_iter(),
            folders: None,
            open_item: None,
            begun: false,
            first: true,
            next_cursor,
            keys_only: list.keys_only,
            base64: form.base64,
        }
    }
}

/// Writes `prefixes`, and `prefixes_b64` if it has any.
fn write_folders(out: &mut Vec<u8>, folders: &[Key], base64: bool) {
    let (mut texts, mut encoded) = (Vec::new(), Vec::new());
    for folder in folders.iter().map(Key::as_bytes) {
        match std::str::from_utf8(folder) {
            Ok(text) if !base64 => texts.push(text.to_owned()),
            _ => encoded.push(STANDARD.encode(folder)),
        }
    }
    let encoded = (!encoded.is_empty()).then_some(("prefixes_b64", encoded));
    for (name, texts) in [("prefixes", texts)].into_iter().chain(encoded) {
        out.extend_from_slice(format!(r#","{name}":["#).as_bytes());
        for (index, text) in texts.iter().enumerate() {
            out.extend((index > 0).then_some(b','));
            json::write_text(out, text);
        }
        out.push(b']');
    }
}

pub(super) fn write_end(out: &mut Vec<u8>, next_cursor: Option<&str>) {
    out.extend_from_slice(b",\"next_cursor\":");
    match next_cursor {
        Some(cursor) => json::write_text(out, cursor),
        None => out.extend_from_slice(b"null"),
    }
    out.push(b'}');
}

impl Document for PageDocument {
    fn write_next(&mut self, out: &mut Vec<u8>) -> Step {
        if !self.begun {
            self.begun = true;
            out.extend_from_slice(b"{\"items\":[");
            return Step::More;
        }
        if let Some(item) = self.open_item.take() {
            out.extend_from_slice(b",\"version\":");
            json::write_number(out, item.version.0);
            if let Some(ttl_ms) = item.ttl_ms {
                out.extend_from_slice(b",\"ttl_ms\":");
                json::write_number(out, ttl_ms);
            }
            out.push(b'}');
            return Step::More;
        }
        let Some(mut item) = self.items.next() else {
            out.push(b']');
            if let Some(folders) = &self.folders {
                write_folders(out, folders, self.base64);
            }
            write_end(out, self.next_cursor.as_deref());
            return Step::End;
        };
        out.extend_from_slice(if std::mem::take(&mut self.first) { b"{" } else { b",{" });
        json::write_bytes(out, "key", item.key.to_bytes(), self.base64);
        let value = std::mem::take(&mut item.value);
        self.open_item = Some(item);
        if self.keys_only {
            return Step::More;
        }
        out.push(b',');
        Step::Value(BytesWriter::begin(out, "value", value, self.base64))
    }
}
