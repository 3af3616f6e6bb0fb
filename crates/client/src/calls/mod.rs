//! The calls of a client.

pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod batches;
pub(crate) mod changes;
pub(crate) mod consumer;
pub(crate) mod in_place;
pub(crate) mod keys;
pub(crate) mod local_copy;
pub(crate) mod lock;
pub(crate) mod messages;
pub(crate) mod range_delete;
pub(crate) mod ranges;
pub(crate) mod requests;
pub(crate) mod scan;
pub(crate) mod transaction;
pub(crate) mod txn;
pub(crate) mod watch;
pub(crate) mod watch_lines;
pub(crate) mod writes;
