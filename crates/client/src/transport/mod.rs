//! The connections to one endpoint. This layer knows nothing of calls, retries or the cluster.
//!
//! ```text
//!   pool ─┬─ HTTP/1.1: one request at a time ─────────┬─► stream (TCP, with or without TLS)
//!         ├─ http2: many requests on one connection ──┤
//!         └─ pipe: many requests in one gRPC stream ──┘
//! ```
//!
//! [`shared`] has the settings of all pools of a client. [`events`] reads a response that is a stream, and [`arrivals`] limits the memory of
//! responses while they arrive.

pub(crate) mod arrivals;
pub(crate) mod events;
pub(crate) mod http2;
pub(crate) mod pipe;
pub(crate) mod pool;
pub(crate) mod protocol;
pub(crate) mod shared;
pub(crate) mod stream;
