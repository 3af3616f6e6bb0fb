//! Gossip between nodes: who runs, and what each node says about itself. It never decides who belongs to the cluster or who holds what.
//!
//! ```text
//!   every second     a ── ping ──▶ b              no answer in time: a ── ask ──▶ c, d, e ── ping ──▶ b
//!                                                 still no answer:   b is suspect
//!   every round      a ── news ──▶ three others   suspicions, refutations, rumors, its epoch
//!
//!   alive ── probe failed, or long silence ──▶ suspect ── not refuted in time ──▶ down
//!     ▲ ◀────────────── refuted ──────────────────┘                                │
//!     └──────────────────────── a later generation ────────────────────────────────┘
//! ```
//!
//! The protocol is SWIM, as the `foca` crate implements it. Each of its packets travels inside the sender's *status*, the message `Gossip`.
//! Every contact therefore also compares epochs and renews addresses, version and health. A *rumor* is a status that other nodes pass on.
//!
//! # Invariants
//!
//! - Only nodes of the map are probed.
//! - The latest process of a node gets the highest generation, without a clock and without stored state.
//! - An older status of a process never replaces a newer one.
//! - Time during which this node did not run counts against no other node.
//!
//! # Sources
//!
//! Das, Gupta and Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership Protocol" (DSN 2002).

mod arrivals;
mod codec;
mod detector;
mod gossiper;
mod process;
mod round_trips;
mod rumors;
mod runtime;
mod status;
#[cfg(test)]
mod tests;

pub use arrivals::Reported;
pub use detector::GOSSIP_ROUND;
pub use gossiper::{GossipStats, Gossiper};
pub use round_trips::{Distances, RoundTrips};
