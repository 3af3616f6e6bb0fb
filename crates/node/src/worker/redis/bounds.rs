//! The bounds that rounds and long programs share.

use std::time::Duration;

/// After this much work, further requests wait for the next turn, so that heartbeats and other shards are not delayed.
pub(super) const TURN_WORK: Duration = Duration::from_millis(5);

/// After a longer program, its shard runs no program for a while. The other shards then get the turns that their writes need.
pub(super) const LONG_WORK: Duration = Duration::from_millis(20);

/// A shard that has lacked memory for answers this long discards the large answers that are as old. A connection that still runs has got
/// its answer by then, even after an election. If it has not, it is closed.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(3);

/// An answer of this size is remembered even if the memory for answers is full. The number of connections bounds such answers.
pub(super) const SMALL_ANSWER_BYTES: usize = 2048;
