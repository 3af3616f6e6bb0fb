//! The routes of cluster and users on a router. A node checks their bodies and answers them.

use std::time::Duration;

use bytes::Bytes;
use http::header::{
    CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, LOCATION, ORIGIN,
};
use http::request::Parts;
use http::{HeaderName, Method, Request, Response, StatusCode, Uri};
use ringfort_request::{Context, Refusal};
use ringfort_types::{NodeId, Version};

use super::route::{AuthRoute, Route};
use crate::Serving;
use crate::http::connection::link::closing;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::upload::Arriving;
use crate::http::response::body::Body;
use crate::http::response::reply::{Content, REPLAYED, Reply};
use crate::rules::admission::Limit;
use crate::rules::outcome::lost_answer;
use crate::upstream::{Upstream, refusal_of};

/// The largest body that any of these routes takes.
pub(super) const LIMIT: Limit = Limit { part: "body", bytes_max: 64 << 10, setting: "fixed" };

/// The headers of a client that a node gets with every route. None of them concerns framing or identity.
const PASSED_ON: [HeaderName; 5] =
    [CONTENT_ENCODING, CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH, ORIGIN];

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Answers a request with the answer of a node.
pub(crate) async fn serve<B: Serving>(
    backend: &B,
    upstream: &dyn Upstream,
    call: &Call<'_>,
    route: Route<'_>,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    let upload = body.read(backend, LIMIT, call.deadline(head)).await?;
    let context = call.hand_over(backend, head).await?;
    let response = upstream
        .relay(&context, None, request(call.parts, upload.bytes.clone()), Duration::ZERO)
        .await?;
    Ok(Reply { is_secret: route == Route::Auth(AuthRoute::Token), ..reply(response)? })
}

/// Answers a request without a body with the answer of this node.
pub(super) async fn to_node(
    upstream: &dyn Upstream,
    call: &Call<'_>,
    context: &Context,
    node: &NodeId,
) -> Result<Reply, Refusal> {
    let response = upstream
        .relay(context, Some(node), request(call.parts, Bytes::new()), Duration::ZERO)
        .await?;
    reply(response)
}

/// Answers a request for a stream, which may wait for so long, with the answer of a node.
pub(super) async fn of_stream<B: Serving>(
    backend: &B,
    upstream: &dyn Upstream,
    call: &Call<'_>,
    head: &Head<'_>,
    body: &mut Arriving,
    wait: Duration,
    is_claim: bool,
) -> Result<Reply, Refusal> {
    let upload = body.read(backend, LIMIT, call.deadline(head)).await?;
    if is_claim {
        // Only the node knows the size of the answer. While the budget is full, no message is taken that might have to be dropped.
        drop(backend.budget().reserve(0)?);
    }
    let mut context = call.hand_over(backend, head).await?;
    context.deadline = context.deadline + wait;
    let _lookout = (!wait.is_zero()).then(|| call.link.lookout.begin());
    let relay = async |context: &Context| {
        let mut request = request(call.parts, upload.bytes.clone());
        let key = call.parts.headers.get(IDEMPOTENCY_KEY).cloned();
        request.headers_mut().extend(key.map(|key| (IDEMPOTENCY_KEY, key)));
        let mut response = upstream.relay(context, None, request, wait).await?;
        if call.progress.may_write {
            let body = std::mem::take(response.body_mut());
            *response.body_mut() = backend.budget().overdrawn().share(body).map_err(lost_answer)?;
        }
        reply(response)
    };
    tokio::select! {
        reply = call.access.forward(backend, &context, relay) => reply,
        () = call.link.until_closing(), if !wait.is_zero() => Err(closing()),
    }
}

/// The body of a node's answer to a call of a backup, or to Redis commands.
pub(super) async fn body_of(
    upstream: &dyn Upstream,
    call: &Call<'_>,
    context: &Context,
    body: Bytes,
) -> Result<Bytes, Refusal> {
    let response = upstream.relay(context, None, request(call.parts, body), Duration::ZERO).await?;
    if response.status().is_success() {
        Ok(response.into_body())
    } else {
        Err(refusal_of(&response))
    }
}

fn request(parts: &Parts, body: Bytes) -> Request<Bytes> {
    let mut request = Request::new(body);
    // The answer to HEAD needs the length of the document.
    *request.method_mut() =
        if parts.method == Method::HEAD { Method::GET } else { parts.method.clone() };
    *request.uri_mut() = parts.uri.path_and_query().cloned().map_or_default(Uri::from);
    for name in PASSED_ON {
        for value in parts.headers.get_all(&name) {
            request.headers_mut().append(&name, value.clone());
        }
    }
    request
}

fn reply(response: Response<Bytes>) -> Result<Reply, Refusal> {
    let content = match response.status() {
        StatusCode::NOT_MODIFIED => Content::None,
        status if status.is_success() => Content::Json,
        _ => return Err(refusal_of(&response)),
    };
    let (mut head, body) = response.into_parts();
    let tag =
        head.headers.get(ETAG).and_then(|tag| tag.to_str().ok()?.trim_matches('"').parse().ok());
    let body = if content == Content::None { Body::Empty } else { Body::Full(body) };
    Ok(Reply {
        status: head.status,
        etag: tag.map(Version),
        location: head.headers.remove(LOCATION),
        is_relayed: true,
        replayed: head.headers.contains_key(REPLAYED),
        ..Reply::new(content, body)
    })
}
