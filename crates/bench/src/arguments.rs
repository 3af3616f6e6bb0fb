//! The command line arguments, and their validation.

use std::time::Duration;

use clap::ValueEnum;
use ringfort_types::limits::VALUE_BYTES_MAX_DEFAULT;

/// The maximum number of keys of a run.
pub(crate) const KEYS_MAX: u64 = 10_000_000_000_000_000;

/// The maximum number of lanes. Each uses a socket here and one at the server.
const CONNECTIONS_MAX: usize = 10_000;
/// The maximum size of a value in a scan. With longer values, a page would be sent in pieces without a length.
const SCANNED_VALUE_BYTES_MAX: usize = 900;

/// The server under test, and its protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TargetKind {
    /// Ringfort, as --protocol says
    #[default]
    Ringfort,
    /// etcd over gRPC (KV Put and linearizable Range)
    Etcd,
    /// Redis or Valkey over RESP (SET and GET)
    Redis,
}

/// How Ringfort is called.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// HTTP/1.1, with a kept connection for each client
    #[default]
    Http,
    /// A gRPC call for each operation, on one connection to each endpoint; without TLS and listings
    Grpc,
    /// One client of the Rust library with its default settings: it routes to leaders, uses pipes, and numbers writes in sessions
    Client,
}

/// The operations that are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Workload {
    /// Writes of random keys
    #[default]
    Put,
    /// Reads of random keys, which must have been loaded
    Get,
    /// Reads and writes, in the ratio of --read-share
    Mixed,
    /// Pages of a listing with 100 keys and their values, each from a random key on; only for Ringfort
    Scan,
    /// Listings of ten neighbouring keys and their values, selected by their bounds; only for Ringfort
    Range,
    /// Deletes of random keys, which may be absent already
    Delete,
    /// Increments of random keys, which must be absent or numbers; only for Ringfort
    Increment,
    /// Transactions on two random keys: Ringfort moves 1 from one number to the other, and etcd puts both
    Transfer,
    /// One write of every key, in order; the keys remain for later runs
    Load,
}

/// The distribution of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Distribution {
    /// All keys equally often
    #[default]
    Uniform,
    /// A few keys very often (exponent 0.99), spread over the key space
    Zipfian,
}

/// The format of the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// A table
    #[default]
    Table,
    /// JSON
    Json,
}

/// Arguments of `ringfort bench`.
#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// The server to test; repeat the option to spread connections over several [env: RINGFORT_URL, RINGFORT_ENDPOINT] [default: the
    /// default port of the target on 127.0.0.1]
    #[arg(long = "endpoint", value_name = "URL")]
    pub endpoints: Vec<String>,
    /// The kind of server
    #[arg(long, value_enum, default_value_t)]
    pub target: TargetKind,
    /// How Ringfort is called
    #[arg(long, value_enum, default_value_t, conflicts_with = "route")]
    pub protocol: Protocol,
    /// Send each request over HTTP directly to the leader of the key's shard, instead of spreading connections over the endpoints
    #[arg(long)]
    pub route: bool,
    /// The operations to send
    #[arg(long, value_enum, default_value_t)]
    pub workload: Workload,
    /// Share of reads in a mixed workload, 0 to 1
    #[arg(long, default_value_t = 0.5, value_name = "SHARE")]
    pub read_share: f64,
    /// Number of concurrent clients, each with one open request
    #[arg(long, default_value_t = 64, value_name = "C")]
    pub connections: usize,
    /// Size of a value in bytes
    #[arg(long, default_value_t = 256, value_name = "BYTES")]
    pub value_bytes: usize,
    /// Number of keys (16 bytes each, beginning with _bench:)
    #[arg(long, default_value_t = 100_000, value_name = "N")]
    pub keys: u64,
    /// The distribution of keys
    #[arg(long, value_enum, default_value_t)]
    pub distribution: Distribution,
    /// Duration of the measurement, such as 10s or 1m [default: 10s]
    #[arg(long, value_parser = ringfort_types::parse_duration, value_name = "TIME", conflicts_with = "requests")]
    pub duration: Option<Duration>,
    /// Number of operations to measure, instead of a duration
    #[arg(long, value_name = "N")]
    pub requests: Option<u64>,
    /// Open loop: operations per second; each latency begins when the operation was due [default: closed loop]
    #[arg(long, value_name = "R")]
    pub rate: Option<f64>,
    /// Duration of the warm-up before the measurement
    #[arg(long, value_parser = ringfort_types::parse_duration, default_value = "2s", value_name = "TIME")]
    pub warmup: Duration,
    /// Write every key once before the run
    #[arg(long)]
    pub load: bool,
    /// Keep the keys that the run writes; by default they are removed at the end, unless an earlier `--workload load` wrote them
    #[arg(long)]
    pub keep: bool,
    /// Remove all keys at the end, also those of an earlier `--workload load`
    #[arg(long, conflicts_with = "keep")]
    pub clean: bool,
    /// With puts: so many clients watch all keys; the delay of an event begins when its put is acknowledged
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub watchers: u64,
    /// Each watcher has a prefix of its own, which selects one key
    #[arg(long, requires = "watchers")]
    pub own_prefixes: bool,
    /// Do not count absent keys as errors
    #[arg(long)]
    pub allow_absent: bool,
    /// gRPC connections that the clients of an etcd target share
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub etcd_channels: usize,
    /// Process id of the server, to measure its CPU time and context switches; repeatable
    #[arg(long = "server-pid", value_name = "PID")]
    pub server_pids: Vec<u32>,
    /// Timeout of a request
    #[arg(long, value_parser = ringfort_types::parse_duration, default_value = "10s", value_name = "TIME")]
    pub timeout: Duration,
    /// Seed for keys, values and the order of operations
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    pub seed: u64,
    /// The format of the result
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

