//! Work that no client has asked for: flushes, compactions, eviction, the retention of history, and surveys of streams.

pub(super) mod candidates;
pub(super) mod compactions;
pub(super) mod eviction;
pub(super) mod flush;
mod flushing;
pub(crate) mod queues;
pub(super) mod retention;
pub(crate) mod stream_space;
