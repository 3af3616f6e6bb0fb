//! A stateless gateway with the API of a node.
//!
//! ```text
//!              worker thread (one or more)
//!             ┌──────────────────────────────────────────────────────┐
//!  clients ──▶│ API ──▶ backend ─▶ admission ─▶ ringfort_client      │──▶ the leader of the key's shard
//!             └──┬──────────────────────────────────────────┬────────┘
//!                └── accounts: one copy for all workers ◀───┘
//! ```
//!
//! The API is that of a node, so both parse a request in the same way. The client library has the map, health checks, circuit
//! breakers, sessions and retries. A request never leaves its worker's thread.
//!
//! # Invariants
//!
//! - A node gets a request that was written anew, never the bytes of a client's head, and never a client's credentials.
//! - Every request for a client names its caller, also an anonymous one. None runs under the router's own identity.
//! - A request that the router sheds has not reached a node.
//!
//! Left out on purpose: caches, and any state that another router would need.

mod accounts;
mod admission;
mod backend;
mod metrics;
mod node_tls;
mod options;
mod readiness;
mod router;
mod shared;
mod view;
mod worker;

pub use node_tls::NodeTlsFiles;
pub use options::RouterOptions;
pub use router::{Router, StartError};
