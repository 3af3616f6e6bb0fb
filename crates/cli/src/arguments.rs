//! The command line, as clap reads it.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Parser, Subcommand};
use ringfort_types::NodeId;

use crate::access::AccessArguments;
use crate::output::Format;
use crate::paths;
use cluster::node_id;

mod auth;
pub(crate) mod backup;
mod certs;
mod cluster;
mod connection;
mod copy;
mod database;
mod doctor;
mod formats;
pub(crate) mod in_place;
pub(crate) mod init;
mod lock;
pub(crate) mod messages;
pub(crate) mod mirror;
pub(crate) mod quota;
pub(crate) mod redis;
pub(crate) mod txn;

pub(crate) use auth::{
    AuthCommand, KeyCommand, Named, RoleArguments, RoleCommand, RoleSetArguments, UserArguments,
    UserCommand, UserSetArguments,
};
pub(crate) use certs::{
    AuthorityArguments, CertsCommand, IssueArguments, RevokeArguments, ShowArguments,
};
pub(crate) use cluster::{
    ChangeArguments, ClusterArguments, ClusterCommand, CordonArguments, DamageChoice,
    DrainArguments, LiftRefusalArguments, RecoverArguments, RemoveArguments, RetireArguments,
    SetArguments, SetNodeArguments, UpgradeCommand,
};
pub(crate) use connection::Connection;
pub(crate) use copy::{ExportArguments, ImportArguments, RetryArguments};
pub(crate) use doctor::{DoctorArguments, RequestsArguments};
pub(crate) use lock::{LockArguments, LockHelper};

const AFTER_HELP: &str = "\
Exit codes: 0 done; 1 the answer is no (absent, condition failed); 2 usage or configuration;
3 not done (unreachable, refused); 4 a write's outcome is unknown.

Try it:
  ringfort dev &
  ringfort kv put greeting hello
  ringfort kv get greeting";

/// A distributed key-value store that never loses an acknowledged write.
#[derive(Debug, Parser)]
#[command(name = "ringfort", version = ringfort_server::VERSION, after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Reads a command line, which begins with the name of the program.
pub(crate) fn parse(words: &[OsString]) -> Result<Command, clap::Error> {
    if words.first().is_some_and(|program| Path::new(program).ends_with("ringfort-router")) {
        return RouterArguments::try_parse_from(words).map(Command::Router);
    }
    if let Some(helper) = words.first().and_then(LockHelper::named) {
        return Ok(Command::LockHelper(helper));
    }
    Arguments::try_parse_from(words).map(|arguments| arguments.command)
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write the certificates, passwords and configuration files of a secured cluster
    #[command(after_help = init::EXAMPLES)]
    Init(init::InitArguments),
    /// Run one node
    #[command(after_help = SERVER_EXAMPLES)]
    Server(ServerArguments),
    /// Run a router: one address for a whole cluster
    Router(RouterArguments),
    /// Run a whole local cluster, for development
    #[command(after_help = DEV_EXAMPLES)]
    Dev(DevArguments),
    /// Read and write keys
    #[command(subcommand, after_help = KV_EXAMPLES)]
    Kv(KvCommand),
    /// Publish a message to the subscribers of a channel
    Publish(messages::PublishArguments),
    /// Subscribe to channels, and print their messages as they arrive
    Subscribe(messages::SubscribeArguments),
    /// Append to, read and consume durable streams of messages
    #[command(subcommand, after_help = messages::STREAM_EXAMPLES)]
    Stream(messages::StreamCommand),
    /// Check a Redis or Valkey server, and move its data to Ringfort
    #[command(subcommand)]
    Redis(redis::RedisCommand),
    /// Run a command while holding a lock
    #[command(after_help = lock::EXAMPLES)]
    Lock(LockArguments),
    #[command(skip)]
    LockHelper(LockHelper),
    /// Show and administer a cluster
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Check whether one node is ready, or wait until the next node may be stopped
    #[command(after_help = HEALTH_EXAMPLES)]
    Health(HealthArguments),
    /// Limit the bytes below a prefix, or make the prefix a cache
    #[command(subcommand, after_help = quota::EXAMPLES)]
    Quota(quota::QuotaCommand),
    /// Make, list, verify, restore and schedule backups
    #[command(subcommand, after_help = backup::EXAMPLES)]
    Backup(backup::BackupCommand),
    /// Mirror another cluster for disaster recovery, and switch or fail over
    #[command(subcommand, after_help = mirror::EXAMPLES)]
    Mirror(mirror::MirrorCommand),
    /// Check every node, and list current and upcoming problems with evidence and remedies
    #[command(after_help = doctor::DOCTOR_EXAMPLES)]
    Doctor(DoctorArguments),
    /// Show the slowest and the failed requests of the last ten minutes, with their slowest stage
    #[command(after_help = doctor::REQUESTS_EXAMPLES)]
    Requests(RequestsArguments),
    /// Administer authentication, users and roles
    #[command(subcommand, after_help = auth::EXAMPLES)]
    Auth(AuthCommand),
    /// Create, show and revoke the certificates of nodes, routers and users
    #[command(subcommand, after_help = certs::EXAMPLES)]
    Certs(CertsCommand),
    /// Check a configuration file and show the resulting settings
    #[command(after_help = CHECK_EXAMPLES)]
    CheckConfig(CheckArguments),
    /// Generate load against any endpoint
    Bench(BenchArguments),
    /// Print shell completions
    #[command(after_help = "Example:\n  source <(ringfort completions bash)")]
    Completions {
        /// The shell to print completions for
        #[arg(value_enum)]
        shell: ShellName,
    },
}

