//! The start of a node: it binds its sockets, finds its cluster, reopens its log and starts its workers. Meanwhile it answers clients.

pub(crate) mod bootstrap;
pub(crate) mod listeners;
pub(crate) mod reopen;
pub(crate) mod start_error;
pub(crate) mod startup_responder;
pub(crate) mod startup_warnings;
pub(crate) mod worker_spawner;
