//! A real server process with its own data directory.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use crate::defaults::{ELECTION_TIMEOUT, FOR_FAILOVER, SMALL_NODE, SMALL_SIZES, is_size};
use crate::http::HttpClient;
use crate::process::{Process, Signal};
use crate::tls::ClientTls;
use crate::wait::POLL_PAUSE;
use crate::{
    Random, Shim, ShimOptions, ShimStats, binary, free_ports, wait_until, wait_until_every,
};

/// Debug builds replay slowly, and the machine may be busy.
const READY_DEADLINE: Duration = Duration::from_secs(60);
const STOP_DEADLINE: Duration = Duration::from_secs(30);
const PORT_ATTEMPTS: usize = 5;

#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    is_router: bool,
    has_small_sizes: bool,
    /// Its address, and where its directories are.
    host: Option<(Ipv4Addr, PathBuf)>,
    binary: Option<PathBuf>,
    data_dir: Option<PathBuf>,
    /// An archive with the first content of the data directory.
    archive: Option<&'static [u8]>,
    peer_port: Option<u16>,
    settings: Vec<(String, String)>,
    environment: Vec<(String, String)>,
    shim: Option<ShimOptions>,
    wrapper: Vec<OsString>,
    client_tls: Option<ClientTls>,
    authorization: Option<String>,
}

impl ServerOptions {
    /// Uses the executable of this workspace, a temporary data directory, 8 shards and one worker. Segments have 8 MiB and requests
    /// up to 2 MiB, unless the test sets a size of `limits` or `storage` itself: these sizes depend on each other. That is decided in
    /// [`Self::prepare`].
    #[must_use]
    pub fn new() -> Self {
        Self { has_small_sizes: true, ..Self::default() }.set_all(&SMALL_NODE)
    }

    /// Uses the product's default sizes of segments, requests and values.
    #[must_use]
    pub fn with_production_sizes(self) -> Self {
        Self { has_small_sizes: false, ..self }
    }

    /// Uses the product's defaults for everything that [`Self::new`] and [`Cluster`](crate::Cluster) set to suit tests.
    #[must_use]
    pub fn with_production_defaults(self) -> Self {
        let options = self.with_production_sizes().unset(ELECTION_TIMEOUT);
        SMALL_NODE.iter().fold(options, |options, (key, _)| options.unset(key))
    }

    /// Uses the short election timeout of production. The nodes of a [`Cluster`](crate::Cluster) otherwise have a long one.
    #[must_use]
    pub fn for_failover(self) -> Self {
        self.set(ELECTION_TIMEOUT, FOR_FAILOVER)
    }

    /// A router for the nodes with these URLs.
    #[must_use]
    pub fn router(nodes: &[String]) -> Self {
        Self { is_router: true, ..Self::default() }.set("router.nodes", &nodes.join(","))
    }

    /// Listens on this address instead of loopback, and keeps all its files below `disk`.
    #[must_use]
    pub fn on_host(mut self, address: Ipv4Addr, disk: &Path) -> Self {
        self.host = Some((address, disk.to_owned()));
        self
    }

    /// Uses another executable.
    #[must_use]
    pub fn binary(mut self, path: PathBuf) -> Self {
        self.binary = Some(path);
        self
    }

    /// Uses an existing data directory, which is not deleted.
    #[must_use]
    pub fn data_dir(mut self, path: &Path) -> Self {
        self.data_dir = Some(path.to_owned());
        self
    }

    /// Starts the node `a` on the data directory in a `.tar.gz`.
    #[must_use]
    pub fn on_archive(self, archive: &'static [u8]) -> Self {
        // The archive determines the number of shards.
        Self { archive: Some(archive), ..self }.unset("cluster.shards").set("node.id", "a")
    }

    /// Holds the upgrade. A new cluster then stays at the feature level of the last release.
    #[must_use]
    pub fn holding_upgrade(self) -> Self {
        self.set("cluster.hold_upgrade", "true")
    }

    /// Uses this port for other nodes. It may belong to another server that is stopped.
    #[must_use]
    pub fn peer_port(mut self, port: u16) -> Self {
        self.peer_port = Some(port);
        self
    }

