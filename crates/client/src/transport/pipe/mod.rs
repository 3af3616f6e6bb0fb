//! The pipe to one endpoint: a gRPC stream that carries the concurrent calls for single keys, many in each message (RFD 31).
//!
//! ```text
//!   call ─► choice ─► table ─► connection ─► server
//!             │         └─ not processed ─┐
//!             └─ no pipe, or unsuitable ──┴─► HTTP/1.1
//! ```
//!
//! # Invariants
//!
//! - A pipe is opened only when calls overlap. No request is sent before the server has answered an empty message on it.
//! - A request counts as unsent only if it never left the queue, or if the server has ended the pipe with `not_applied`.
//! - A call that leaves is never sent afterwards. If it was sent, its id is not used again before its answer.
//! - A pipe that owes answers and is silent takes no further call. Its calls keep waiting.

mod choice;
mod connection;
mod status;
mod table;

pub(crate) use choice::Pipes;
pub(crate) use status::metadata_of;
pub(crate) use table::{End, Place};
