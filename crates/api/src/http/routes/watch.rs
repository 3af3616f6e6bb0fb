//! `GET /v1/watch` and `GET /v1/channels`: an answer that goes on until one side ends it.

use std::rc::Rc;

use http::header::{ACCEPT, AUTHORIZATION};
use http::request::Parts;
use http::{HeaderMap, Method};
use ringfort_request::{Code, Note, Refusal, Watch, WatchBatch, WatchFrom};

use super::kv::key_of_path;
use super::route::Route;
use crate::access::Access;
use crate::http::connection::link::OpenRequest;
use crate::http::request::accept;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::response::body::Body;
use crate::http::response::exchange::{Exchange, Outbox};
use crate::http::response::lines::Lines;
use crate::http::response::reply::{Content, Reply};
use crate::watcher::{self, Watcher};
use crate::{Backend, Permission, Watchers};

pub(super) async fn serve<B: Backend>(
    backend: &Rc<B>,
    watchers: &Watchers,
    call: &Call<'_>,
    route: Route<'_>,
    parameters: &[&'static str],
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let (headers, backend) = (&call.parts.headers, Rc::clone(backend));
    let head = Head::parse(headers)?;
    head.refuse_identity()?;
    let query = Query::parse(call.parts.uri.query(), parameters)?;
    let name = if let Route::Channel(raw) = route {
        Some(key_of_path(raw)?.to_bytes())
    } else {
        query.bytes("key").cloned()
    };
    let selector = watcher::selector(route != Route::Watch, name, query.bytes("prefix").cloned())?;
    let from = WatchFrom::parse(last_event_id(headers).or(query.text("from")?).unwrap_or_default());
    let (as_events, keys_only) = (wants_events(headers), query.flag("keys_only")?);
    let mut lines =
        Lines { as_events, base64: query.base64()?, keys_only, token: from.as_str().to_owned() };
    body.expect_none(&*backend, call.deadline(&head)).await?;
    let context = call.hand_over(&*backend, &head).await?;
    let (watch, _opening) = (Watch { selector, from, keys_only }, call.link.open_stream()?);
    let (mut watcher, mut batch) =
        Watcher::open(&*backend, &call.access, &context, watchers, &watch).await?;
    let (link, outbox) = (Rc::clone(call.link), Outbox::new(call.link));
    let (caller, authorization, request_id) =
        (call.access.caller()?, headers.get(AUTHORIZATION).cloned(), call.request_id.clone());
    let sending = Rc::clone(&outbox);
    let run = async move {
        let _open =
            [&link.open_requests, &link.open_streams, &link.watches].map(OpenRequest::among);
        let access = Access::resume(
            &link.client,
            authorization.as_ref().map(AsRef::as_ref),
            caller,
            Permission::Keys,
        );
        while !matches!(batch.note, Some(Note::End(_))) {
            lines.send(&link, &sending, batch).await;
            batch = watcher.next(&*backend, &access, &link).await;
        }
        drop(watcher);
        if let Some(Note::End(why)) = &batch.note {
            access.log_refusal(&*backend, &request_id, why, || "GET /v1/watch".into());
        }
        lines.send(&link, &sending, batch).await;
        None
    };
    let exchange = Exchange::new(Box::pin(run), outbox, Rc::clone(call.link));
    Ok(Reply::new(
        if as_events { Content::Events } else { Content::Lines },
        Body::Frames(Box::new(exchange)),
    ))
}

/// A browser never reconnects after a status other than 200. So a refusal that it can overcome becomes an event.
pub(crate) fn refusal_as_event(parts: &Parts, refusal: &Refusal) -> Option<Reply> {
    let resumed = last_event_id(&parts.headers);
    let passes = resumed.is_some() && refusal.code.is_transient();
    let is_watch = || {
        matches!(
            Route::find(parts.uri.path()),
            Ok(Route::Watch | Route::Channels | Route::Channel(_))
        )
    };
    if !(passes || refusal.code == Code::HistoryGone)
        || parts.method != Method::GET
        || !wants_events(&parts.headers)
        || !is_watch()
    {
        return None;
    }
    let mut lines = Lines {
        as_events: true,
        base64: false,
        keys_only: false,
        token: resumed.unwrap_or_default().to_owned(),
    };
    let mut out = Vec::new();
    lines.advance(WatchBatch::end(refusal.clone()).token);
    lines.write_note(&mut out, &Note::End(refusal.clone()));
    Some(Reply::new(Content::Events, Body::Full(out.into())))
}

fn wants_events(headers: &HeaderMap) -> bool {
    accept::takes(headers, ACCEPT, "text/event-stream")
}

fn last_event_id(headers: &HeaderMap) -> Option<&str> {
    headers.get("last-event-id")?.to_str().ok().filter(|id| !id.is_empty())
}
