//! Gives threads, a clock and the way to the leaders to the [`Tracker`] of `CLIENT TRACKING`.
//!
//! ```text
//!   leaders ── feeds, on the first worker ─▶ Tracker ── a signal ─▶ the sender of a connection, on any worker
//! ```

pub(super) mod feeds;
pub(crate) mod key_writes;
pub(super) mod sender;
pub(crate) mod shared;
