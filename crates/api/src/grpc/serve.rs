//! What happens to every call, whatever its method.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;

use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Response};
use hyper::body::Incoming;
use ringfort_request::ClusterChange::{CancelDrain, Drain, Remove};
use ringfort_request::{Code, Refusal};
use ringfort_types::Monotonic;

use super::call::{Call, Timing, too_late};
use super::compression::Compression;
use super::inbox::Inbox;
use super::method::{self, Method, MethodInfo};
use super::tally::Tally;
use super::{batch, cluster, fields, health, kv, metadata, pages, reflection, scan, status};
use crate::access::Access;
use crate::http::connection::link::Link;
use crate::http::request::head::Head;
use crate::http::request::host;
use crate::http::request::upload::Arriving;
use crate::http::response::body::{Body, Outgoing};
use crate::http::response::exchange::{Exchange, Outbox};
use crate::http::{REQUEST_ID, caught};
use crate::notes::Notes;
use crate::recording::{Ending, Recording};
use crate::rules::admission;
use crate::rules::outcome::Progress;
use crate::{Backend, HttpApi, OperationKind, Surface};

const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// Answers one call. A stream goes on as the body of the response.
pub(crate) async fn serve<B: Backend>(
    api: Rc<HttpApi<B>>,
    link: Rc<Link>,
    parts: Parts,
    incoming: Incoming,
) -> Response<Outgoing> {
    let body = Arriving::new(incoming, parts.version);
    let info = method::find(parts.uri.path());
    let progress = Progress::new(info.is_none_or(|info| info.method.may_write()));
    progress.kind.set(info.map_or(OperationKind::Other, |info| info.method.kind()));
    let ((number, request_id), outbox) = (api.request_ids.next(), Outbox::new(&link));
    let tally = Rc::new(Tally::new(Rc::clone(&api.backend), progress));
    let arrival = Arrival {
        api,
        link: Rc::clone(&link),
        parts,
        info,
        number,
        request_id: request_id.clone(),
        outbox: Rc::clone(&outbox),
        tally: Rc::clone(&tally),
    };
    let mut exchange = Exchange::new(Box::pin(arrival.run(body)), outbox, link);
    let (mut headers, body) = match poll_fn(|cx| exchange.poll_head(cx)).await {
        Some(trailers) => (trailers, Body::Empty),
        None => (http::HeaderMap::new(), Body::Frames(Box::new(exchange))),
    };
    tally.note_response();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(metadata::MEDIA_TYPE));
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers.insert(REQUEST_ID, request_id);
    let mut response = Response::new(Outgoing::new(body, None));
    *response.headers_mut() = headers;
    response
}

/// A call whose headers have arrived. It owns what the handler borrows.
struct Arrival<B: Backend> {
    api: Rc<HttpApi<B>>,
    link: Rc<Link>,
    parts: Parts,
    info: Option<MethodInfo>,
    /// Its request id, as a number and as a header.
    number: u64,
    request_id: HeaderValue,
    outbox: Rc<Outbox>,
    tally: Rc<Tally<B>>,
}

impl<B: Backend> Arrival<B> {
    /// Runs the call to its end. Returns the trailers.
    async fn run(self, mut body: Arriving) -> Option<http::HeaderMap> {
        let _open = self.link.open_request();
        let authorization = self.parts.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let notes = Notes::new(&self.api.recorder, self.number, &self.parts.headers);
        let access = Access::new(&self.link.client, authorization, &notes);
        let recording = Recording {
            backend: &*self.api.backend,
            notes: &notes,
            access: &access,
            progress: &self.tally.progress,
            arrived: self.tally.arrived,
            method: &self.parts.method,
            rpc: Some(self.info.map_or("", |info| info.path)),
            responded: Some(&self.tally.responded),
            is_finished: false,
        };
        let compression = Compression::of(&self.parts.headers);
        let result = self
            .link
            .footprint
            .scope(caught(pin!(self.answer(&access, &compression, &mut body))))
            .await;
        let result = result.unwrap_or_else(|panicked| Err(panicked.report(&self.request_id)));
        let refusal = result.err().map(|refusal| self.refuse(&access, refusal));
        if body.is_open() {
            body.drop_rest(&self.link.footprint);
        }
        let now = self.api.backend.now();
        self.link.active_at.set(now);
        refusal.iter().for_each(|refusal| notes.note_refusal(refusal));
        let (code, outcome) =
            refusal.as_ref().map_or((None, None), |of| (Some(of.code), of.outcome));
        let (at, status) =
            (self.tally.responded.get().unwrap_or(now), code.map_or(200, Code::status));
        recording.finish(Ending { at, status, code, outcome });
        Some(status::trailers(refusal.as_ref(), compression.status()))
    }

