//! `/ui/`: the dashboard. It is one page, which `dashboard/task build` writes, so a browser never mixes the files of two versions.

use std::io::Write;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, HeaderName, REFERRER_POLICY, VARY,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use ringfort_request::{Code, Refusal};

use super::cluster::tagged_as;
use crate::http::request::accept;
use crate::http::request::head::Head;
use crate::http::response::body::Body;
use crate::http::response::reply::{Content, Reply};

const PAGE: &[u8] = include_bytes!("../../../generated/index.html");

/// The first one is only for the compressed page.
static HEADERS: [(HeaderName, &str); 7] = [
    (CONTENT_ENCODING, "gzip"),
    (VARY, "accept-encoding"),
    (CONTENT_SECURITY_POLICY, include_str!("../../../generated/policy.txt")),
    (REFERRER_POLICY, "no-referrer"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "DENY"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

static COMPRESSED: LazyLock<Option<Vec<u8>>> = LazyLock::new(|| {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(PAGE).and_then(|()| encoder.finish()).ok()
});

/// Answers with the page. Its query is ignored, because proxies for single sign-on add their own.
pub(super) fn serve(parts: &Parts, head: &Head<'_>, is_on: bool) -> Result<Reply, Refusal> {
    if !is_on {
        let detail = "the dashboard is off; the setting server.dashboard turns it on";
        return Err(Refusal::new(Code::RouteNotFound, detail));
    }
    if !parts.uri.path().ends_with('/') {
        // Relative, so that the path of a proxy stays.
        let location = Some(HeaderValue::from_static("ui/"));
        return Ok(Reply {
            status: StatusCode::FOUND,
            location,
            ..Reply::new(Content::None, Body::Empty)
        });
    }
    let takes_gzip = accept::takes(&parts.headers, ACCEPT_ENCODING, "gzip");
    let (page, fixed) = match takes_gzip.then(|| COMPRESSED.as_deref()).flatten() {
        Some(compressed) => (compressed, &HEADERS[..]),
        None => (PAGE, &HEADERS[1..]),
    };
    let whole = |page| Reply::new(Content::Page, Body::Full(Bytes::from_static(page)));
    Ok(Reply { fixed, ..tagged_as(page, head, whole) })
}
