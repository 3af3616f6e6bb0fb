//! HTTP/2 connections to one endpoint, beside those of HTTP/1.1.
//!
//! ```text
//!   call ─► a connection with room ─► stream ─► response
//!            │                          └─ refused, or above a GOAWAY ─┐
//!            └─ none: one is opened in the background ─────────────────┴─► HTTP/1.1
//! ```
//!
//! # Invariants
//!
//! - A connection takes calls only after a trial request, and no call waits for that. A server without HTTP/2 costs no call anything.
//! - A request counts as unsent only if the server has declared that it did not process it (RFC 9113, section 8.7).
//! - The window of a connection covers those of all its streams, so a response that is not read blocks no other.
//! - A connection takes no further call after one has failed or was abandoned on it. So it never reaches a server's limit of reset streams.
//!
//! Sources: RFC 9113; RFD 21.

mod connection;
mod pool;

pub(crate) use connection::{Sent, WINDOW_BYTES};
pub(crate) use pool::{Connections, Lease};