    async fn answer(
        &self,
        access: &Access<'_>,
        compression: &Compression,
        body: &mut Arriving,
    ) -> Result<(), Refusal> {
        let (backend, headers) = (&*self.api.backend, &self.parts.headers);
        let MethodInfo { method, permission, .. } = self.served_method()?;
        let began = self.tally.arrived;
        let end = metadata::timeout(headers)?.map(|timeout| began + timeout);
        let timing = Timing { began, end, step: Head::timeout_of(headers) };
        access.admit(backend, permission, began, || timing.deadline()).await?;
        metadata::require_protobuf(headers)?;
        let head = Head::parse(headers)?;
        metadata::refuse_fields(&head, &self.parts.uri)?;
        let mut call = Call {
            backend,
            access,
            link: &self.link,
            head,
            progress: &self.tally.progress,
            inbox: Inbox::new(backend, method, compression, body),
            outbox: &self.outbox,
            timing,
        };
        let handler = pin!(self.dispatch(method, &mut call));
        if method.is_streaming() { self.bound_stream(handler, end).await } else { handler.await }
    }

    /// The method, if this API serves it now.
    fn served_method(&self) -> Result<MethodInfo, Refusal> {
        let options = &self.api.options;
        host::check(&self.parts, options, &*self.api.backend)?;
        let info =
            self.info.filter(|info| options.surface != Surface::Health || info.method.is_health());
        let info = info.ok_or_else(|| method::unknown(self.parts.uri.path()))?;
        if info.method.is_health() {
            return Ok(info);
        }
        if options.starting {
            let detail = "the node is starting: try again later, or use another node";
            return Err(Refusal::new(Code::Unavailable, detail));
        }
        self.link.footprint.check_streams()?;
        options.full.map_or(Ok(info), |connections| Err(admission::refuse_connection(connections)))
    }

    /// Runs a stream within the connection's limit and the call's deadline.
    async fn bound_stream(
        &self,
        handler: impl Future<Output = Result<(), Refusal>>,
        end: Option<Monotonic>,
    ) -> Result<(), Refusal> {
        let _open = self.link.open_stream()?;
        let Some(end) = end else { return handler.await };
        let time_left = end.since(self.api.backend.now());
        tokio::time::timeout(time_left, handler).await.map_err(|_| too_late())?
    }

    async fn dispatch(&self, method: Method, call: &mut Call<'_, B>) -> Result<(), Refusal> {
        match method {
            Method::Get => kv::get(call).await,
            Method::Put => kv::put(call, fields::put).await,
            Method::PutKeepingTtl => kv::put(call, fields::put_keeping_ttl).await,
            Method::Increment => kv::increment(call).await,
            Method::Expire => kv::expire(call).await,
            Method::Delete => kv::delete(call).await,
            Method::Batch => batch::serve(call).await,
            Method::Txn => Box::pin(super::txn::serve(call)).await,
            Method::Scan => scan::serve(call).await,
            Method::Watch => Box::pin(super::watch::serve(call, &self.api.options.watchers)).await,
            Method::List => Box::pin(pages::list(call)).await,
            Method::Count => Box::pin(pages::count(call)).await,
            Method::DeleteRange => Box::pin(pages::delete_range(call)).await,
            Method::OpenSession => kv::open_session(call).await,
            Method::Pipe => {
                Box::pin(super::pipe::serve(call, &self.api, &self.link, &self.parts)).await
            }
            Method::Append => Box::pin(super::streams::append(call)).await,
            Method::ReadStream | Method::ChangeStream => {
                let name = self.parts.uri.path().rsplit('/').next().unwrap_or_default();
                Box::pin(super::streams::serve(call, name, &self.api.options.watchers)).await
            }
            Method::GetStatus => cluster::get_status(call).await,
            Method::ListNodes => cluster::list_nodes(call).await,
            Method::ListShards => cluster::list_shards(call).await,
            Method::Route => cluster::route(call).await,
            Method::DrainNode => cluster::change_node(call, |node| Drain { node }).await,
            Method::CancelDrain => cluster::change_node(call, |node| CancelDrain { node }).await,
            Method::RemoveNode => cluster::change_node(call, |node| Remove { node }).await,
            Method::UpdateSettings => cluster::update_settings(call).await,
            Method::CheckHealth => health::check(call).await,
            Method::WatchHealth => {
                health::watch(call, &self.api.readiness, &self.api.options).await
            }
            Method::Reflect => reflection::serve(call).await,
        }
    }

    /// Completes a refusal, and writes it to the logs and the metrics.
    fn refuse(&self, access: &Access<'_>, mut refusal: Refusal) -> Refusal {
        let progress = &self.tally.progress;
        refusal.outcome = refusal.outcome.filter(|_| progress.may_write);
        progress.complete(&mut refusal);
        self.api.log_refusal(&self.parts, access, &self.request_id, &refusal);
        self.tally.note_refusal(&refusal);
        // A certificate belongs to its connection. The client may have a newer one.
        if refusal.code == Code::Unauthenticated && self.link.client.peer.certificate.is_some() {
            self.link.ends.set(true);
        }
        refusal
    }
}