/// The shells that completions are made for.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum ShellName {
    Bash,
    Zsh,
    Fish,
}

const SERVER_EXAMPLES: &str = "\
Settings come from flags, then the environment (RINGFORT_NODE__DATA_DIR), then the file, then
defaults; see `ringfort check-config`.

SIGTERM and SIGINT stop the node once requests in flight are answered; SIGHUP reads the log level
and the certificates again and reopens the log file.

Examples:
  ringfort server --config /etc/ringfort.toml
  ringfort server --set node.data_dir=./data --set listen.client=127.0.0.1:8400
  ringfort server --config /etc/ringfort.toml --replace b";

/// Settings, wherever they come from.
#[derive(Clone, Debug, Args)]
pub(crate) struct SettingArguments {
    /// Set one setting, overriding the environment and the file; repeatable
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ServerArguments {
    /// The configuration file
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) settings: SettingArguments,
    /// Join the cluster as the replacement for this dead node; the same as --set cluster.replace=ID
    #[arg(long, value_name = "ID", value_parser = node_id)]
    pub(crate) replace: Option<NodeId>,
    /// The same as --set node.zone=ZONE, but ignored if it is empty: for platforms that may not know the zone
    #[arg(long, value_name = "ZONE")]
    pub(crate) zone: Option<String>,
    /// Stop when standard input closes, so that the node exits with its parent process
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
}

impl ServerArguments {
    /// All settings of the command line, as `section.key=value`.
    pub(crate) fn flags(&self) -> Vec<String> {
        let zone = self.zone.iter().filter(|zone| !zone.is_empty());
        let zone = zone.map(|zone| format!("node.zone={zone}"));
        let replace = self.replace.iter().map(|node| format!("cluster.replace={node}"));
        self.settings.set.iter().cloned().chain(zone).chain(replace).collect()
    }
}

const ROUTER_EXAMPLES: &str = "\
Settings and signals work as for `ringfort server`. The default is to listen on 127.0.0.1:7500.

Examples:
  ringfort router --set router.nodes=http://127.0.0.1:7400,http://127.0.0.1:7410
  ringfort-router --config /etc/ringfort-router.toml";

/// A stateless gateway with the API of a node: one address for a whole cluster.
#[derive(Clone, Debug, Parser)]
#[command(name = "ringfort-router", version, after_help = ROUTER_EXAMPLES)]
pub(crate) struct RouterArguments {
    /// The configuration file
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) settings: SettingArguments,
    /// Stop when standard input ends
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
}

const DEV_EXAMPLES: &str = "\
Node i has its client port at BASE+10*i and its peer port at BASE+10*i+1. A router is at BASE+100,
unless that port is in use or another `ringfort dev` needs it for a node. Prints `ready` on a line
of its own when every endpoint serves. Ctrl-C stops everything.

Examples:
  ringfort dev
  ringfort dev --nodes 3
  ringfort dev --nodes 3 --base-port 8400 --data-dir ./data --set cluster.shards=16";

#[derive(Clone, Debug, Args)]
pub(crate) struct DevArguments {
    /// Nodes, 1 to 10 [default: 1, or one for each zone]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10))]
    pub(crate) nodes: Option<u16>,
    /// Spread the nodes over this many zones, named a, b and so on
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10))]
    pub(crate) zones: Option<u16>,
    /// Client port of the first node
    #[arg(long, default_value_t = 7400, value_name = "BASE", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) base_port: u16,
    /// Keep data here [default: a temporary directory, removed at exit]
    #[arg(long, value_name = "DIR", value_parser = paths::parser())]
    pub(crate) data_dir: Option<PathBuf>,
    /// The storage engine: memory, or lsm for more data than fits into memory
    #[arg(long, default_value = "memory", value_name = "ENGINE")]
    pub(crate) engine: String,
    /// Serve the Redis protocol: the first node at this port [default: 6379], and the others at the following ports
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "6379", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) redis: Option<u16>,
    /// Start no router
    #[arg(long)]
    pub(crate) no_router: bool,
    #[command(flatten)]
    pub(crate) settings: SettingArguments,
}

