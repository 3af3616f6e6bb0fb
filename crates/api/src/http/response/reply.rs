//! An answer as plain data, and the one place that turns it into an HTTP response.

use http::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderName, LOCATION,
    RETRY_AFTER, VARY, VIA, WWW_AUTHENTICATE,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode, Version as HttpVersion};
use ringfort_request::{Code, Refusal};
use ringfort_types::{Outcome, Version};

use super::body::Body;
use super::json::Digits;
use super::problem;
use crate::http::protobuf;
use crate::{MetricsFormat, OperationKind};

/// `Ringfort-Code`.
pub(crate) const CODE: HeaderName = HeaderName::from_static("ringfort-code");
/// `Ringfort-Request-Id`.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("ringfort-request-id");
/// `Ringfort-Replayed`.
pub(crate) const REPLAYED: HeaderName = HeaderName::from_static("ringfort-replayed");
/// `Ringfort-Ttl-Ms`.
pub(crate) const TTL_MS: HeaderName = HeaderName::from_static("ringfort-ttl-ms");
/// `Ringfort-Staleness-Ms`.
pub(crate) const STALENESS_MS: HeaderName = HeaderName::from_static("ringfort-staleness-ms");

/// `X-Accel-Buffering`.
const PROXY_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// `Accept-Post`.
const ACCEPT_POST: HeaderName = HeaderName::from_static("accept-post");

/// The media type of Redis commands and their replies.
pub(crate) const REDIS_MEDIA_TYPE: &str = "application/vnd.ringfort.resp";

/// The credentials that a 401 asks for.
const CHALLENGES: &str = r#"Basic realm="ringfort", charset="UTF-8", Bearer realm="ringfort""#;

/// For a script, which asks for a password by itself. After a challenge with `Basic`, the browser would ask too.
pub(crate) static ONLY_BEARER: [(HeaderName, &str); 1] =
    [(WWW_AUTHENTICATE, r#"Bearer realm="ringfort""#)];

/// What a body is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// There is none.
    None,
    /// A value.
    Octets,
    Json,
    /// Protobuf for a gateway.
    Protobuf,
    /// A stream for a gateway.
    Stream,
    /// The answer to a call of a backup.
    Backup,
    /// The replies to Redis commands.
    Redis,
    /// The lines of a watch.
    Lines,
    /// The same as server-sent events.
    Events,
    /// The dashboard.
    Page,
    /// A refusal.
    Problem,
    Metrics(MetricsFormat),
}

impl Content {
    fn media_type(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Octets => Some("application/octet-stream"),
            Self::Json => Some("application/json"),
            Self::Protobuf => Some(protobuf::MEDIA_TYPE),
            Self::Stream => Some(protobuf::STREAM_MEDIA_TYPE),
            Self::Backup => Some(ringfort_request::BACKUP_MEDIA_TYPE),
            Self::Redis => Some(REDIS_MEDIA_TYPE),
            Self::Lines => Some("application/x-ndjson"),
            Self::Events => Some("text/event-stream"),
            Self::Page => Some("text/html; charset=utf-8"),
            Self::Problem => Some("application/problem+json"),
            Self::Metrics(MetricsFormat::Prometheus) => {
                Some("text/plain; version=0.0.4; charset=utf-8")
            }
            Self::Metrics(MetricsFormat::OpenMetrics) => {
                Some("application/openmetrics-text; version=1.0.0; charset=utf-8")
            }
        }
    }
}

/// An answer.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    /// What the body is.
    pub(crate) content: Content,
    /// The body. HEAD gets its length only.
    pub(crate) body: Body,
    /// The version in `ETag`.
    pub(crate) etag: Option<Version>,
    /// What a key has left to live.
    pub(crate) ttl_ms: Option<u64>,
    /// The bound of a stale read.
    pub(crate) staleness_ms: Option<u64>,
    /// The answer is a remembered one.
    pub(crate) replayed: bool,
    /// The body has credentials, which nothing on the way may store.
    pub(crate) is_secret: bool,
    /// A router passes it on. That tells a client to stay with the router, instead of dialling the nodes of the map.
    pub(crate) is_relayed: bool,
    /// Tells a gateway that batches may be sent in protobuf.
    pub(crate) announces_protobuf: bool,
    /// The methods of the route, for 405.
    pub(crate) allow: Option<&'static str>,
    /// Where progress is shown, for 202.
    pub(crate) location: Option<HeaderValue>,
    /// Further headers.
    pub(crate) fixed: &'static [(HeaderName, &'static str)],
    /// The code of a refusal.
    pub(crate) code: Option<Code>,
    /// What a refusal says of the write.
    pub(crate) outcome: Option<Outcome>,
}

impl Reply {
    /// An answer with a body.
    pub(crate) fn new(content: Content, body: Body) -> Self {
        Self {
            status: StatusCode::OK,
            content,
            body,
            etag: None,
            ttl_ms: None,
            staleness_ms: None,
            replayed: false,
            is_secret: false,
            is_relayed: false,
            announces_protobuf: false,
            allow: None,
            location: None,
            fixed: &[],
            code: None,
            outcome: None,
        }
    }

