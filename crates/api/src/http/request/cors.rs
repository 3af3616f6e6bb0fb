//! Requests of web pages from other origins (the Fetch standard's CORS protocol).
//!
//! A page has to send its own `Authorization`: passwords and certificates that the browser has stored are not allowed.

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN,
    VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method};

use super::query::shown;

const METHODS: &str = "GET, HEAD, PUT, POST, PATCH, DELETE";
const REQUEST_HEADERS: &str = "authorization, content-type, idempotency-key, if-match, if-none-match, \
    last-event-id, ringfort-session, ringfort-timeout-ms, traceparent, tracestate";
const RESPONSE_HEADERS: &str = "etag, location, retry-after, ringfort-code, ringfort-replayed, \
    ringfort-request-id, ringfort-staleness-ms, ringfort-ttl-ms, www-authenticate";

/// What a request is for CORS.
pub(crate) enum Cors {
    /// No origin is allowed.
    Off,
    /// It has no origin, or one that is not allowed.
    Other,
    /// It is from this allowed origin.
    Request(HeaderValue),
    /// The browser asks whether this allowed origin may send a request.
    Preflight(HeaderValue),
}

impl Cors {
    pub(crate) fn of(parts: &Parts, allowed: &[String]) -> Self {
        if allowed.is_empty() {
            return Self::Off;
        }
        match parts.headers.get(ORIGIN).filter(|origin| allowed.iter().any(|one| one == *origin)) {
            None => Self::Other,
            Some(origin) if is_preflight(parts) => Self::Preflight(origin.clone()),
            Some(origin) => Self::Request(origin.clone()),
        }
    }

    /// Adds its headers to those of the answer.
    pub(crate) fn write(self, headers: &mut HeaderMap) {
        let fixed = HeaderValue::from_static;
        match self {
            Self::Off => return,
            Self::Other => {}
            Self::Request(origin) => headers.extend([
                (ACCESS_CONTROL_ALLOW_ORIGIN, origin),
                (ACCESS_CONTROL_EXPOSE_HEADERS, fixed(RESPONSE_HEADERS)),
            ]),
            Self::Preflight(origin) => headers.extend([
                (ACCESS_CONTROL_ALLOW_ORIGIN, origin),
                (ACCESS_CONTROL_ALLOW_METHODS, fixed(METHODS)),
                (ACCESS_CONTROL_ALLOW_HEADERS, fixed(REQUEST_HEADERS)),
                (ACCESS_CONTROL_MAX_AGE, fixed("600")),
            ]),
        }
        headers.append(VARY, fixed("origin"));
    }
}

/// Explains the refusal of a preflight from an origin that is not allowed. `None` for other requests.
pub(crate) fn explain_refusal(parts: &Parts) -> Option<String> {
    let origin = shown(parts.headers.get(ORIGIN).filter(|_| is_preflight(parts))?.as_bytes());
    Some(format!(
        "web pages from the origin {origin} may not call this API (CORS); the setting security.allowed_origins lists those that may"
    ))
}

fn is_preflight(parts: &Parts) -> bool {
    parts.method == Method::OPTIONS && parts.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}
