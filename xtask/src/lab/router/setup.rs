//! Three nodes with default settings, and the proxies in front of them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::lab::cluster::{Cluster, Contender, MEMBERS};
use crate::lab::http;
use crate::lab::load::{Load, Target, Until};
use crate::lab::process::{Guarded, LabDirectory, wait_until};
use crate::lab::servers::{START_PATIENCE, System, free_ports};

const KEYS: u64 = 10_000;
/// The normal load as a share of the sustainable rate.
pub(super) const NORMAL_SHARE: f64 = 0.3;

const HAPROXY: &str = "\
global
  maxconn 1000
listen ringfort
  mode http
  http-reuse always
  balance roundrobin
  timeout connect 5s
  timeout client 60s
  timeout server 60s
";

/// Puts of existing keys over 64 connections.
pub(super) fn puts(until: Until, rate: Option<f64>) -> Load {
    Load { workload: "put", until, rate, ..Load::of_all(KEYS) }
}

/// A router or haproxy.
pub(in crate::lab) struct Proxy {
    pub(super) process: Guarded,
    /// Measures the CPU time of the proxy alone.
    pub(in crate::lab) target: Target,
}

impl Proxy {
    fn start(command: &mut Command, address: SocketAddr, log: &Path) -> anyhow::Result<Self> {
        let mut process = Guarded::start(command, log)?;
        process.await_that(START_PATIENCE, || http::is_ok(address, "/readyz"))?;
        let (endpoints, pids) = (vec![format!("http://{address}")], vec![process.pid()]);
        Ok(Self { process, target: Target { system: System::Ringfort, endpoints, pids } })
    }
}

/// The running processes.
pub(in crate::lab) struct Setup {
    pub(super) executable: PathBuf,
    pub(in crate::lab) router: Proxy,
    pub(in crate::lab) cluster: Cluster,
    directory: LabDirectory,
}

impl Setup {
    pub(in crate::lab) fn start(executable: PathBuf, target: &Path) -> anyhow::Result<Self> {
        // The load generator inherits the limit, and needs a file for each connection.
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
        let directory = LabDirectory::new(target)?;
        let cluster = Cluster::start(&executable, &directory, Contender::Ringfort, &[])?;
        cluster.load(&executable, KEYS)?;
        // Until then a router would write without sessions, which costs less.
        wait_until(START_PATIENCE, || {
            Ok(http::post(cluster.address(0), "/v1/sessions", "{}")?.0 == 200)
        })?;
        let (address, nodes) = (free_address()?, cluster.target().endpoints.join(","));
        let mut command = Command::new(&executable);
        command.args(["router", "--set", &format!("router.nodes={nodes}")]);
        command.args(["--set", &format!("listen.client={address}")]);
        let router = Proxy::start(&mut command, address, &directory.file("router.log"))?;
        Ok(Self { executable, router, cluster, directory })
    }

    pub(super) fn start_haproxy(&self) -> anyhow::Result<Proxy> {
        let (address, file) = (free_address()?, self.directory.file("haproxy.cfg"));
        let server = |at| format!("  server m{at} {}\n", self.cluster.address(at));
        let servers: String = (0..MEMBERS).map(server).collect();
        std::fs::write(&file, format!("{HAPROXY}  bind {address}\n{servers}"))?;
        let log = self.directory.file("haproxy.log");
        Proxy::start(Command::new("haproxy").args(["-db", "-f"]).arg(file), address, &log)
    }

    /// The sustainable rate: the most puts per second of closed loops through the router, without an error.
    pub(super) fn peak(&self, seconds: u64) -> anyhow::Result<f64> {
        [64, 256].into_iter().try_fold(0.0, |peak, connections| {
            let load = Load { connections, ..puts(Until::Seconds(seconds), None) };
            Ok(load.run(&self.executable, &self.router.target)?.per_second.max(peak))
        })
    }
}

fn free_address() -> anyhow::Result<SocketAddr> {
    let [port] = free_ports()?;
    Ok((Ipv4Addr::LOCALHOST, port).into())
}
