//! Copies keys between a Redis server and Ringfort, and then compares each key with its copy: the work of `ringfort redis`.
//!
//! ```text
//!   source ── SCAN ─┬─ small keys: many in one block ──────────────────────────┬─▶ target
//!                   └─ a large key: in pieces under a temporary name, RENAME ──┘
//! ```
//!
//! A small key that fails in its block is tried again alone, which finds the reason.
//!
//! # Invariants
//!
//! An import that follows its source keeps only the second of these, and has [its own](follow()).
//!
//! - **A key appears whole or not at all**, in a state that it has had in the source. A temporary key expires by itself.
//! - **The source is only read.**
//! - **Memory does not grow with the data**, only with the largest elements, the pending entries of one stream, and
//!   the number of keys that the report names.

mod check;
mod compare;
mod copy;
mod deadlines;
mod extra;
mod follow;
mod key;
mod libraries;
mod read;
mod record;
mod report;
mod restore;
mod server;
mod stored;
mod stream;
mod transfer;
mod walk;
mod writer;

pub use check::{Check, Finding, Severity, check};
pub use extra::Extra;
pub use follow::{Supervisor, follow};
pub use report::{Direction, Problems, Report};
pub use restore::Restorer;
pub use server::{Address, Credentials, is_match};
pub use stored::Stored;
pub use transfer::{Options, Transfer, existing};
pub use walk::transfer_once;