    /// Adds a setting, as `--set key=value` does.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.settings.retain(|(other, _)| other != key);
        self.settings.push((key.to_owned(), value.to_string()));
        self
    }

    fn set_all(self, settings: &[(&str, &str)]) -> Self {
        settings.iter().fold(self, |options, (key, value)| options.set(key, value))
    }

    /// Removes a setting: the default applies.
    #[must_use]
    pub fn unset(mut self, key: &str) -> Self {
        self.settings.retain(|(other, _)| other != key);
        self
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn environment(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_string()));
        self
    }

    /// Makes [`Server::client`] use TLS. The waits of servers and clusters use that client.
    #[must_use]
    pub fn client_tls(mut self, tls: &ClientTls) -> Self {
        self.client_tls = Some(tls.clone());
        self
    }

    /// Makes [`Server::client`] send this value as `Authorization`.
    #[must_use]
    pub fn client_authorization(mut self, value: &str) -> Self {
        self.authorization = Some(value.to_owned());
        self
    }

    /// Runs the server under the preloaded library.
    #[must_use]
    pub fn shim(mut self, options: ShimOptions) -> Self {
        self.shim = Some(options);
        self
    }

    /// Runs the server under another command with its arguments, such as `strace -f`.
    #[must_use]
    pub fn under(mut self, wrapper: &[OsString]) -> Self {
        self.wrapper = wrapper.to_vec();
        self
    }

    /// Starts a server and waits until it is ready.
    ///
    /// # Errors
    /// The server cannot be started, ends, or is not ready before the deadline. The message contains the end of its
    /// log.
    pub fn start(self) -> Result<Server> {
        let mut server = self.prepare()?;
        for _ in 1..PORT_ATTEMPTS {
            match server.launch() {
                Err(error) if format!("{error:#}").contains("in use") => server.take_ports()?,
                result => return result.map(|()| server),
            }
        }
        server.launch()?;
        Ok(server)
    }

    /// Creates the directories of a server without starting it.
    ///
    /// # Errors
    /// The directories cannot be created, or the executable cannot be built.
    pub fn prepare(mut self) -> Result<Server> {
        if self.has_small_sizes && !self.settings.iter().any(|(key, _)| is_size(key)) {
            self = self.set_all(&SMALL_SIZES);
        }
        let binary = match &self.binary {
            Some(path) => path.clone(),
            None => binary::ringfort()?,
        };
        let disk = self.host.as_ref().map_or_else(std::env::temp_dir, |(_, disk)| disk.clone());
        let home = tempfile::Builder::new().prefix("ringfort-test-").tempdir_in(disk)?;
        let data_dir = match &self.data_dir {
            Some(path) => path.clone(),
            None => home.path().join("data"),
        };
        std::fs::create_dir_all(&data_dir)?;
        if let Some(archive) = self.archive {
            tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(&data_dir)?;
        }
        let shim = match self.shim {
            Some(_) => Some(Shim::new(&data_dir, home.path())?),
            None => None,
        };
        let mut server = Server {
            options: self,
            binary,
            data_dir,
            shim,
            names_lost: 0,
            ports: [0; 2],
            process: None,
            home,
        };
        server.take_ports()?;
        Ok(server)
    }
}

/// A server process. When dropped, the process is killed and its directory deleted.
#[derive(Debug)]
pub struct Server {
    options: ServerOptions,
    binary: PathBuf,
    data_dir: PathBuf,
    shim: Option<Shim>,
    names_lost: usize,
    /// The ports for clients and for peers.
    ports: [u16; 2],
    // Dropped in this order: the process before its directory.
    process: Option<Process>,
    home: TempDir,
}

impl Server {
    fn take_ports(&mut self) -> Result<()> {
        self.ports = free_ports(2)?.try_into().ok().context("two ports")?;
        Ok(())
    }

    fn address(&self) -> Ipv4Addr {
        self.options.host.as_ref().map_or(Ipv4Addr::LOCALHOST, |(address, _)| *address)
    }

