//! An import that keeps copying the changes of its source: `ringfort redis import --follow`. RFD 48 explains the design.
//!
//! ```text
//!   subscribe ─▶ copy all ─▶ sweep ─▶ compare all ─▶ round ─▶ round ─▶ … ─ signal ─▶ rounds, until one finds no change
//!       ▲                                              │
//!       └──────── a change may have been missed ───────┘
//! ```
//!
//! # Invariants
//!
//! - **When a round ends, Ringfort has every write that the source had acknowledged when the round began**, except in keys that are named
//!   as problems. The lag is the time since that beginning.
//! - **Every write is read back**, so the end only counts Ringfort's keys.
//! - **A key is checked against the ledger before it is changed.** The import ends at the first key that another client has changed.

mod changes;
mod expiring;
mod follower;
mod groups;
mod ledger;
mod listener;
mod patch;
mod replica;
mod shadow;

pub use follower::{Supervisor, follow};
