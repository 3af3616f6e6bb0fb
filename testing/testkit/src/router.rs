//! A real router process.

use std::ops::{Deref, DerefMut};

use anyhow::Result;

use crate::{Server, ServerOptions};

/// A `ringfort router`. It is reached, stopped and restarted as a [`Server`] is, and killed when dropped.
#[derive(Debug)]
pub struct Router(Server);

impl Router {
    /// Starts a router for the nodes with these client ports, and waits until it is ready. `change` can modify its options.
    ///
    /// # Errors
    /// See [`ServerOptions::start`].
    pub fn start(
        nodes: &[u16],
        change: impl FnOnce(ServerOptions) -> ServerOptions,
    ) -> Result<Self> {
        change(options(nodes)).start().map(Self)
    }

    /// Creates such a router without starting it.
    ///
    /// # Errors
    /// See [`ServerOptions::prepare`].
    pub fn prepare(
        nodes: &[u16],
        change: impl FnOnce(ServerOptions) -> ServerOptions,
    ) -> Result<Self> {
        change(options(nodes)).prepare().map(Self)
    }
}

impl Deref for Router {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.0
    }
}

impl DerefMut for Router {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.0
    }
}

fn options(nodes: &[u16]) -> ServerOptions {
    let nodes: Vec<_> = nodes.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
    ServerOptions::router(&nodes)
}
