//! How nodes talk: length-prefixed protobuf frames over TCP or TLS. The messages are in `docs/formats/peer.md`.
//!
//! ```text
//!   thread of node A                                    any thread of node B
//!   ┌──────────────────────────────┐                    ┌──────────────────────────────┐
//!   │ send ▸ queue ▸ link ═════════╪═ consensus ═══════▶│ read ▸ window ▸ handle_frame │
//!   │        queue ▸ link ═════════╪═ requests ════════▶│                              │
//!   │        queue ▸ link ═════════╪═ snapshots ═══════▶│                              │
//!   │ ask ─────────────────────────┼─ formation ───────▶│ answer                       │
//!   └──────────────────────────────┘                    └──────────────────────────────┘
//! ```
//!
//! Each worker thread has [`PeerLinks`] of its own: for each other node and channel one connection, which it dials when
//! the first frame is sent and keeps up from then on. Frames go one way, from the dialer to the acceptor; answers take the
//! acceptor's own link. So a link has one state, one queue and one end.
//!
//! ```text
//!   dial ▸ TLS, if configured ▸ Hello ▸ HelloAnswer ▸ frame, frame, …
//! ```
//!
//! If the host has chosen a relay for a node, the same handshake and frames go through a tunnel on that relay. See [`paths`] and [`relay`].
//!
//! Invariants:
//! - Sending never waits. A frame that does not fit into the bounded queue, or whose node is unreachable, is returned to the
//!   caller, and no part of it was sent.
//! - One write sends the whole queue.
//! - Frames of a link arrive in the order in which they were sent, or not at all. When a link breaks, its queue is dropped and the
//!   host is called, so that no frame arrives late that the sender has given up.
//! - Nothing is read from a connection while its window is full of frames that are still being handled: TCP slows the sender.
//! - No frame is sent or handled before both sides know each other: cluster, node id, incarnation and, with TLS, a
//!   certificate that names the node.
//! - Of two processes that run as one node at the same time, on copies of a data directory, each other node accepts one: the one at the
//!   address of the catalog's record, if there is one. A process that any node refuses as the duplicate sends no frames at all. See
//!   [`accepted_starts`].
//! - No frame is exchanged with a process whose data directory lacks a mark that this node has seen. See [`lineage`].
//! - A handshake is bounded in time and bytes. No input from outside can panic the thread.
//!
//! The reason of a refusal is logged by the node that was refused, once per change.
//!
//! Not done here: interpreting frames, deciding whether an unreachable node is dead, choosing relays, and repeating a frame.

mod accept;
mod accepted_starts;
mod connection;
mod dial;
mod directory;
mod duplicate_status;
mod duplicates;
mod floor;
mod hello;
mod lineage;
mod link;
mod links;
mod notes;
mod paths;
mod queue;
mod receive;
mod relay;
mod shared;
mod stats;
mod tcp_counters;
mod tls;
mod tls_error;
mod tls_files;

#[cfg(test)]
mod tests;

pub(crate) use directory::{Directory, Own, Peer};
pub(crate) use hello::{Channel, Hello, RefusalCode};
pub(crate) use lineage::SharedLedger;
pub(crate) use link::{Unsent, WhyUnsent};
pub(crate) use links::{Answered, PeerLinks};
pub(crate) use shared::{Loss, PeerHost, PeerOptions, Received, WindowPermit};
pub(crate) use stats::{LinkStats, PeerStats};
pub(crate) use tcp_counters::SocketDiagnostics;
pub(crate) use tls::PeerTls;
pub use tls_error::TlsError;
pub use tls_files::PeerTlsFiles;
