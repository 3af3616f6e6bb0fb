//! Refusals as gRPC statuses, each with a `google.rpc.ErrorInfo`.

use http::{HeaderMap, HeaderName, HeaderValue};
use prost::Message;
use prost_types::Any;
use ringfort_request::Refusal;
use tonic_types::pb::{ErrorInfo, Status};

const STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Clients refuse trailers of more than 8 KiB, and the detail is in them twice: percent-encoded, and as Base64.
const DETAIL_BYTES_MAX: usize = 1024;

/// The status of a refused call or operation.
pub(super) fn of(refusal: &Refusal) -> Status {
    let metadata = [
        ("code", Some(refusal.code.as_str().to_owned())),
        ("cause", refusal.cause_name().map(str::to_owned)),
        ("outcome", refusal.outcome.map(|outcome| outcome.as_str().to_owned())),
        ("current_version", refusal.current_version.map(|version| version.to_string())),
        (refusal.position_name(), refusal.failed_op.map(|position| position.to_string())),
        ("primary", refusal.primary().map(str::to_owned)),
        ("replayed", refusal.replayed.then(|| "true".to_owned())),
    ];
    let present = metadata.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let info = ErrorInfo {
        reason: refusal.code.as_str().to_ascii_uppercase(),
        domain: "ringfort".to_owned(),
        metadata: present.collect(),
    };
    let type_url = tonic_types::ErrorInfo::TYPE_URL.to_owned();
    Status {
        code: refusal.code.grpc_status(),
        message: refusal.detail[..refusal.detail.floor_char_boundary(DETAIL_BYTES_MAX)].to_owned(),
        details: vec![Any { type_url, value: info.encode_to_vec() }],
    }
}

/// The trailers that end a call. `prescribed` replaces the status of the refusal where gRPC itself demands one.
pub(super) fn trailers(refusal: Option<&Refusal>, prescribed: Option<tonic::Code>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let Some(mut status) = refusal.map(of) else {
        trailers.insert(STATUS, HeaderValue::from_static("0"));
        return trailers;
    };
    status.code = prescribed.map_or(status.code, i32::from);
    let details = status.encode_to_vec().into();
    let full = tonic::Status::with_details(status.code.into(), status.message, details);
    if let Err(error) = full.add_header(&mut trailers) {
        tracing::error!(%error, "a gRPC status is sent without its details");
        trailers.insert(STATUS, status.code.into());
    }
    trailers
}
