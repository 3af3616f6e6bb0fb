//! The options of a node's server, with their defaults.
//!
//! They are grouped as in the configuration file, whose settings they are: each has its default here and nowhere else.
//! Ranges and relations are checked by the reader of the configuration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ringfort_api::diagnostics::Diagnostics;
pub use ringfort_listener::options::{AuthOptions, ClientTlsOptions};
pub use ringfort_node::HistoryLimits;
use ringfort_node::WORKERS_MAX;
use ringfort_redis::ProgramLimits;
use ringfort_types::request::ReadsBy;
use ringfort_types::{NodeId, limits};

use crate::shell::peers::PeerTlsFiles;

/// The options of a node's server.
#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    /// `[node]`
    pub node: NodeOptions,
    /// `[listen]`
    pub listen: ListenOptions,
    /// `[cluster]`
    pub cluster: ClusterOptions,
    /// `[storage]`
    pub storage: StorageOptions,
    /// `[server]`
    pub server: ProcessOptions,
    /// `[limits]`
    pub limits: LimitOptions,
    /// `[history]`
    pub history: HistoryLimits,
    /// `[backup]`
    pub backup: BackupOptions,
    /// `[mirror]`
    pub mirror: MirrorOptions,
    /// `[raft]`
    pub raft: RaftOptions,
    /// Mutual TLS between nodes. `None`: nodes talk in plain text, and do not verify who the other one is.
    pub peer_tls: Option<PeerTlsFiles>,
    /// TLS for clients. `None`: clients talk in plain text.
    pub client_tls: Option<ClientTlsOptions>,
    /// The part of `[security]` about the credentials of clients.
    pub auth: AuthOptions,
    /// Where requests are remembered and traced.
    pub diagnostics: Diagnostics,
}

/// Where and how this node makes the backups of the cluster's schedule.
#[derive(Clone, Debug)]
pub struct BackupOptions {
    /// A directory, or a path in a bucket. `None`: it makes none.
    pub target: Option<ringfort_backup::Place>,
    /// The key that encrypts them. It is read before each full backup.
    pub key_file: Option<PathBuf>,
    /// Without a key, it makes backups although the cluster or the target has encrypted ones.
    pub allow_unencrypted: bool,
    /// The most bytes that it copies in a second. 0: no limit.
    pub rate: u64,
    /// S3 without credentials asks the machine's metadata service for some.
    pub instance_role: bool,
    /// The time between two restore points of a continuous backup.
    pub point_every: Duration,
}

impl Default for BackupOptions {
    fn default() -> Self {
        Self {
            target: None,
            key_file: None,
            allow_unencrypted: false,
            rate: 32 << 20,
            instance_role: false,
            point_every: Duration::from_secs(10),
        }
    }
}

/// How this node connects to the other cluster of a mirror. The files are read again when that refuses them.
#[derive(Clone, Debug, Default)]
pub struct MirrorOptions {
    /// A user of the other cluster that has the permission `backup`.
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
    /// The authorities of the other cluster. `None`: those of the system.
    pub ca: Option<PathBuf>,
    /// A client certificate.
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

impl ServerOptions {
    /// The number of worker threads.
    #[must_use]
    pub fn worker_count(&self) -> u16 {
        let half = std::thread::available_parallelism().map_or(1, |cores| cores.get() / 2);
        let count = if self.server.workers == 0 { half } else { self.server.workers };
        let shards = usize::try_from(self.cluster.shards).unwrap_or(usize::MAX);
        u16::try_from(count.clamp(1, shards.min(WORKERS_MAX.into()))).unwrap_or(1)
    }
}

/// The identity of the node.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Unique, stable name. `None`: the one in `data_dir`, which is generated at the first start.
    pub id: Option<NodeId>,
    /// Where everything durable is stored. Belongs to one node alone.
    pub data_dir: PathBuf,
    /// Failure domain: replicas are spread over zones. Nodes that fail together share one.
    pub zone: String,
    /// Weight on the ring: a node of twice the capacity gets twice the data.
    pub capacity: f64,
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            id: None,
            data_dir: "/var/lib/ringfort".into(),
            zone: "default".into(),
            capacity: 1.0,
        }
    }
}

