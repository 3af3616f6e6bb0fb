//! The API: what happens to every request whatever its route.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;

use http::header::{AUTHORIZATION, EXPECT};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use ringfort_request::{Code, Refusal};

use super::options::{HttpOptions, Surface};
use crate::access::Access;
use crate::diagnostics::Recorder;
use crate::http::connection::footprint::CountedStream;
use crate::http::connection::link::Link;
use crate::http::connection::protocols::Protocols;
use crate::http::request::call::Call;
use crate::http::request::cors::{self, Cors};
use crate::http::request::head::Head;
use crate::http::request::host;
use crate::http::request::request_id::RequestIds;
use crate::http::request::upload::Arriving;
use crate::http::response::body::{Body, Outgoing};
use crate::http::response::reply::{Content, Framing, ONLY_BEARER, Reply};
use crate::http::routes::route::{self, Route};
use crate::http::routes::{kv, watch};
use crate::notes::Notes;
use crate::recording::{Ending, Recording};
use crate::rules::admission;
use crate::rules::outcome::Progress;
use crate::{Backend, Observation, grpc};

/// An API for HTTP and gRPC over a backend, on one worker's thread. See [`HttpApi::serve_connection`].
pub struct HttpApi<B> {
    pub(crate) backend: Rc<B>,
    pub(crate) options: HttpOptions,
    pub(crate) protocols: Protocols,
    pub(crate) request_ids: RequestIds,
    pub(crate) readiness: grpc::Readiness,
    pub(crate) recorder: Recorder,
}

impl<B: Backend> HttpApi<B> {
    /// Opens an API.
    #[must_use]
    pub fn new(backend: Rc<B>, options: HttpOptions) -> Self {
        Self {
            backend,
            protocols: Protocols::new(&options),
            request_ids: RequestIds::new(options.request_id_seed),
            readiness: grpc::Readiness::default(),
            recorder: Recorder::new(&options.diagnostics, options.request_id_seed),
            options,
        }
    }

    async fn answer(
        &self,
        call: &Call<'_>,
        cors: &Cors,
        body: &mut Arriving,
    ) -> Result<Reply, Refusal> {
        host::check(call.parts, &self.options, &*self.backend)?;
        call.refuse_cut_target()?;
        let path = call.parts.uri.path();
        let route = Route::find(path).or_else(|unknown| {
            Route::find_internal(path).filter(|_| call.access.is_router()).ok_or(unknown)
        })?;
        if self.options.surface == Surface::Health && !route.is_health() {
            return Err(route::unknown(path));
        }
        if let Some(connections) = self.options.full.filter(|_| !route.is_health()) {
            return Err(admission::refuse_connection(connections));
        }
        if !route.is_health() {
            call.link.footprint.check_streams()?;
        }
        if let Cors::Preflight(_) = cors {
            return Ok(Reply {
                status: StatusCode::NO_CONTENT,
                ..Reply::new(Content::None, Body::Empty)
            });
        }
        let info = route.info();
        let method = call.parts.method.as_str();
        let known = info.methods.iter().find(|(known, _)| *known == method);
        let Some((_, parameters)) = known else {
            return Ok(method_not_allowed(call, info));
        };
        call.progress.kind.set(route.kind(&call.parts.method));
        if self.options.surface == Surface::Client {
            let deadline = || call.arrived + Head::timeout_of(&call.parts.headers);
            let admitted =
                call.access.admit(&*self.backend, info.permission, call.arrived, deadline).await;
            // The users of its cluster are not known yet. After a 401, a client would not try another node.
            let is_undecided =
                admitted.is_err() || matches!(route, Route::Auth(_) | Route::AccountsForRouters);
            if self.options.starting && route != Route::Init && is_undecided {
                let detail = "the node is starting: it does not know users and roles yet";
                return Err(Refusal::new(Code::Unavailable, detail));
            }
            admitted?;
        }
        match route {
            Route::Key(raw) => kv::serve(&*self.backend, call, raw, parameters, body).await,
            // Everything else is rare or large: its state lives in a box, not in every request's future.
            _ => Box::pin(self.answer_rest(call, route, parameters, body)).await,
        }
    }

    /// Logs a refusal, and returns its answer.
    fn refuse(&self, call: &Call<'_>, notes: &Notes<'_>, mut refusal: Refusal) -> Reply {
        call.progress.complete(&mut refusal);
        notes.note_refusal(&refusal);
        self.log_refusal(call.parts, &call.access, call.request_id, &refusal);
        let mut reply = watch::refusal_as_event(call.parts, &refusal)
            .unwrap_or_else(|| Reply::refusal(&refusal, b""));
        if refusal.code == Code::Unauthenticated
            && call.parts.headers.contains_key("x-requested-with")
        {
            reply.fixed = &ONLY_BEARER;
        }
        reply
    }

    /// Writes a refusal to the log, and to the audit log if it belongs there.
    pub(crate) fn log_refusal(
        &self,
        parts: &Parts,
        access: &Access<'_>,
        request_id: &HeaderValue,
        refusal: &Refusal,
    ) {
        let action = || format!("{} {:.200}", parts.method, parts.uri.path());
        access.log_refusal(&*self.backend, request_id, refusal, action);
    }
}

