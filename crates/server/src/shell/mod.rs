//! The threads, the disk and the connections to other nodes.

pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod directory;
pub(crate) mod peers;
pub(crate) mod server;
pub(crate) mod settings;
pub(crate) mod start;
pub(crate) mod storage;
pub(crate) mod worker;