    /// A JSON document. Its last line gets an end, so that a shell's prompt does not follow on it.
    pub(crate) fn json(mut document: Vec<u8>) -> Self {
        document.push(b'\n');
        Self::new(Content::Json, Body::Full(document.into()))
    }

    /// A JSON document, from its value.
    pub(crate) fn document(document: &serde_json::Value) -> Self {
        Self::json(document.to_string().into_bytes())
    }

    /// A refusal. `extra` is further members of the document, each with a comma before it.
    pub(crate) fn refusal(refusal: &Refusal, extra: &[u8]) -> Self {
        let document = problem::render(refusal, extra);
        let status = StatusCode::from_u16(refusal.code.status());
        Self {
            // Every status of the table is one.
            status: status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            replayed: refusal.replayed,
            code: Some(refusal.code),
            outcome: refusal.outcome,
            ..Self::new(Content::Problem, Body::Full(document.into()))
        }
    }

    /// The response. `headers` is a map to use again, without content.
    pub(crate) fn into_response(self, mut headers: HeaderMap, frame: Framing) -> Response<Body> {
        debug_assert!(headers.is_empty());
        if let Some(media_type) = self.content.media_type() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        }
        if matches!(self.content, Content::Lines | Content::Events) {
            // A cache would make a second watch of the same target wait for the first.
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store"));
        } else if self.is_secret {
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        } else if frame.is_read {
            // Caches keep answers without it, 404 included (RFC 9111, section 4.2.2), and do not hear of writes. With it they ask
            // each time, and a 304 saves the transfer of the value.
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        }
        if let Content::Metrics(_) | Content::Protobuf = self.content {
            headers.insert(VARY, HeaderValue::from_static("accept"));
        }
        if let Content::Stream | Content::Lines | Content::Events = self.content {
            // nginx would hold lines back, and read a whole stream into a file.
            headers.insert(PROXY_BUFFERING, HeaderValue::from_static("no"));
        }
        if let Some(version) = self.etag {
            headers.insert(ETAG, etag(version));
        }
        if let Some(code) = self.code {
            headers.insert(CODE, HeaderValue::from_static(code.as_str()));
            if let Some(seconds) = problem::retry_after_seconds(code, frame.kind, frame.passes) {
                headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
            }
        }
        if self.code == Some(Code::Unauthenticated) {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGES));
        }
        if let Some(ttl_ms) = self.ttl_ms {
            headers.insert(TTL_MS, HeaderValue::from(ttl_ms));
        }
        if let Some(staleness_ms) = self.staleness_ms {
            headers.insert(STALENESS_MS, HeaderValue::from(staleness_ms));
        }
        if self.is_relayed {
            headers.insert(VIA, HeaderValue::from_static("1.1 ringfort-router"));
        }
        if self.replayed {
            headers.insert(REPLAYED, HeaderValue::from_static("true"));
        }
        if self.announces_protobuf {
            headers.insert(ACCEPT_POST, HeaderValue::from_static(protobuf::MEDIA_TYPE));
        }
        if let Some(methods) = self.allow {
            headers.insert(ALLOW, HeaderValue::from_static(methods));
        }
        if let Some(location) = self.location {
            headers.insert(LOCATION, location);
        }
        for (name, value) in self.fixed {
            headers.insert(name, HeaderValue::from_static(value));
        }
        headers.insert(REQUEST_ID, frame.request_id);
        if frame.close && frame.version < HttpVersion::HTTP_2 {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let body = if frame.head_only {
            if let Some(len) = self.body.len().filter(|_| self.content != Content::None) {
                headers.insert(CONTENT_LENGTH, HeaderValue::from(len));
            }
            Body::Empty
        } else {
            self.body
        };
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        *response.headers_mut() = headers;
        response
    }
}

/// What an answer takes from its request and connection rather than from its content.
pub(crate) struct Framing {
    /// Names the request in logs.
    pub(crate) request_id: HeaderValue,
    /// The request was a HEAD.
    pub(crate) head_only: bool,
    /// The request was a GET or a HEAD.
    pub(crate) is_read: bool,
    /// The connection ends with this answer.
    pub(crate) close: bool,
    /// What the request is.
    pub(crate) kind: OperationKind,
    /// Every 503 of this API passes by itself.
    pub(crate) passes: bool,
    /// The version of HTTP that the request came by.
    pub(crate) version: HttpVersion,
}

fn etag(version: Version) -> HeaderValue {
    let digits = Digits::of(version.0);
    let digits = digits.as_bytes();
    let mut quoted = [b'"'; 22];
    quoted[1..=digits.len()].copy_from_slice(digits);
    // Digits and quotes are visible ASCII.
    HeaderValue::from_bytes(&quoted[..digits.len() + 2])
        .unwrap_or_else(|_| HeaderValue::from_static(""))
}
