//! Copies keys to a file, and back: the work of `ringfort kv export` and `ringfort kv import`.
//!
//! ```text
//!   export   pages of a listing ──► a thread that writes ──► a temporary file, renamed at the end
//!   import   input ──► check of all rows, and of duplicates
//!                  └─► a thread that reads again ──► batches ──► several requests at once
//! ```
//!
//! # Invariants
//!
//! - **Bounded memory.** Every queue and batch has a limit in bytes. What grows with the input goes to temporary files.
//! - **No key twice.** An import refuses a file that repeats a key. So the order of its writes does not matter, and a write can be
//!   repeated, or arrive late, without changing the result.
//! - **No idempotency keys.** A large import would fill the cluster's memory for them, and other clients would get 429.

mod check;
mod clock;
mod destination;
mod duplicates;
mod export;
mod file;
mod import;
mod input;
mod omitted;
mod pace;
mod send;

pub use check::{Checked, Malformed, check};
pub use destination::Destination;
pub use export::Export;
pub use file::{FileFormat, Hints, ImportFormat, Problem, TtlUnit, check_hints};
pub use import::Import;
pub use input::Input;
pub use omitted::Omitted;
pub use send::{Stop, Tally};