/// The addresses of the node. Port 0 means any free one.
#[derive(Clone, Debug)]
pub struct ListenOptions {
    /// The client API.
    pub client: SocketAddr,
    /// Connections of other nodes.
    pub peer: SocketAddr,
    /// Health and metrics without credentials; `None`: off.
    pub health: Option<SocketAddr>,
    /// The Redis protocol; `None`: off.
    pub redis: Option<SocketAddr>,
    /// The address that clients dial, if it is not `client`.
    pub advertise_client: Option<String>,
    /// The address that `SENTINEL` gives to Redis clients.
    pub advertise_redis: Option<String>,
    /// The address that other nodes dial, if it is not `peer`.
    pub advertise_peer: Option<String>,
}

impl Default for ListenOptions {
    fn default() -> Self {
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Self {
            client: loopback(7400),
            peer: loopback(7401),
            health: None,
            redis: None,
            advertise_client: None,
            advertise_redis: None,
            advertise_peer: None,
        }
    }
}

/// The cluster that the node forms or joins.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The peer addresses of the founders, `host:port`, this node's included; or, to join, those of some members. Each is
    /// different. A [`DnsSeed`](crate::DnsSeed) stands for any number of nodes.
    pub seeds: Vec<String>,
    /// The name servers that resolve seeds in DNS. Empty: those of the system, with its search domains.
    pub name_servers: Vec<SocketAddr>,
    /// Nodes that form the cluster, every static seed among them, at most 64. 0: the node joins a cluster, or waits for
    /// `ringfort cluster init`. `None`: 1 without seeds, 0 with seeds.
    pub bootstrap_expect: Option<u32>,
    /// The dead node whose place this node takes when it joins the cluster. It may be this node's own id, with an empty `data_dir`.
    pub replace: Option<NodeId>,
    /// The feature level does not rise until `ringfort cluster upgrade finish`, so nodes can return to the earlier version.
    pub hold_upgrade: bool,
    /// Whether this node takes part in tunnels around bad links, as their relay or as one of their ends.
    pub tunnels: bool,
    /// Replicas of each shard. Counts at formation.
    pub replication_factor: u32,
    /// Shards of the cluster. Fixed at formation; some dozens per node that it will ever have.
    pub shards: u32,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            name_servers: Vec::new(),
            bootstrap_expect: None,
            replace: None,
            hold_upgrade: false,
            tunnels: true,
            replication_factor: 3,
            shards: limits::SHARDS_DEFAULT,
        }
    }
}

impl ClusterOptions {
    /// `bootstrap_expect`, or the default that follows from the seeds.
    #[must_use]
    pub fn expected(&self) -> u32 {
        self.bootstrap_expect.unwrap_or(u32::from(self.seeds.is_empty()))
    }
}

/// The storage engines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineKind {
    /// Data in memory, durable through log and snapshots.
    #[default]
    Memory,
    /// Data in sorted tables on disk.
    Lsm,
    /// The same on RocksDB, if the executable was built with the feature `rocksdb`.
    RocksDb,
}

/// What is missing in a build without RocksDB.
pub(crate) const NO_ROCKSDB: &str = "this build has no RocksDB: build one with `cargo build --release -p ringfort --features rocksdb`";

impl EngineKind {
    /// Whether this build has the engine.
    #[must_use]
    pub fn is_available(self) -> bool {
        self != Self::RocksDb || cfg!(feature = "rocksdb")
    }

    /// Why this build does not have the engine, and what to do.
    #[must_use]
    pub fn unavailable(self) -> Option<String> {
        (!self.is_available()).then(|| format!("{NO_ROCKSDB}, or use \"lsm\""))
    }
}

/// What a node does when its memory or its disk is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenFull {
    /// Puts are refused.
    #[default]
    Refuse,
    /// Keys with a time to live are removed from all replicas, those with the earliest deadlines first.
    Evict,
}

