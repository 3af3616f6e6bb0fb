//! Configures the servers of `ringfort-testkit` for measurements: they get a given executable, default settings, and a real disk.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::ensure;
use ringfort_testkit::{Cluster, Router, Server, ServerOptions, Signal, node_id};

use crate::directory::LabDirectory;
use crate::programs::{TETHER, tethered};

/// The size of a measured cluster.
pub(crate) const NODES: usize = 3;

/// Starts nodes and routers of one executable. Drop them before the launcher, which owns their directory.
#[derive(Debug)]
pub(crate) struct Launcher {
    pub(crate) executable: PathBuf,
    pub(crate) directory: LabDirectory,
}

impl Launcher {
    pub(crate) fn new(root: &Path, executable: PathBuf) -> anyhow::Result<Self> {
        Ok(Self { executable, directory: LabDirectory::new(root)? })
    }

    /// Makes a node or router use the launcher's executable and directory, and the product's default settings.
    pub(crate) fn configure(&self, options: ServerOptions) -> ServerOptions {
        options
            .with_production_defaults()
            .binary(self.executable.clone())
            .on_host(Ipv4Addr::LOCALHOST, self.directory.path())
            .under(&TETHER.map(OsString::from))
    }

    /// The options of a single node.
    pub(crate) fn node(&self) -> ServerOptions {
        self.configure(ServerOptions::new())
    }

    /// Starts three nodes with default settings, and waits until they serve.
    pub(crate) fn cluster(&self) -> anyhow::Result<Cluster> {
        self.cluster_with(NODES, |options| options)
    }

    /// Starts a cluster whose options `change` modifies, and waits until all nodes serve.
    pub(crate) fn cluster_with(
        &self,
        nodes: usize,
        change: impl Fn(ServerOptions) -> ServerOptions,
    ) -> anyhow::Result<Cluster> {
        Cluster::start(nodes, nodes.min(NODES), |_, options| change(self.configure(options)))
    }

    /// Runs the command line against a node, and returns how many seconds the command took.
    pub(crate) fn time_command(&self, node: &Server, arguments: &[&str]) -> anyhow::Result<f64> {
        let (mut command, began) = (tethered(&self.executable), Instant::now());
        command.args(arguments).arg(format!("--endpoint=http://127.0.0.1:{}", node.port()));
        let output = command.current_dir(self.directory.path()).output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{} has failed: {errors}", arguments.join(" "));
        Ok(began.elapsed().as_secs_f64())
    }

    /// Starts a router in front of a cluster.
    pub(crate) fn router(&self, cluster: &Cluster) -> anyhow::Result<Router> {
        Router::start(&cluster.ports(), |options| self.configure(options))
    }
}

/// The running nodes of a cluster.
pub(crate) fn running(cluster: &Cluster) -> impl Iterator<Item = &Server> {
    cluster.live().into_iter().map(|node| cluster.node(node))
}

/// Stops nodes with SIGTERM, all at the same time. Fails unless each node exits with code 0.
pub(crate) fn stop_nodes(cluster: &mut Cluster, nodes: &[usize]) -> anyhow::Result<()> {
    for &node in nodes {
        cluster.node_mut(node).require_running()?;
        cluster.node_mut(node).signal(Signal::TERM)?;
        cluster.stopped(node);
    }
    for &node in nodes {
        let status = cluster.node_mut(node).wait()?;
        ensure!(status.success(), "node {} ended with {status}", node_id(node));
    }
    Ok(())
}
