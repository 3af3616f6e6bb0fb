//! `ringfort kv export` and `ringfort kv import`: keys to a file, and back.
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
pub(super) mod destination;
mod duplicates;
mod export;
mod file;
mod import;
mod input;
mod omitted;
mod pace;
pub(super) mod retry;
mod send;

pub(crate) use export::run as export;
pub(crate) use import::run as import;
