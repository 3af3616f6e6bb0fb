//! The threads, the disk and the connections to other nodes. [`worker::host::Host`] is the state of a worker's thread, and `handles` lends
//! parts of it to the services.

pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod directory;
mod handles;
pub(crate) mod peers;
pub(crate) mod server;
pub(crate) mod settings;
pub(crate) mod start;
pub(crate) mod storage;
pub(crate) mod worker;
