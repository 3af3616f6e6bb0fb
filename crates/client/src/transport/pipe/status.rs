//! What the status of gRPC says about a pipe, or about one of its requests.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use prost::Message;

use crate::generated::rpc::Status;

/// The part of `google.rpc.ErrorInfo` that is needed here.
#[derive(Message)]
struct ErrorInfo {
    #[prost(map = "string, string", tag = "3")]
    metadata: HashMap<String, String>,
}

/// The fields that Ringfort adds to a status, such as `code` and `outcome`.
pub(crate) fn metadata_of(status: &Status) -> HashMap<String, String> {
    let detail = status.details.iter().find(|any| any.type_url.ends_with("/google.rpc.ErrorInfo"));
    detail.and_then(|any| ErrorInfo::decode(&any.value[..]).ok()).unwrap_or_default().metadata
}

/// Whether the head of a response shows a server without pipes, a proxy without gRPC, or credentials that open none.
pub(super) fn is_unsupported(headers: &HeaderMap) -> bool {
    /// `PERMISSION_DENIED`, `UNIMPLEMENTED` and `UNAUTHENTICATED`.
    const LASTING: [&str; 3] = ["7", "12", "16"];
    headers.get(CONTENT_TYPE).is_none_or(|kind| !kind.as_bytes().starts_with(b"application/grpc"))
        || headers
            .get("grpc-status")
            .is_some_and(|status| LASTING.iter().any(|lasting| status == lasting))
}

/// Whether the server declares with these trailers that it has executed no request without an answer.
pub(super) fn is_unprocessed(trailers: &HeaderMap) -> bool {
    let status = trailers.get("grpc-status-details-bin").and_then(|details| {
        let bytes = STANDARD_NO_PAD.decode(details.to_str().ok()?.trim_end_matches('=')).ok()?;
        Status::decode(&bytes[..]).ok()
    });
    status.is_some_and(|status| {
        metadata_of(&status).get("outcome").is_some_and(|it| it == "not_applied")
    })
}
