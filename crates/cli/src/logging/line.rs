//! A line of the log, on its way from the queue to a sink.

use tracing::Level;

/// A formatted event.
pub(super) struct Line {
    pub(super) level: Level,
    pub(super) text: Vec<u8>,
}
