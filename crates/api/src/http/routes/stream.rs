//! `GET /v1/kv` as a stream, for gateways. The flow control of its connection is the credit.
//!
//! Sources: `docs/formats/gateway.md`; RFD 22.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION};
use http::request::Parts;
use http::{HeaderValue, Method, Version};
use prost::Message;
use ringfort_auth::Caller;
use ringfort_request::{Consistency, Context, List, Page, Refusal, Scan, Trace};
use ringfort_types::Key;

use crate::access::Access;
use crate::grpc::gateway::{StreamEvent, stream_event};
use crate::http::connection::link::{Link, closing};
use crate::http::protobuf::{STREAM_MEDIA_TYPE, item_of};
use crate::http::request::call::Call;
use crate::http::response::body::Body;
use crate::http::response::exchange::{Exchange, Outbox};
use crate::http::response::reply::{Content, Reply};
use crate::reader::{ITEM_BYTES_MAX, ITEM_KEYS_MAX, Reader};
use crate::{Keys, Permission};

/// The stream that a request accepts in place of a page. A stale listing gets none: a gateway cannot tell how long an item was under way.
pub(super) fn asked_for(parts: &Parts, list: &List) -> Option<Scan> {
    let mut accepted = parts.headers.get(ACCEPT)?.to_str().ok()?.split(',').map(str::trim);
    let keys = accepted.find_map(|of| of.strip_prefix(STREAM_MEDIA_TYPE)?.strip_prefix(";keys="));
    let keys_max = keys?.parse().ok()?;
    let is_possible = parts.method == Method::GET
        && parts.version < Version::HTTP_2
        && !list.reverse
        && list.consistency == Consistency::Linearizable;
    let list = List { limit: ITEM_KEYS_MAX, bytes_max: ITEM_BYTES_MAX, ..list.clone() };
    (is_possible && keys_max > 0).then_some(Scan { list, keys_max })
}

/// Answers with a stream. Its first item is read before the answer begins, so that a refusal is an ordinary one.
pub(super) async fn serve<B: Keys>(
    backend: &Rc<B>,
    call: &Call<'_>,
    context: &Context,
    mut scan: Scan,
) -> Result<Reply, Refusal> {
    let caller = call.access.caller()?;
    let mut first = call.access.list(&**backend, context, scan.next_page()).await?;
    scan.advance(&mut first);
    let (has_more, first) = (first.more, backend.budget().share(encode_page(first))?);
    if !has_more {
        return Ok(Reply::new(Content::Stream, Body::Full(first)));
    }
    let (link, outbox) = (Rc::clone(call.link), Outbox::new(call.link));
    let rest = Rest {
        backend: Rc::clone(backend),
        link: Rc::clone(&link),
        outbox: Rc::clone(&outbox),
        authorization: call.parts.headers.get(AUTHORIZATION).cloned(),
        request_id: call.request_id.clone(),
        caller,
        timeout: context.deadline.since(context.arrived),
        trace: context.trace.clone(),
    };
    let exchange = Exchange::new(Box::pin(rest.run(first, scan)), outbox, link);
    Ok(Reply::new(Content::Stream, Body::Frames(Box::new(exchange))))
}

/// A stream whose answer has begun.
struct Rest<B> {
    backend: Rc<B>,
    link: Rc<Link>,
    outbox: Rc<Outbox>,
    authorization: Option<HeaderValue>,
    request_id: HeaderValue,
    /// For whom the first item was read.
    caller: Rc<Caller>,
    /// The time for each item.
    timeout: Duration,
    trace: Trace,
}

impl<B: Keys> Rest<B> {
    async fn run(self, first: Bytes, scan: Scan) -> Option<http::HeaderMap> {
        self.link.carries_stream.set(true);
        self.outbox.send(first).await;
        let (header, caller) = (self.authorization.as_ref(), Rc::clone(&self.caller));
        let header = header.map(HeaderValue::as_bytes);
        let access = Access::resume(&self.link.client, header, caller, Permission::Keys);
        let mut position = scan.list.after.clone();
        if let Err(refusal) = self.send_items(&access, scan, &mut position).await {
            access.log_refusal(&*self.backend, &self.request_id, &refusal, || "GET /v1/kv".into());
            let position = position.map_or_default(|key| key.to_bytes());
            let (code, detail) = (refusal.code.as_str().to_owned(), refusal.detail.into_owned());
            let end = stream_event::Event::End(stream_event::End { position, code, detail });
            self.outbox.put(encode(end));
        }
        self.link.carries_stream.set(false);
        None
    }

    async fn send_items(
        &self,
        access: &Access<'_>,
        scan: Scan,
        position: &mut Option<Key>,
    ) -> Result<(), Refusal> {
        let backend = &*self.backend;
        let mut reader = Reader::new(backend, access, scan)?;
        while self.link.closing.get().is_none() {
            let arrived = backend.now();
            let deadline = arrived + self.timeout;
            let principal = access.confirm(backend, deadline).await?;
            let context = Context { arrived, deadline, principal, trace: self.trace.clone() };
            let page = reader.next(&context).await?;
            let has_more = page.more;
            self.outbox.send_read(encode_page(page)).await?;
            *position = reader.position().cloned();
            if !has_more {
                return Ok(());
            }
        }
        Err(closing())
    }
}

fn encode_page(page: Page) -> Bytes {
    let items = page.items.into_iter().map(item_of).collect();
    encode(stream_event::Event::Page(stream_event::Page { items, more: page.more }))
}

fn encode(event: stream_event::Event) -> Bytes {
    StreamEvent { event: Some(event) }.encode_length_delimited_to_vec().into()
}