/// Answers one request. A function of its own, with what it needs by value, so that nothing is moved from one future
/// into the next.
pub(crate) async fn serve<B: Backend>(
    api: Rc<HttpApi<B>>,
    (link, stream): (Rc<Link>, Option<CountedStream>),
    request: Request<Incoming>,
) -> Result<Response<Outgoing>, Infallible> {
    let (mut parts, incoming) = request.into_parts();
    if grpc::is_call(&parts) {
        let response = Box::pin(grpc::serve(api, link, parts, incoming)).await;
        return Ok(response.map(|body| body.holding(stream)));
    }
    let _open = link.open_request();
    let arrived = api.backend.now();
    let mut body = Arriving::new(incoming, parts.version);
    let progress = Progress::new(!parts.method.is_safe());
    let cut_at_hash = parts.version < Version::HTTP_2 && link.target_holds_hash();
    let (number, request_id) = api.request_ids.next();
    let notes = Notes::new(&api.recorder, number, &parts.headers);
    let authorization = parts.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
    let access = Access::new(&link.client, authorization, &notes);
    let call = Call {
        parts: &parts,
        link: &link,
        request_id: &request_id,
        cut_at_hash,
        arrived,
        progress: &progress,
        access,
    };
    let cors = Cors::of(&parts, &api.options.allowed_origins);
    let recording = Recording {
        backend: &*api.backend,
        notes: &notes,
        access: &call.access,
        progress: &progress,
        arrived,
        method: &parts.method,
        rpc: None,
        responded: None,
        is_finished: false,
    };
    let answered =
        call.link.footprint.scope(caught(pin!(api.answer(&call, &cors, &mut body)))).await;
    let reply = match answered.map(|reply| counted(&*api.backend, &progress, reply?)) {
        Ok(Ok(reply)) => reply,
        Ok(Err(refusal)) => api.refuse(&call, &notes, refusal),
        Err(panicked) => {
            let mut refusal = panicked.report(&request_id);
            progress.complete(&mut refusal);
            notes.note_refusal(&refusal);
            Reply::refusal(&refusal, b"")
        }
    };
    if body.is_open() {
        body.skip_short_rest(&parts.headers).await;
    }
    let (answered, status, outcome) = (api.backend.now(), reply.status.as_u16(), reply.outcome);
    recording.finish(Ending { at: answered, status, code: reply.code, outcome });
    // Behind a target with a `#` heads are not looked at any more: no further request is taken.
    let input_left = body.is_open() || cut_at_hash;
    if input_left {
        link.input_left.set(true);
    }
    // A certificate belongs to its connection. The client may have a newer one.
    if reply.code == Some(Code::Unauthenticated)
        && link.client.peer.certificate.is_some()
        && !call.access.is_router()
    {
        link.ends.set(true);
    }
    let is_only_answer = api.options.is_for_one_answer();
    let frame = Framing {
        request_id,
        head_only: parts.method == Method::HEAD,
        is_read: matches!(parts.method, Method::GET | Method::HEAD),
        close: input_left || is_only_answer || link.is_last_answer(),
        kind: progress.kind.get(),
        passes: is_only_answer,
        version: parts.version,
    };
    if body.is_open() && parts.version == Version::HTTP_2 && !parts.headers.contains_key(EXPECT) {
        body.drop_rest(&link.footprint);
    }
    // The request's map of headers becomes the answer's, and hyper's next request's after that: no allocation.
    let mut headers = std::mem::take(&mut parts.headers);
    headers.clear();
    let mut response = reply.into_response(headers, frame);
    cors.write(response.headers_mut());
    link.active_at.set(answered);
    api.backend.observe(Observation {
        kind: progress.kind.get(),
        status,
        outcome,
        elapsed: answered.since(arrived),
    });
    let link = (parts.version == Version::HTTP_2).then(|| link.clone());
    Ok(response.map(|body| Outgoing::new(body, link).holding(stream)))
}

/// Makes an answer count towards the budget. Only a read of data is refused for lack of memory: a write has happened already, and an
/// operator needs health, metrics and status most when the budget is full.
fn counted(
    backend: &impl Backend,
    progress: &Progress,
    mut reply: Reply,
) -> Result<Reply, Refusal> {
    if !reply.body.needs_no_budget() {
        let may_be_refused =
            !progress.may_write && progress.kind.get() != crate::OperationKind::Other;
        reply.body = reply.body.within(backend.budget(), may_be_refused)?;
    }
    Ok(reply)
}

fn method_not_allowed(call: &Call<'_>, info: &route::RouteInfo) -> Reply {
    let Parts { method, .. } = call.parts;
    let detail = cors::explain_refusal(call.parts)
        .unwrap_or_else(|| format!("this route does not support {method}, only {}", info.allow));
    let mut refusal = Refusal::new(Code::MethodNotAllowed, detail);
    call.progress.complete(&mut refusal);
    Reply { allow: Some(info.allow), ..Reply::refusal(&refusal, b"") }
}

/// A handler's panic, as text.
pub(crate) struct Panicked(String);

impl Panicked {
    /// Logs the panic, and returns what the client is told.
    pub(crate) fn report(self, request_id: &HeaderValue) -> Refusal {
        let Self(message) = self;
        let request_id = request_id.to_str().unwrap_or_default();
        tracing::error!(request_id, error = message, "a request's handler panicked");
        let detail = "internal error; the log of the node has details under the request id";
        Refusal::new(Code::Internal, detail)
    }
}

/// Runs a handler such that its panic ends nothing but the handler.
pub(crate) async fn caught<F: Future>(mut handler: Pin<&mut F>) -> Result<F::Output, Panicked> {
    poll_fn(|cx| {
        // The handler is never polled again after a panic, and what it shares with others (cells of numbers and flags) is
        // never left half changed.
        match catch_unwind(AssertUnwindSafe(|| handler.as_mut().poll(cx))) {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(output)) => Poll::Ready(Ok(output)),
            Err(payload) => {
                let message = payload
                    .downcast_ref::<&str>()
                    .map(|text| (*text).to_owned())
                    .or_else(|| payload.downcast_ref::<String>().cloned());
                Poll::Ready(Err(Panicked(message.unwrap_or_default())))
            }
        }
    })
    .await
}
