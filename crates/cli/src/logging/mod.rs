//! Logging: what is said (`tracing`), in which format, and where it goes.
//!
//! # Model
//! ```text
//!   event ──filter──► formatter ──line──► queue (bounded) ──► writer thread ──► stderr | journald | file
//!             ▲                                                      ▲
//!             └──────────── SIGHUP: new level ── SIGHUP: reopen ─────┘
//! ```
//!
//! # Invariants
//! - A thread that logs never waits for a sink and never fails because of one. The writer thread waits for a busy sink, for a
//!   bounded time; meanwhile the queue fills. Lines that are lost in the end (a terminal that is stopped, a full disk, a dead
//!   journal) are counted in the metrics, and the log says how many are missing once lines get through again. The one exception
//!   are the last words of a process that ends at once: their thread waits up to 2 s until they are written.
//! - The queue is bounded in lines and bytes.
//! - A file is appended to, and opened anew on SIGHUP, so that logrotate can move it away.

mod choice;
mod journal;
mod latest;
mod line;
mod queue;
mod sink;
mod subscriber;

pub(crate) use choice::{Filter, Format, Output};
pub(crate) use latest::{keeps_text, latest_lines};
pub(crate) use subscriber::{Logging, install};
