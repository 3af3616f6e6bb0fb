//! HTTP/1.1 and HTTP/2.
//!
//! # Model
//!
//! One plain hyper service serves every route: a backend lives on one thread, so its futures are not `Send`, and what
//! expects that (axum, tower's boxed services) cannot carry them.
//!
//! ```text
//!  bytes ─► stream ─► hyper ─► API ──► host ─► route ─┬─► kv        one key: the fast path
//!             ├─ heads          │                     ├─► list      listing and its cursors
//!             └─ link ◄─ monitor│                     ├─► batch     many operations, JSON ─► json_body
//!                slow clients   │                     └─► cluster, change, auth, documents
//!                               └─ reply, problem ─► one place that writes responses
//! ```
//!
//! A handler is given a [`Call`](request::call::Call) and gives a [`Reply`](response::reply::Reply) or a
//! [`ringfort_request::Refusal`]; neither knows of hyper.
//! What is said of the outcome of a refused write is completed in one place, [`crate::rules::outcome`].
//!
//! # Invariants
//!
//! - No body is read before the caller is known. The table of routes declares a permission for each, and `access` decides.
//! - No byte of a body is buffered before its announced length was compared with the limit and the backend had room for it. Room
//!   is then taken step by step, as the body arrives.
//! - An answer with much of what was read is admitted as well, and counts until its client has taken it ([`crate::rules::held`]).
//! - `not_applied` is said only before the backend was given the request, or by the backend.
//! - Nothing outside hyper's parser reads a query parameter or a header of ours that it does not know: it refuses it.
//! - No part of a request target is dropped: over HTTP/1 a raw `#` is refused. (Over HTTP/2 it cannot be seen; see `heads`.)
//! - A panic of a handler is an answer (500), not the end of its connection.
//!
//! Left out on purpose: ranges, compression, content negotiation (but for the two formats of metrics, and [`protobuf`] for gateways).
//!
//! Sources: RFC 9110 (semantics), RFC 9112 (HTTP/1.1), RFC 9113 (HTTP/2), RFC 9457 (problems).

mod api;
pub(crate) mod connection;
mod options;
pub(crate) mod protobuf;
pub(crate) mod request;
pub(crate) mod response;
mod routes;

pub use api::HttpApi;
pub(crate) use api::caught;
pub use connection::serve::ConnectionError;
pub use options::{BuildInfo, Hosts, HttpOptions, Surface};
pub(crate) use response::reply::REQUEST_ID;
pub use routes::rest::OPENAPI;
pub use routes::route::{ROUTES, RouteInfo};
