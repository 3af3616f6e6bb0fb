//! The processes under test: five nodes, two routers, and a mirror of one node. Each has its own network namespace and disk.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringfort_testkit::client::Store;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Random, Server, ServerOptions, ShimOptions, Tmpfs};
use serde_json::Value;

use crate::caller::Caller;
use crate::closures::Strike;
use crate::credentials::{self, CA, PASSWORD, PASSWORD_FILE, USER};
use crate::effects::Effects;
use crate::{Violation, network};

pub(crate) const NODES: Range<usize> = 0..5;
pub(crate) const ROUTERS: Range<usize> = 5..7;
/// Where the clients of the primary go.
pub(crate) const ENTRIES: Range<usize> = 0..7;
pub(crate) const MIRROR: usize = 7;
pub(crate) const MIRROR_NODES: Range<usize> = 7..8;
pub(crate) const HOSTS: Range<usize> = 0..8;
/// Only this node loses data. Damage can stay unnoticed for long, so on several nodes it would reach a majority in the end.
pub(crate) const BAD_DISK: usize = NODES.end - 1;
pub(crate) const NAMES: [&str; HOSTS.end] = ["a", "b", "c", "d", "e", "r1", "r2", "mirror"];
/// A node shortens its history unless its disk has room for as much again, and the campaign excuses that only for a full disk. The engine
/// `memory` has up to 400 MiB of history, which is in its snapshots, in its log and in its reserve.
pub(crate) const DISK_BYTES: u64 = 2 << 30;

pub(crate) const REDIS_PORT: u16 = 6379;
/// The memory limit of a node, unless the campaign is given a lower one. The engine `memory` uses an eighth for its history, which
/// has to hold the restore of a round.
const AMPLE_MEMORY_MIB: u64 = 2048;

/// Small, so that flushes, snapshots and refusals are frequent.
const SETTINGS: [(&str, &str); 12] = [
    // Short enough for the history to reach its size within the warm-up.
    ("history.max_age", "5m"),
    ("cluster.shards", "16"),
    ("storage.segment_bytes", "8MiB"),
    ("storage.log_bytes", "32MiB"),
    ("storage.cache_bytes", "16MiB"),
    ("limits.max_request_bytes", "2MiB"),
    ("limits.max_value_bytes", "1MiB"),
    ("limits.inflight_requests", "256"),
    ("security.root_password_file", PASSWORD_FILE),
    ("mirror.user", "mirror"),
    ("mirror.password_file", PASSWORD_FILE),
    ("mirror.ca", CA),
];

/// The events of a round after which the manual promises less.
#[derive(Default)]
pub(crate) struct Excuses {
    /// A node that is short of disk space or memory may shorten its history.
    pub(crate) has_short_history: bool,
    /// A full node may be unable to log the proof for its mirror, or to stage a new copy. Nothing else excuses a broken mirror.
    pub(crate) has_full_node: bool,
    /// The periods in which the clusters may have changed roles. A change ends all watches, and the leases of all messages.
    pub(crate) switchovers: Vec<Range<Instant>>,
    /// The faults, of which only some may cost a Redis client its connection.
    pub(crate) strikes: Vec<Strike>,
}

pub(crate) struct Site {
    pub(crate) hosts: Vec<Server>,
    pub(crate) kills: u64,
    pub(crate) effects: Effects,
    pub(crate) excuses: Excuses,
    pub(crate) memory_mib: u64,
    /// The site has begun with an earlier version, and lacks the newest feature level.
    pub(crate) awaits_upgrade: bool,
    /// The executable for commands.
    pub(crate) executable: PathBuf,
    evidence: PathBuf,
    _disks: Vec<Tmpfs>,
}

impl Site {
    /// Starts nothing.
    pub(crate) fn prepare(
        executable: &Path,
        evidence: PathBuf,
        seed: u64,
        memory_mib: Option<u64>,
    ) -> Result<Self> {
        let executable = executable.to_owned();
        let mut site = Self {
            hosts: Vec::new(),
            kills: 0,
            effects: Effects::default(),
            excuses: Excuses::default(),
            memory_mib: memory_mib.unwrap_or(AMPLE_MEMORY_MIB),
            awaits_upgrade: false,
            executable,
            evidence,
            _disks: Vec::new(),
        };
        fs::write(PASSWORD_FILE, PASSWORD)?;
        let hosts = HOSTS.map(|host| format!("--host {}", network::address(host)));
        let (hosts, directory) = (Vec::from_iter(hosts).join(" "), credentials::DIRECTORY);
        let names =
            format!("{} mirror --router r1 --router r2 --user {USER}", NAMES[NODES].join(" "));
        site.run(0..0, &format!("certs init {names} {hosts} --dir {directory}"))?;
        for host in HOSTS {
            let disk = Path::new("/run").join(NAMES[host]);
            fs::create_dir(&disk)?;
            site._disks.push(Tmpfs::mount(&disk, DISK_BYTES)?);
            let options = site.options_of(host, seed)?.binary(site.executable.clone());
            let options = options.under(&network::add_host(host)?);
            site.hosts.push(options.on_host(network::address(host), &disk).prepare()?);
        }
        Ok(site)
    }

