//! The methods of [`Client`](crate::Client), by topic, with their options and results.
//!
//! Calls for keys go through a [`Requester`](requests::Requester), which gives their requests one deadline and adds a session to
//! [`writes`]. Locks, transactions, local copies and consumers are built from those calls.

pub(crate) mod auth;
mod backup;
pub(crate) mod batch_error;
pub(crate) mod batches;
pub(crate) mod changes;
mod cluster;
pub(crate) mod consumer;
pub(crate) mod effect;
pub(crate) mod envelope;
pub(crate) mod in_place;
pub(crate) mod keys;
pub(crate) mod local_copy;
pub(crate) mod lock;
pub(crate) mod message_states;
pub(crate) mod messages;
pub(crate) mod queues;
pub(crate) mod quotas;
pub(crate) mod range_delete;
pub(crate) mod ranges;
mod repeats;
pub(crate) mod requests;
pub(crate) mod scan;
pub(crate) mod stream_info;
mod stream_position;
pub(crate) mod stream_reader;
mod switchover;
pub(crate) mod transaction;
pub(crate) mod txn;
pub(crate) mod watch;
pub(crate) mod watch_lines;
mod writes;
