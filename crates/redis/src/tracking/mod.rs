//! `CLIENT TRACKING`: tells connections when the keys that they have cached change (`docs/rfd/0067-client-tracking.md`).
//!
//! ```text
//!   leader of a database ── feed: reads of the history ─▶ Tracker: who has which key ─▶ Mail of a connection ─▶ its socket
//!                                                           ▲ tracked reads  │ barriers of writes
//!                                                         Escort of each connection
//! ```
//!
//! A node has one [`Tracker`]. Its host sends the [reads](Tracker::poll) of the feeds, gives each [woken](Tracker::take_woken) connection
//! a *turn* in which to send its mail, and passes each request of a connection through that connection's [`Escort`].
//!
//! # Invariants
//!
//! - A key that a connection has read is in the table, or an invalidation for it is in the mail, or the connection's reply has not left.
//! - A key enters the table only after its reply, and only if it has not changed since the request was sent.
//! - The reply to a write waits until the feed has reached that write, and the woken connections have had their turns.
//! - A feed that has a gap, or has confirmed nothing for [`SILENCE_MAX`], invalidates everything that it covers.
//! - Mail names a key only to a connection that may read the key. It invalidates everything instead.

mod escort;
mod feed;
mod mail;
pub(crate) mod options;
mod recent;
mod table;
mod tracker;
pub(crate) mod writes;

pub use escort::{Barrier, Escort, TURNS_TIME_MAX};
pub use feed::{FeedRead, SILENCE_MAX, SentRead, read_after_locks};
pub use mail::Hearing;
pub use options::{Mode, Options};
pub use tracker::{Tracker, TrackingStats, UNKNOWN_RECEIVER};