const HEALTH_EXAMPLES: &str = "\
Exits with 0 if the node is ready. Otherwise, prints the reason and exits with 3.

Examples:
  ringfort health --endpoint http://127.0.0.1:7400
  ringfort health --local --caught-up
  ringfort health --wait --timeout 10m";

#[derive(Debug, Args)]
pub(crate) struct HealthArguments {
    /// Also require that the node's own replicas are up to date, so that another node may be stopped
    #[arg(long)]
    pub(crate) caught_up: bool,
    /// Wait until the cluster is healthy and every node has caught up, so that the next node may be stopped. Needs the permission `cluster`.
    /// Without --timeout, the wait has no limit
    #[arg(long, conflicts_with = "local")]
    pub(crate) wait: bool,
    /// Let --wait succeed although keys have fewer than three copies, as with one or two nodes. Stopping a node then interrupts the service
    #[arg(long, requires = "wait")]
    pub(crate) accept_downtime: bool,
    /// Ask the only node or router of this container or machine, at the address in its settings. Sends no credentials, and accepts any certificate
    #[arg(long, conflicts_with = "endpoints")]
    pub(crate) local: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct BenchArguments {
    #[command(flatten)]
    pub(crate) load: ringfort_bench::Arguments,
    #[command(flatten)]
    pub(crate) access: AccessArguments,
}

const CHECK_EXAMPLES: &str = "\
Reports errors as FILE:LINE: key: what, and exits 2; or prints every setting with its value and
origin. The environment and --set count as they do for `ringfort server`.";

#[derive(Clone, Debug, Args)]
pub(crate) struct CheckArguments {
    /// The configuration file
    #[arg(value_parser = paths::parser())]
    pub(crate) file: PathBuf,
    /// Check the file as a router's configuration [default: if a setting of the section `router` is given]
    #[arg(long)]
    pub(crate) router: bool,
    #[command(flatten)]
    pub(crate) settings: SettingArguments,
    /// How the result is printed
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
}

const KV_EXAMPLES: &str = "\
Values go raw to standard output, with a newline only on a terminal; all else goes to standard error.

Examples:
  ringfort kv put user:1 '{\"name\":\"Ada\"}' --ttl 1h
  ringfort kv put lock:job me --if-absent
  tar c . | ringfort kv put backup -
  ringfort kv get backup | tar x
  ringfort kv ls user:";

#[derive(Debug, Subcommand)]
pub(crate) enum KvCommand {
    /// Set a key
    #[command(visible_alias = "set")]
    Put(PutArguments),
    /// Print the value of a key; exits 1 if it is absent
    Get(GetArguments),
    /// Remove a key, or a range of keys; exits 1 if the key is absent
    #[command(visible_aliases = ["delete", "rm"])]
    Del(DelArguments),
    /// Add to a number and print it; exits 1 if the result would be outside the bounds
    #[command(visible_alias = "increment")]
    Incr(in_place::IncrArguments),
    /// Set or remove the time to live of a key; exits 1 if it is absent
    Expire(in_place::ExpireArguments),
    /// Execute a transaction from a file; exits 1 if a condition does not hold
    #[command(after_help = txn::HELP)]
    Txn(txn::TxnArguments),
    /// Print the changes of keys as they happen
    #[command(after_help = messages::WATCH_HELP)]
    Watch(messages::WatchArguments),
    /// List keys in order
    #[command(visible_aliases = ["list", "ls"], after_help = SCAN_HELP)]
    Scan(ScanArguments),
    /// Print the number of keys in a range
    Count(CountArguments),
    /// Write keys to a file of JSON Lines or CSV
    #[command(after_help = copy::EXPORT_HELP)]
    Export(ExportArguments),
    /// Check a file of JSON Lines or CSV, and set its keys
    #[command(after_help = copy::IMPORT_HELP)]
    Import(ImportArguments),
}

impl KvCommand {
    /// How the result is printed.
    pub(crate) fn output(&self) -> Format {
        match self {
            Self::Put(arguments) => arguments.connection.output,
            Self::Get(arguments) => arguments.connection.output,
            Self::Del(arguments) => arguments.change.connection.output,
            Self::Incr(arguments) => arguments.connection.output,
            Self::Expire(arguments) => arguments.connection.output,
            Self::Txn(arguments) => arguments.connection.output,
            Self::Watch(arguments) => arguments.following.connection.output,
            Self::Scan(arguments) => arguments.connection.output,
            Self::Count(arguments) => arguments.connection.output,
            Self::Export(arguments) => arguments.connection.output,
            Self::Import(arguments) => arguments.connection.output,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct PutArguments {
    /// The key, 1 to 4096 bytes
    pub(crate) key: OsString,
    /// The value; - reads it from standard input
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: OsString,
    /// Expire the key after this time: 250ms, 30s, 1h30m, 7d; keep: change only the value of an existing key
    #[arg(long, value_name = "TIME", value_parser = in_place::time_or("keep"))]
    pub(crate) ttl: Option<in_place::TimeOrWord>,
    /// Only if the key is at this version; 0: only if it is absent
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: Option<u64>,
    /// Only if the key is absent
    #[arg(long, conflicts_with = "if_version")]
    pub(crate) if_absent: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct GetArguments {
    /// The key
    pub(crate) key: OsString,
    /// Allow any replica to answer, with data that may be stale
    #[arg(long)]
    pub(crate) stale: bool,
    /// Allow the nearest replica to answer if its data is at most this stale, such as 2s
    #[arg(long, value_name = "TIME", value_parser = ringfort_types::parse_duration)]
    pub(crate) max_staleness: Option<std::time::Duration>,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("range").args(["prefix", "redis", "start", "end", "all"]).multiple(true))]
pub(crate) struct DelArguments {
    /// The key
    #[arg(required_unless_present = "range", conflicts_with_all = ["range", "yes", "dry_run"])]
    pub(crate) key: Option<OsString>,
    /// Only if the key is at this version
    #[arg(long, value_name = "VERSION", conflicts_with = "range")]
    pub(crate) if_version: Option<u64>,
    /// Remove the keys with this prefix, not atomically
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<OsString>,
    /// Remove the keys of this Redis database, not atomically
    #[arg(long, value_name = "DATABASE", value_parser = database::prefix::<OsString>(), conflicts_with = "prefix")]
    pub(crate) redis: Option<OsString>,
    /// Remove the keys from this key on (inclusive)
    #[arg(long, value_name = "KEY")]
    pub(crate) start: Option<OsString>,
    /// Remove the keys before this key (exclusive)
    #[arg(long, value_name = "KEY")]
    pub(crate) end: Option<OsString>,
    /// Remove all keys
    #[arg(long, conflicts_with_all = ["prefix", "redis", "start", "end"])]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

const SCAN_HELP: &str = "\
On a terminal a table; otherwise one line per key: the key, a tab, the value, with control
characters, backslashes and bytes that are not UTF-8 escaped (\\n, \\t, \\\\, \\xff). With -o json one
document per line, exact for any bytes (key_b64, value_b64). With --delimiter, a folder is a line
with only its name, or a document with only a prefix.";

#[derive(Debug, Args)]
pub(crate) struct RangeArguments {
    /// Only keys with this prefix [default: all keys]
    #[arg(value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix")]
    prefix_flag: Option<OsString>,
    /// Only the keys of this Redis database
    #[arg(long, value_name = "DATABASE", value_parser = database::prefix::<OsString>(), conflicts_with_all = ["prefix", "prefix_flag"])]
    redis: Option<OsString>,
    /// The first key, inclusive
    #[arg(long, default_value = "", value_name = "KEY")]
    pub(crate) start: OsString,
    /// The end, exclusive
    #[arg(long, value_name = "KEY")]
    pub(crate) end: Option<OsString>,
    /// Allow any replica to answer, with data that may be stale
    #[arg(long)]
    pub(crate) stale: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CountArguments {
    #[command(flatten)]
    pub(crate) range: RangeArguments,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Args)]
pub(crate) struct ScanArguments {
    #[command(flatten)]
    pub(crate) range: RangeArguments,
    /// Group keys into folders, which end at the first occurrence of this text after the prefix
    #[arg(long, value_name = "TEXT")]
    pub(crate) delimiter: Option<OsString>,
    /// List the last key first
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Stop after this many keys
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Leave the values out
    #[arg(long)]
    pub(crate) keys_only: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

impl RangeArguments {
    /// What the keys begin with, however it was said; empty: all keys.
    pub(crate) fn prefix(&self) -> &OsStr {
        [&self.prefix, &self.prefix_flag, &self.redis]
            .into_iter()
            .find_map(Option::as_deref)
            .unwrap_or_default()
    }
}