    fn command(&self) -> Result<Command> {
        let mut line = self.options.wrapper.clone();
        line.push(self.options.binary.as_ref().unwrap_or(&self.binary).into());
        let mut words = line.into_iter();
        let mut command = Command::new(words.next().context("no command")?);
        let is_router = self.options.is_router;
        command.args(words).arg(if is_router { "router" } else { "server" });
        let data_dir = self.data_dir.to_str().context("the path is not UTF-8")?;
        let own = [
            ("node.data_dir", data_dir.to_owned()),
            ("listen.client", format!("{}:{}", self.address(), self.ports[0])),
            ("listen.peer", format!("{}:{}", self.address(), self.peer_port())),
        ];
        let own = own.into_iter().filter(|(key, _)| !is_router || *key == "listen.client");
        let given = self.options.settings.iter();
        let given = given.map(|(key, value)| (key.as_str(), value.clone()));
        for (key, value) in own.chain(given) {
            command.arg("--set").arg(format!("{key}={value}"));
        }
        // The environment of the test run must not reach the server.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("RINGFORT_") {
                command.env_remove(name);
            }
        }
        command.envs(self.options.environment.iter().map(|(name, value)| (name, value)));
        if let (Some(shim), Some(options)) = (&self.shim, &self.options.shim) {
            shim.apply(&mut command, options)?;
        }
        Ok(command)
    }

    /// Starts the process and waits until it is ready.
    fn launch(&mut self) -> Result<()> {
        self.spawn()?;
        self.await_ready()
    }

    /// Starts the process without waiting.
    ///
    /// # Errors
    /// The process cannot be started, or already runs.
    pub fn spawn(&mut self) -> Result<()> {
        ensure!(self.process.is_none(), "the server runs already");
        let log = self.home.path().join("server.log");
        self.lose_names()?;
        self.process = Some(Process::start(self.command()?, &log)?);
        Ok(())
    }

    /// Under the library the end of a process acts as a power loss: names without a sync are lost, except perhaps the
    /// first few. Each start does this; call it to see the result before.
    ///
    /// # Errors
    /// The library's journal or the directory cannot be used.
    pub fn lose_names(&mut self) -> Result<()> {
        let Some(shim) = &self.shim else {
            return Ok(());
        };
        let seed = self.options.shim.as_ref().map_or(0, |shim| shim.seed);
        let mut random = Random::new(seed);
        self.names_lost += shim.lose_names(|all| match random.percent(50) {
            true => 0,
            false => usize::try_from(random.below(all as u64 + 1)).unwrap_or(all),
        })?;
        Ok(())
    }

    /// Waits until the server reports that it is ready.
    ///
    /// # Errors
    /// The server ends, or is not ready before the deadline.
    pub fn await_ready(&mut self) -> Result<()> {
        let mut client = self.client().with_timeout(Duration::from_secs(5));
        let what = format!("the server on port {} to be ready", self.port());
        let result = wait_until_every(POLL_PAUSE, &what, READY_DEADLINE, || {
            if let Some(status) = self.process()?.poll()? {
                bail!("the server ended with {status} before it was ready");
            }
            let ready = client.get("/readyz").is_ok_and(|response| response.status == 200);
            Ok(ready.then_some(()))
        });
        let Err(error) = result else {
            return Ok(());
        };
        let log = self.process()?.log_tail();
        // The next start creates a new process.
        self.process = None;
        Err(error.context(format!("the end of its log:\n{log}")))
    }

    fn process(&mut self) -> Result<&mut Process> {
        self.process.as_mut().context("the server does not run")
    }

    /// The value that its options give a setting.
    pub(crate) fn setting(&self, key: &str) -> Option<&str> {
        let setting = self.options.settings.iter().find(|(other, _)| other == key);
        setting.map(|(_, value)| value.as_str())
    }

    /// The port of the client API.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.ports[0]
    }

    /// The port for other nodes.
    #[must_use]
    pub fn peer_port(&self) -> u16 {
        self.options.peer_port.unwrap_or(self.ports[1])
    }

    /// The process id; that of the wrapper if there is one.
    ///
    /// # Errors
    /// The server does not run.
    pub fn id(&self) -> Result<u32> {
        let process = self.process.as_ref().context("the server does not run")?;
        Ok(process.id())
    }

    /// The data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// A directory for other files of the test. It is deleted with the server.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Creates a client for this server.
    #[must_use]
    pub fn client(&self) -> HttpClient {
        let mut client = HttpClient::at((self.address(), self.port()).into());
        if let Some(tls) = &self.options.client_tls {
            client = client.with_tls(tls);
        }
        if let Some(value) = &self.options.authorization {
            client = client.with_header("Authorization", value);
        }
        client
    }

    /// The log of all its starts.
    #[must_use]
    pub fn log_text(&self) -> String {
        let bytes = std::fs::read(self.home.path().join("server.log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Checks that the process runs.
    ///
    /// # Errors
    /// The server does not run, or has ended by itself.
    pub fn require_running(&mut self) -> Result<()> {
        if let Some(status) = self.process()?.poll()? {
            let log = self.process()?.log_tail();
            bail!("the server had ended by itself with {status}:\n{log}");
        }
        Ok(())
    }

    /// Kills the process with SIGKILL.
    ///
    /// # Errors
    /// The server does not run, or has ended by itself.
    pub fn kill(&mut self) -> Result<()> {
        self.require_running()?;
        self.process()?.kill()?;
        self.process = None;
        Ok(())
    }

    /// Stops the process with SIGTERM and returns its exit status.
    ///
    /// # Errors
    /// The server does not run, or does not end before the deadline.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        self.process()?.signal(Signal::TERM)?;
        self.wait()
    }

    /// Waits until the process ends by itself.
    ///
    /// # Errors
    /// The server does not run, or does not end before the deadline.
    pub fn wait(&mut self) -> Result<ExitStatus> {
        let process = self.process()?;
        let status = process.wait(STOP_DEADLINE);
        let status =
            status.with_context(|| format!("the end of its log:\n{}", process.log_tail()))?;
        self.process = None;
        Ok(status)
    }

    /// Pauses the process with SIGSTOP, and waits until all of its threads have stopped. Its connections stay open.
    ///
    /// # Errors
    /// The server does not run.
    pub fn pause(&mut self) -> Result<()> {
        self.process()?.signal(Signal::STOP)?;
        let threads = format!("/proc/{}/task", self.id()?);
        wait_until("all threads to stop", STOP_DEADLINE, || {
            for thread in std::fs::read_dir(&threads)? {
                // A thread may have ended since it was listed.
                let stat = std::fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
                // The state follows the name, which is in parentheses and may hold any character.
                if !stat.rsplit(')').next().unwrap_or_default().starts_with(" T") {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
    }

    /// Resumes the process with SIGCONT.
    ///
    /// # Errors
    /// The server does not run.
    pub fn resume(&mut self) -> Result<()> {
        self.process()?.signal(Signal::CONT)
    }

    /// Sends another signal.
    ///
    /// # Errors
    /// The server does not run.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        self.process()?.signal(signal)
    }

    /// Starts an ended server again, with the same ports and data.
    ///
    /// # Errors
    /// The server still runs, or is not ready before the deadline.
    pub fn restart(&mut self) -> Result<()> {
        self.launch()
    }

    /// Starts an ended server again with changed options and the same data.
    ///
    /// # Errors
    /// The server still runs, or is not ready before the deadline.
    pub fn restart_with(
        &mut self,
        change: impl FnOnce(ServerOptions) -> ServerOptions,
    ) -> Result<()> {
        self.options = change(std::mem::take(&mut self.options));
        if let (None, Some(_)) = (&self.shim, &self.options.shim) {
            self.shim = Some(Shim::new(&self.data_dir, self.home.path())?);
        }
        self.launch()
    }

    /// How many changes of names were lost when processes ended under the library.
    #[must_use]
    pub fn names_lost(&self) -> usize {
        self.names_lost
    }

    /// Changes the options for the next start.
    pub fn set_options(&mut self, change: impl FnOnce(ServerOptions) -> ServerOptions) {
        self.options = change(std::mem::take(&mut self.options));
    }

    /// Its preloaded library.
    ///
    /// # Errors
    /// It has none.
    pub fn shim(&self) -> Result<&Shim> {
        self.shim.as_ref().context("no shim")
    }

    /// Continues the syncs that the library currently holds. Returns whether there was one.
    ///
    /// # Errors
    /// See [`Shim::let_syncs_go`].
    pub fn let_syncs_go(&self) -> Result<bool> {
        self.shim()?.let_syncs_go()
    }

    /// Continues all held syncs, now and later.
    ///
    /// # Errors
    /// See [`Shim::release_syncs`].
    pub fn release_syncs(&mut self) -> Result<()> {
        self.shim.as_mut().context("no shim")?.release_syncs()
    }

    /// Sets or removes a quota: see [`Shim::set_quota_reached`].
    ///
    /// # Errors
    /// The library is not in use, or the file for this cannot be created or removed.
    pub fn set_quota_reached(&self, reached: bool) -> Result<()> {
        self.shim()?.set_quota_reached(reached)
    }

    /// The library's counters since the last start, also after the process has ended.
    ///
    /// # Errors
    /// The library is not in use, or did not work.
    pub fn shim_stats(&self) -> Result<ShimStats> {
        self.shim()?.stats()
    }
}
