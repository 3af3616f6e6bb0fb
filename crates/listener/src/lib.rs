//! What nodes and routers share to serve clients. It knows nothing about the backend behind the API.
//!
//! ```text
//!   listeners ─► accept ─► handshake ─► connections ─► API ──► backend
//!                  ▲           ▲                                 │
//!               limits    certificates                           └─ metrics
//! ```
//!
//! Sockets are bound once. Each worker thread accepts from all of them, and serves its connections alone.
//!
//! A connection beyond `limits.connections` gets a single answer: the requested health or metrics, or a refusal.

pub mod accept;
pub mod certificates;
pub mod clock;
pub mod connections;
pub mod handshake;
pub mod limits;
pub mod listeners;
pub mod log_throttle;
pub mod metrics;
pub mod options;
pub mod panics;
pub mod random;
