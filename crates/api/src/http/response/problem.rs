//! Refusals as `application/problem+json` (RFC 9457).

use bytes::Bytes;
use ringfort_request::{Code, FROM_STATE, Refusal};

use super::json;
use crate::OperationKind;

/// Seconds after which it is worth trying again, where that is worth saying: 429 is over once there is room, and 503 of
/// data once there is a leader. Each 503 of a node that starts, or that has no place for a connection, `passes`. A cluster
/// that refuses a change, or a node that has started and is not ready, does so until something else changes.
pub(crate) fn retry_after_seconds(code: Code, kind: OperationKind, passes: bool) -> Option<u32> {
    let passes = passes || kind != OperationKind::Other;
    (code == Code::Overloaded || code == Code::Unavailable && passes).then_some(1)
}

/// The document, with the end of its last line. `extra` is further members, each with a comma before it.
pub(crate) fn render(refusal: &Refusal, extra: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(256 + refusal.detail.len() + extra.len());
    out.extend_from_slice(b"{\"type\":\"urn:ringfort:problem:");
    out.extend_from_slice(refusal.code.as_str().as_bytes());
    out.extend_from_slice(b"\",\"title\":");
    json::write_text(&mut out, refusal.code.title());
    out.extend_from_slice(b",\"status\":");
    json::write_number(&mut out, u64::from(refusal.code.status()));
    out.extend_from_slice(b",\"detail\":");
    json::write_text(&mut out, &refusal.detail);
    write_members(&mut out, refusal);
    if refusal.code == Code::HistoryGone {
        out.extend_from_slice(b",\"token\":");
        json::write_text(&mut out, FROM_STATE);
    }
    if let Some(operation) = refusal.failed_op {
        out.extend_from_slice(format!(",\"{}\":{operation}", refusal.position_name()).as_bytes());
    }
    if let Some(at_fault) = &refusal.at_fault {
        out.push(b',');
        json::write_bytes(&mut out, "key", Bytes::copy_from_slice(at_fault.key.as_bytes()), false);
    }
    out.extend_from_slice(extra);
    out.extend_from_slice(b"}\n");
    out
}

/// The members that a refused request and a refused operation of a batch share, each with a comma before it.
pub(crate) fn write_members(out: &mut Vec<u8>, refusal: &Refusal) {
    out.extend_from_slice(b",\"code\":\"");
    out.extend_from_slice(refusal.code.as_str().as_bytes());
    out.push(b'"');
    if let Some(cause) = refusal.cause_name() {
        out.extend_from_slice(b",\"cause\":");
        json::write_text(out, cause);
    }
    if let Some(outcome) = refusal.outcome {
        out.extend_from_slice(b",\"outcome\":\"");
        out.extend_from_slice(outcome.as_str().as_bytes());
        out.push(b'"');
    }
    if let Some(primary) = refusal.primary() {
        out.extend_from_slice(b",\"primary\":");
        json::write_text(out, primary);
    }
    if let Some(version) = refusal.current_version {
        out.extend_from_slice(b",\"current_version\":");
        json::write_number(out, version.0);
    }
}
