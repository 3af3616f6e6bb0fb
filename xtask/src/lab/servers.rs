//! Runs single servers with temporary directories, on loopback addresses.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;

use super::http;
use super::load::Target;
use super::process::{Guarded, LabDirectory, run};

/// The maximum time from the start until a server serves.
pub(super) const START_PATIENCE: Duration = Duration::from_secs(60);
/// The maximum time from SIGTERM until a server has ended.
pub(super) const STOP_PATIENCE: Duration = Duration::from_secs(30);

/// The compared systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum System {
    Ringfort,
    Etcd,
    Redis,
}

impl System {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ringfort => "ringfort",
            Self::Etcd => "etcd",
            Self::Redis => "redis",
        }
    }
}

/// A running server.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) system: System,
    pub(super) process: Guarded,
    pub(super) address: SocketAddr,
    /// The address for other nodes.
    pub(super) peer: SocketAddr,
}

impl Server {
    /// Starts a server with an empty directory, and waits until it serves.
    pub(super) fn start(
        system: System,
        executable: &Path,
        lab: &LabDirectory,
    ) -> anyhow::Result<Self> {
        let data = lab.fresh(system.name())?;
        Self::start_on(system, executable, lab, &data)
    }

    /// Starts a server with the given directory, and waits until it serves.
    pub(super) fn start_on(
        system: System,
        executable: &Path,
        lab: &LabDirectory,
        data: &Path,
    ) -> anyhow::Result<Self> {
        let mut server = Self::spawn(system, executable, lab, data)?;
        server.await_ready(START_PATIENCE)?;
        Ok(server)
    }

    /// Waits until the server serves.
    pub(super) fn await_ready(&mut self, patience: Duration) -> anyhow::Result<()> {
        let (system, address) = (self.system, self.address);
        self.process.await_that(patience, || match system {
            System::Ringfort => http::is_ok(address, "/readyz"),
            System::Etcd => http::is_ok(address, "/health"),
            System::Redis => answers_ping(address),
        })
    }

    /// Starts a server without waiting until it serves.
    pub(super) fn spawn(
        system: System,
        executable: &Path,
        lab: &LabDirectory,
        data: &Path,
    ) -> anyhow::Result<Self> {
        Self::spawn_with(system, executable, lab, data, &[])
    }

    /// The same with settings such as `node.id=b`, for Ringfort.
    pub(super) fn spawn_with(
        system: System,
        executable: &Path,
        lab: &LabDirectory,
        data: &Path,
        settings: &[String],
    ) -> anyhow::Result<Self> {
        let [client, peer] = free_ports()?;
        let mut command = match system {
            System::Ringfort => ringfort(executable, data, client, peer),
            System::Etcd => etcd(data, client, peer),
            System::Redis => redis(data, client),
        };
        for setting in settings {
            command.arg("--set").arg(setting);
        }
        let name = data.file_name().unwrap_or_default().to_string_lossy();
        let process = Guarded::start(&mut command, &lab.file(&format!("{name}.log")))?;
        let [address, peer] = [client, peer].map(|port| (Ipv4Addr::LOCALHOST, port).into());
        Ok(Self { system, process, address, peer })
    }

    /// The target for the load generator.
    pub(super) fn target(&self) -> Target {
        let scheme = if self.system == System::Redis { "redis" } else { "http" };
        Target {
            system: self.system,
            endpoints: vec![format!("{scheme}://{}", self.address)],
            pids: vec![self.process.pid()],
        }
    }
}

pub(super) fn ringfort(executable: &Path, data: &Path, client: u16, peer: u16) -> Command {
    let mut command = Command::new(executable);
    command.arg("server");
    for (key, value) in [
        ("node.data_dir", data.display().to_string()),
        ("listen.client", format!("127.0.0.1:{client}")),
        ("listen.peer", format!("127.0.0.1:{peer}")),
    ] {
        command.arg("--set").arg(format!("{key}={value}"));
    }
    command
}

/// The command of a single member of Debian's etcd, with default settings.
fn etcd(data: &Path, client: u16, peer: u16) -> Command {
    let mut command = Command::new("etcd");
    let (client, peer) = (format!("http://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer}"));
    command.arg("--data-dir").arg(data);
    for (flag, value) in [
        ("--listen-client-urls", client.clone()),
        ("--advertise-client-urls", client),
        ("--listen-peer-urls", peer.clone()),
        ("--initial-advertise-peer-urls", peer.clone()),
        ("--initial-cluster", format!("default={peer}")),
    ] {
        command.arg(flag).arg(value);
    }
    command
}

/// Valkey if it is installed, otherwise Redis. Their programs begin with this name.
pub(super) fn redis_family() -> &'static str {
    if is_installed("valkey-server") { "valkey" } else { "redis" }
}

/// The command of Valkey or Redis, which syncs each write before it responds.
fn redis(data: &Path, client: u16) -> Command {
    let mut command = Command::new(format!("{}-server", redis_family()));
    command.args(["--bind", "127.0.0.1", "--port"]).arg(client.to_string());
    command.args(["--appendonly", "yes", "--appendfsync", "always"]);
    command.args(["--save", "", "--dir"]).arg(data);
    command
}

fn answers_ping(address: SocketAddr) -> bool {
    let ping = || -> std::io::Result<bool> {
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        stream.write_all(b"PING\r\n")?;
        let mut answer = [0; 7];
        stream.read_exact(&mut answer)?;
        Ok(&answer == b"+PONG\r\n")
    };
    ping().unwrap_or(false)
}

/// Finds unused ports.
pub(super) fn free_ports<const COUNT: usize>() -> anyhow::Result<[u16; COUNT]> {
    // All listeners stay open until the last port is found, so that the ports are distinct.
    let mut listeners = Vec::with_capacity(COUNT);
    let mut ports = [0; COUNT];
    for port in &mut ports {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        *port = listener.local_addr()?.port();
        listeners.push(listener);
    }
    Ok(ports)
}

/// The chosen executable. Without a choice, builds one with `cargo build --release`.
pub(super) fn release_executable(root: &Path, chosen: Option<&str>) -> anyhow::Result<PathBuf> {
    let Some(chosen) = chosen else {
        let mut cargo = Command::new("cargo");
        run(cargo.args(["build", "--release", "--package", "ringfort"]).current_dir(root))?;
        return Ok(target_directory(root).join("release/ringfort"));
    };
    std::path::absolute(chosen)
        .ok()
        .filter(|path| path.is_file())
        .with_context(|| format!("the executable {chosen} does not exist"))
}

/// The target directory of cargo.
pub(super) fn target_directory(root: &Path) -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(directory) => root.join(directory),
        None => root.join("target"),
    }
}

/// Whether a program is installed.
pub(super) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
