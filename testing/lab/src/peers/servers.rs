//! Runs the servers that Ringfort is compared with: etcd, Valkey or Redis, NATS, and haproxy.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Process, free_port_range, free_ports, wait_until};
use tempfile::TempDir;

use crate::directory::LabDirectory;
use crate::load::{System, Target};
use crate::programs::{is_installed, tethered};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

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

/// The members of etcd or NATS, or a single server of another kind. They are killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Peer {
    /// The protocol that the members speak.
    system: System,
    members: Vec<Member>,
    /// The working directory of the members, with their data and logs.
    home: TempDir,
}

#[derive(Debug)]
struct Member {
    /// The program and its arguments.
    line: Vec<String>,
    /// The port for clients.
    port: u16,
    /// `None` while the member is stopped.
    process: Option<Process>,
}

impl Peer {
    /// Starts a cluster of etcd with default settings.
    pub(crate) fn etcd(program: &str, size: usize, lab: &LabDirectory) -> anyhow::Result<Self> {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let (clients, peers) = (free_ports(size)?, free_ports(size)?);
        let all: Vec<_> = (0..size).map(|at| format!("m{at}={}", url(peers[at]))).collect();
        let member = |at: usize| {
            let (client, peer, all) = (url(clients[at]), url(peers[at]), all.join(","));
            let flags = format!(
                "--name m{at} --data-dir m{at} --initial-cluster {all} \
                 --listen-client-urls {client} --advertise-client-urls {client} \
                 --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
            );
            Member::new(program, &flags, clients[at])
        };
        Self::start(System::Etcd, (0..size).map(member).collect(), lab)
    }

    /// Starts Valkey or Redis, which syncs each write before it responds.
    pub(crate) fn redis(lab: &LabDirectory) -> anyhow::Result<Self> {
        let port = free_port_range(1)?;
        let flags =
            format!("--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always --save");
        let mut member = Member::new(&format!("{}-server", redis_family()), &flags, port);
        // An empty value of `--save` turns snapshots off.
        member.line.push(String::new());
        Self::start(System::Redis, vec![member], lab)
    }

    /// Starts a cluster of NATS with JetStream and default settings.
    pub(crate) fn nats(size: usize, lab: &LabDirectory) -> anyhow::Result<Self> {
        let (clients, peers) = (free_ports(size)?, free_ports(size)?);
        let routes: Vec<_> = peers.iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
        let member = |at: usize| {
            let (port, own, all) = (clients[at], &routes[at], routes.join(","));
            let flags = format!(
                "--name m{at} --addr 127.0.0.1 --port {port} --jetstream --store_dir m{at} \
                 --cluster_name lab --cluster {own} --routes {all}"
            );
            Member::new("nats-server", &flags, port)
        };
        Self::start(System::Nats, (0..size).map(member).collect(), lab)
    }

    /// Starts haproxy in front of the nodes with these client ports.
    pub(crate) fn haproxy(nodes: &[u16], lab: &LabDirectory) -> anyhow::Result<Self> {
        ensure!(is_installed("haproxy"), "haproxy is missing: install the package haproxy");
        let (port, file) = (free_port_range(1)?, lab.file("haproxy.cfg"));
        let servers: String =
            nodes.iter().map(|node| format!("  server n{node} 127.0.0.1:{node}\n")).collect();
        std::fs::write(&file, format!("{HAPROXY}  bind 127.0.0.1:{port}\n{servers}"))?;
        let mut member = Member::new("haproxy", "-db -f", port);
        member.line.push(file.display().to_string());
        Self::start(System::Ringfort, vec![member], lab)
    }

    fn start(system: System, members: Vec<Member>, lab: &LabDirectory) -> anyhow::Result<Self> {
        let mut peer = Self { system, members, home: TempDir::new_in(lab.path())? };
        peer.start_all()?;
        Ok(peer)
    }

    /// Starts the stopped members, and waits until all members serve.
    pub(crate) fn start_all(&mut self) -> anyhow::Result<()> {
        for member in self.members.iter_mut().filter(|member| member.process.is_none()) {
            member.spawn(self.home.path())?;
        }
        self.members.iter_mut().try_for_each(|member| member.await_ready(self.system))
    }

    /// Kills a member with `kill -9`.
    pub(crate) fn kill(&mut self, member: usize) -> anyhow::Result<()> {
        self.members[member].process.take().context("the member is not running")?.kill().map(drop)
    }

    /// The client ports of all members.
    pub(crate) fn ports(&self) -> Vec<u16> {
        self.members.iter().map(|member| member.port).collect()
    }

    pub(crate) fn target(&self) -> Target {
        let running = |member: &Member| Some((member.port, member.process.as_ref()?.id()));
        Target::new(self.system, self.members.iter().filter_map(running))
    }
}

impl Member {
    fn new(program: &str, flags: &str, port: u16) -> Self {
        let line = [program].into_iter().chain(flags.split_whitespace()).map(str::to_owned);
        Self { line: line.collect(), port, process: None }
    }

    fn spawn(&mut self, home: &Path) -> anyhow::Result<()> {
        let mut command = tethered(&self.line[0]);
        command.args(&self.line[1..]).current_dir(home);
        self.process = Some(Process::start(command, &home.join(format!("{}.log", self.port)))?);
        Ok(())
    }

    fn await_ready(&mut self, system: System) -> anyhow::Result<()> {
        let process = self.process.as_mut().context("the member is not running")?;
        let ready = wait_until(&format!("{} to serve", self.line[0]), START_TIMEOUT, || {
            if let Some(status) = process.poll()? {
                bail!("{} ended with {status}", self.line[0]);
            }
            Ok(serves(system, self.port).then_some(()))
        });
        ready.with_context(|| format!("the end of its log:\n{}", process.log_tail()))
    }
}

/// Valkey if it is installed, otherwise Redis. Their programs begin with this name.
pub(crate) fn redis_family() -> &'static str {
    if is_installed("valkey-server") { "valkey" } else { "redis" }
}

fn serves(system: System, port: u16) -> bool {
    let mut client = HttpClient::new(port).with_timeout(PROBE_TIMEOUT);
    match system {
        System::Ringfort => client.is_ok("/readyz"),
        System::Etcd => client.is_ok("/health"),
        System::Redis => ping(port).is_ok_and(|answer| &answer == b"+PONG\r\n"),
        System::Nats => client.is_listening(),
    }
}

fn ping(port: u16) -> std::io::Result<[u8; 7]> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.write_all(b"PING\r\n")?;
    let mut answer = [0; 7];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}