/// Invalid arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageError(pub(crate) String);

impl std::fmt::Display for UsageError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for UsageError {}

impl Arguments {
    /// The duration of the measurement, if no number of requests is set.
    pub(crate) fn measured_time(&self) -> Duration {
        self.duration.unwrap_or(Duration::from_secs(10))
    }

    /// Validates the arguments. [`crate::execute`] does so as well.
    ///
    /// # Errors
    /// An argument is invalid. The error names it and the reason.
    pub fn check(&self) -> Result<(), UsageError> {
        let refuse = |text: String| Err(UsageError(text));
        if !(1..=CONNECTIONS_MAX).contains(&self.connections) {
            return refuse(format!("--connections must be 1 to {CONNECTIONS_MAX}"));
        }
        if self.value_bytes > VALUE_BYTES_MAX_DEFAULT {
            return refuse(format!("--value-bytes must be at most {VALUE_BYTES_MAX_DEFAULT}"));
        }
        if !(1..=KEYS_MAX).contains(&self.keys) {
            return refuse(format!("--keys must be 1 to {KEYS_MAX}"));
        }
        if !(0.0..=1.0).contains(&self.read_share) {
            return refuse("--read-share must be 0 to 1".to_owned());
        }
        if let Some(rate) = self.rate
            && !(rate > 0.0 && rate <= 10_000_000.0)
        {
            return refuse("--rate must be more than 0 and at most 10000000 per second".to_owned());
        }
        self.check_workload().map_err(|text| UsageError(text.to_owned()))?;
        if self.lists() && self.value_bytes > SCANNED_VALUE_BYTES_MAX {
            return refuse(format!(
                "--value-bytes must be at most {SCANNED_VALUE_BYTES_MAX} with --workload scan or range"
            ));
        }
        if self.watchers > 0
            && (self.workload != Workload::Put
                || self.target == TargetKind::Redis
                || self.watchers > 100_000)
        {
            return refuse("--watchers is at most 100000, requires --workload put, and excludes --target redis".to_owned());
        }
        if self.requests == Some(0) {
            return refuse("--requests must be at least 1".to_owned());
        }
        if self.timeout.is_zero() || (self.requests.is_none() && self.measured_time().is_zero()) {
            return refuse("--timeout and --duration must be at least 1ms".to_owned());
        }
        if !(1..=self.connections.max(1)).contains(&self.etcd_channels) {
            return refuse("--etcd-channels must be 1 to the number of connections".to_owned());
        }
        if self.workload == Workload::Load && (self.load || self.requests.is_some()) {
            return refuse(
                "--workload load writes every key once; --load and --requests cannot be used with it".to_owned(),
            );
        }
        Ok(())
    }

    fn lists(&self) -> bool {
        matches!(self.workload, Workload::Scan | Workload::Range)
    }

    /// Checks that the target and the protocol have the workload.
    fn check_workload(&self) -> Result<(), &'static str> {
        let is_ringfort = self.target == TargetKind::Ringfort;
        match self.workload {
            _ if !is_ringfort && (self.route || self.protocol != Protocol::Http) => {
                Err("--route and --protocol require --target ringfort")
            }
            _ if self.lists() && (!is_ringfort || self.protocol == Protocol::Grpc) => Err(
                "--workload scan and range require --target ringfort, and exclude --protocol grpc",
            ),
            Workload::Increment if self.load || !is_ringfort => {
                Err("--workload increment requires --target ringfort without --load")
            }
            Workload::Transfer
                if self.load || self.target == TargetKind::Redis || self.keys < 2 =>
            {
                Err(
                    "--workload transfer requires two keys or more, and excludes --load and --target redis",
                )
            }
            _ => Ok(()),
        }
    }
}