/// The log and the engine.
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// Holds the applied data.
    pub engine: EngineKind,
    /// What happens when this node is full.
    pub when_full: WhenFull,
    /// Bytes of one segment of the log. Larger: fewer files; smaller: space is freed sooner. Each segment begins with the state
    /// of every shard: a start refuses segments that are too small for `cluster.shards`.
    pub segment_bytes: u64,
    /// Bytes of log beyond which engines are flushed, so that old segments can be deleted. The log may always be as large as the data.
    /// Larger: fewer flushes; smaller: less disk and a shorter replay at start.
    pub log_bytes: u64,
    /// Memory for data of the engines on disk: caches, and changes that are not in their tables yet. 0: 256 MiB, or a quarter of the memory
    /// that the process may use if that is less. The memory engine does not use it.
    pub cache_bytes: usize,
    /// Longest time that a sync of the log waits for further writes. 0: it never waits. Larger: fewer syncs and less CPU under load;
    /// smaller: lower latency.
    pub sync_delay_max: Duration,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            engine: EngineKind::default(),
            when_full: WhenFull::default(),
            segment_bytes: 64 << 20,
            log_bytes: 256 << 20,
            cache_bytes: 0,
            sync_delay_max: Duration::from_micros(100),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ProcessOptions {
    /// Threads that serve connections and own shards. 0: half the cores, as far as the memory allows, and at least one.
    pub workers: usize,
    /// Longest time that a stop waits for requests in flight.
    pub stop_timeout: Duration,
    /// Whether the dashboard is served.
    pub dashboard: bool,
    /// Whether metrics have the names of streams and groups even if their reader may not read the streams.
    pub stream_names_in_metrics: bool,
    /// The names of masters that `SENTINEL MASTERS` lists.
    pub sentinel_names: Vec<String>,
}

impl Default for ProcessOptions {
    fn default() -> Self {
        Self {
            workers: 0,
            stop_timeout: Duration::from_secs(10),
            dashboard: true,
            stream_names_in_metrics: false,
            sentinel_names: vec!["mymaster".into(), "ringfort".into()],
        }
    }
}

/// Bounds on requests, and on the memory and connections that they take.
#[derive(Clone, Debug)]
pub struct LimitOptions {
    /// Largest value, in bytes.
    pub max_value_bytes: usize,
    /// Largest body of a request, in bytes.
    pub max_request_bytes: usize,
    /// Memory of one shard for remembered answers, in bytes. When it is full, writes with an idempotency key get 429.
    pub idempotency_bytes: usize,
    /// The CPU time of one Redis command, block or script.
    pub redis_program_time: Duration,
    /// The memory of one Redis command, block or script, in bytes.
    pub redis_program_bytes: usize,
    /// Memory that the process may use, in bytes, besides the limits of its control group and of the machine. Puts are refused before it
    /// is reached. 0: only those limits.
    pub memory_bytes: u64,
    /// Request bodies and large answers that one worker holds at once, in bytes. Requests beyond it get 429.
    pub inflight_bytes: usize,
    /// Requests under way at once on one worker. Requests beyond it get 429.
    pub inflight_requests: usize,
    /// Client connections that one worker holds at once. Requests on further ones get 503, except those for health and metrics.
    pub connections: usize,
    /// Watches and waiting reads on one worker. Further ones get 429. They do not count as connections or requests.
    pub watchers: usize,
    /// How long a client connection may stay open without a request; it closes within half a minute after that. Longer than
    /// clients and load balancers keep theirs: otherwise a request may meet a connection that the node is closing.
    pub idle_timeout: Duration,
    /// Bytes of snapshots that the node sends per second to nodes that are behind, so that clients hardly notice. 0: no limit.
    pub snapshot_bytes_per_second: u64,
}

impl Default for LimitOptions {
    fn default() -> Self {
        Self {
            max_value_bytes: limits::VALUE_BYTES_MAX_DEFAULT,
            max_request_bytes: limits::REQUEST_BYTES_MAX_DEFAULT,
            idempotency_bytes: limits::IDEMPOTENCY_BYTES_DEFAULT,
            redis_program_time: ProgramLimits::default().time,
            redis_program_bytes: ProgramLimits::default().bytes,
            memory_bytes: 0,
            inflight_bytes: 256 << 20,
            inflight_requests: 4096,
            connections: 10_000,
            watchers: 16_384,
            idle_timeout: Duration::from_secs(620),
            snapshot_bytes_per_second: 32 << 20,
        }
    }
}

/// Consensus. Counts at formation.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// Time between two heartbeats of a leader, at least 10 ms.
    pub heartbeat: Duration,
    /// Without a message of the leader for this long, followers elect another. At least five heartbeats. Shorter: a failure costs less
    /// time; longer: a slow disk or network costs no leader.
    pub election_timeout: Duration,
    /// How linearizable reads are made safe.
    pub reads: ReadsBy,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            reads: ReadsBy::default(),
        }
    }
}
