//! The refusal of compressed messages, with the statuses that gRPC prescribes (`doc/compression.md` of grpc/grpc).
//!
//! A call may name any algorithm while its messages are not compressed.

use std::cell::Cell;

use http::HeaderMap;
use ringfort_request::{Code, Refusal};

/// What a call says about compression, and whether it has used it.
pub(super) struct Compression {
    has_algorithm: bool,
    is_refused: Cell<bool>,
}

impl Compression {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let has_algorithm = headers.get("grpc-encoding").is_some_and(|name| name != "identity");
        Self { has_algorithm, is_refused: Cell::new(false) }
    }

    /// Refuses a message that is marked as compressed.
    pub(super) fn refuse(&self) -> Refusal {
        self.is_refused.set(true);
        let detail = match self.has_algorithm {
            true => {
                "the message is compressed, but only the grpc-encoding identity is supported; turn compression off in the client"
            }
            false => "the message is marked as compressed, but grpc-encoding names no algorithm",
        };
        Refusal::new(Code::UnsupportedMediaType, detail)
    }

    /// The status of the call, if a message was refused.
    pub(super) fn status(&self) -> Option<tonic::Code> {
        let status =
            if self.has_algorithm { tonic::Code::Unimplemented } else { tonic::Code::Internal };
        self.is_refused.get().then_some(status)
    }
}
