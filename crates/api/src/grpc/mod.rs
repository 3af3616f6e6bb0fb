//! gRPC, on the HTTP/2 connections of the HTTP API.
//!
//! # Model
//!
//! A call is one future. It reads messages from an inbox, writes messages to an outbox, and ends with a status. hyper polls it as the
//! body of the response, so it needs no task of its own, is not `Send`, and is dropped when the client cancels.
//!
//! ```text
//!  request ─► serve ─► method ─► call ─┬─► kv, batch, scan, cluster ─► rules, access ─► backend
//!               │                 │    └─► health, reflection
//!               │               inbox
//!  response ◄─ outbox ◄─ status
//! ```
//!
//! # Invariants
//!
//! - No message is read before the caller is known. The table of methods declares a permission for each.
//! - No byte of a message is buffered before its announced length was compared with the method's limit.
//! - A call has at most one message on its way to the client. A large one counts as admitted memory until it is sent.
//! - A scan that leaves out keys because of a change of rights never ends with OK.
//! - A call that fails before its first message is answered with trailers only, which the retry policies of clients require.
//!
//! Left out on purpose: compression and gRPC-Web.
//!
//! Sources: "gRPC over HTTP2" (`doc/PROTOCOL-HTTP2.md` of grpc/grpc); RFD 14.

mod batch;
mod call;
mod cluster;
mod compression;
mod descriptors;
mod fields;
mod generated;
mod health;
mod inbox;
mod kv;
mod metadata;
mod method;
mod pages;
mod pipe;
mod reflection;
mod scan;
mod serve;
mod status;
mod streams;
mod tally;
mod txn;
mod view;
mod watch;

pub(crate) use generated::gateway;
pub use generated::v1;
pub(crate) use health::Readiness;
pub(crate) use metadata::is_call;
pub use method::{METHODS, MethodInfo};
pub(crate) use serve::serve;
pub(crate) use streams::StreamsCaller;