    fn options_of(&self, host: usize, seed: u64) -> Result<ServerOptions> {
        if ROUTERS.contains(&host) {
            let router =
                ServerOptions::router(&self.urls(NODES)).set("limits.inflight_requests", "64");
            return credentials::secure(router, &format!("routers/{}", NAMES[host]));
        }
        let shim = ShimOptions { leak_percent: 20, seed: seed ^ host as u64, ..Default::default() };
        let options = SETTINGS
            .iter()
            .fold(ServerOptions::new(), |options, (key, value)| options.set(key, value))
            .set("node.id", NAMES[host])
            .set("limits.memory_bytes", &format!("{}MiB", self.memory_mib))
            .set("storage.engine", ["lsm", "memory"][usize::from(host == 1 || host == 3)])
            .set("server.workers", ["1", "2"][usize::from(host == 2 || host == 3)])
            .peer_port(7401)
            .shim(shim);
        let seeds = Vec::from_iter(NODES.map(|node| format!("{}:7401", network::address(node))));
        let options = match host {
            MIRROR => options,
            _ => {
                options.set("cluster.seeds", &seeds.join(",")).set("cluster.bootstrap_expect", "5")
            }
        };
        credentials::secure(with_redis(host, options), NAMES[host])
    }

    /// A low memory limit leaves the engine `memory` a history of only some seconds, even if no node is full.
    pub(crate) fn reset_excuses(&mut self) {
        let has_short_history = self.has_little_memory();
        self.excuses = Excuses { has_short_history, ..Excuses::default() };
    }

    fn has_little_memory(&self) -> bool {
        self.memory_mib < AMPLE_MEMORY_MIB
    }

    pub(crate) fn urls(&self, hosts: Range<usize>) -> Vec<String> {
        let url = |host| format!("https://{}:{}", network::address(host), self.hosts[host].port());
        hosts.map(url).collect()
    }

    /// A plain client of the workloads' user for each host.
    pub(crate) fn clients(&self, hosts: Range<usize>) -> Vec<HttpClient> {
        let user = credentials::basic(USER);
        hosts.map(|host| self.hosts[host].client().with_header("Authorization", &user)).collect()
    }

    /// A caller whose requests belong to no history.
    pub(crate) fn caller(&self, hosts: Range<usize>) -> Caller {
        Caller::new(self.clients(hosts), 0, Instant::now(), Random::new(self.kills))
    }

    /// The client library, with the same user. It knows both clusters, so it follows a switchover.
    pub(crate) fn store(&self) -> Result<Store> {
        let endpoints = [self.urls(NODES), self.urls(MIRROR_NODES)].concat();
        Ok(Store::from_url(&credentials::client_url(&endpoints))?)
    }

    /// A command of `root` for these hosts.
    pub(crate) fn command(&self, hosts: Range<usize>, line: &str) -> Command {
        let mut command = Command::new(&self.executable);
        command.env_clear().stdin(Stdio::null()).args(line.split_whitespace());
        if !hosts.is_empty() {
            command.args(["--ca", CA, "--user", "root", "--password-file", PASSWORD_FILE]);
            command.args(self.urls(hosts).iter().map(|url| format!("--endpoint={url}")));
        }
        command
    }

    /// Runs such a command, and returns its output.
    pub(crate) fn run(&self, hosts: Range<usize>, line: &str) -> Result<String> {
        let output = self.command(hosts, line).output()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "ringfort {line}: {}: {text}", output.status);
        Ok(text)
    }

    pub(crate) fn document(&self, host: usize, target: &str) -> Result<Value> {
        let answer = self.hosts[host].client().with_timeout(Duration::from_secs(6)).get(target)?;
        ensure!(answer.status == 200, "{target} of {}: {}", NAMES[host], answer.text());
        Ok(answer.json())
    }

    /// The sum of the metrics with these names, or 0 if the host does not answer.
    pub(crate) fn metric(&self, host: usize, names: &[&str]) -> u64 {
        let answer = self.hosts[host].client().with_timeout(Duration::from_secs(2)).get("/metrics");
        let text = answer.map_or_default(|answer| answer.text());
        let samples = text.lines().filter_map(|line| line.split_once(' '));
        let named = samples.filter(|(name, _)| names.contains(name));
        named.filter_map(|(_, value)| value.parse::<u64>().ok()).sum()
    }

    /// Whether a node has the engine `lsm`.
    pub(crate) fn has_tables(&self, node: usize) -> bool {
        fs::read_dir(self.hosts[node].data_dir().join("tables")).is_ok_and(|all| all.count() > 0)
    }

    /// Ends a process as a power loss does. It must not have ended by itself.
    pub(crate) fn kill(&mut self, host: usize) -> Result<()> {
        self.kills += 1;
        self.hosts[host].kill().context(NAMES[host]).context(Violation)
    }

    /// The path of a file that outlasts the campaign.
    pub(crate) fn evidence(&self, name: &str) -> Result<PathBuf> {
        fs::create_dir_all(&self.evidence)?;
        Ok(self.evidence.join(name))
    }

    /// Saves the log of each process, and what it says about itself.
    pub(crate) fn save_logs(&self) -> Result<()> {
        for (server, name) in self.hosts.iter().zip(NAMES) {
            fs::write(self.evidence(&format!("{name}.log"))?, server.log_text())?;
            for (target, kind) in [("/v1/cluster", "json"), ("/metrics", "metrics")] {
                let answer = server.client().with_timeout(Duration::from_secs(2)).get(target);
                let text = answer.map_or_else(|error| error.to_string(), |answer| answer.text());
                fs::write(self.evidence(&format!("{name}.{kind}"))?, text)?;
            }
        }
        Ok(())
    }
}

/// Turns on the Redis listener of a node.
fn with_redis(node: usize, options: ServerOptions) -> ServerOptions {
    options.set("listen.redis", &format!("{}:{REDIS_PORT}", network::address(node)))
}
