//! Nodes that serve the Redis protocol.

use anyhow::Result;
use ringfort_testkit::{Server, ServerOptions, free_ports};

pub(super) fn listening(options: ServerOptions, port: u16) -> ServerOptions {
    options.set("cluster.shards", "2").set("listen.redis", &format!("127.0.0.1:{port}"))
}

/// Starts a node. Returns the node and its port for Redis.
pub(super) fn start(change: impl FnOnce(ServerOptions) -> ServerOptions) -> Result<(Server, u16)> {
    let port = free_ports(1)?[0];
    Ok((change(listening(ServerOptions::new(), port)).start()?, port))
}

#[track_caller]
pub(super) fn assert_begins(reply: &str, beginning: &str) {
    assert!(reply.starts_with(beginning), "{reply:?} does not begin with {beginning:?}");
}
