//! The settings of a node. Those that its server takes are the options of `ringfort_server`, which has their units and defaults.

use std::path::PathBuf;
use std::time::Duration;

use ringfort_client::{Endpoint, NodeAddress};
use ringfort_otlp::Protocol;
use ringfort_server::{
    AuthOptions, ClusterOptions, EngineKind, HistoryLimits, LimitOptions, ListenOptions,
    NodeOptions, ProcessOptions, RaftOptions, StorageOptions, WhenFull,
};

use super::role::Role;
use crate::logging::{Filter, Format, Output};

/// The settings of a node or a router, by section.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) role: Role,
    pub(crate) node: NodeOptions,
    pub(crate) listen: ListenOptions,
    pub(crate) cluster: ClusterOptions,
    pub(crate) storage: StorageOptions,
    pub(crate) server: ProcessOptions,
    pub(crate) limits: LimitOptions,
    pub(crate) history: HistoryLimits,
    pub(crate) backup: ringfort_server::BackupOptions,
    pub(crate) mirror: ringfort_server::MirrorOptions,
    pub(crate) raft: RaftOptions,
    pub(crate) security: Security,
    /// The part of `[security]` about credentials.
    pub(crate) auth: AuthOptions,
    pub(crate) logging: Logging,
    pub(crate) tracing: Tracing,
    pub(crate) router: Router,
}

impl Settings {
    /// Gives each of `router.nodes` a scheme. The credentials of a router are its peer certificate.
    pub(super) fn choose_scheme_of_nodes(&mut self) {
        let (has_ca, has_certificate) =
            (self.router.nodes_ca.is_some(), self.security.peer_cert.is_some());
        let chosen = Endpoint::choose_schemes(&self.router.nodes, has_ca, has_certificate);
        // Left open, the scheme would follow from CAs that the router has for its own clients.
        self.router.nodes =
            chosen.iter().map(|node| node.clone().with_tls(node.is_tls())).collect();
    }

    /// The defaults.
    pub(crate) fn of(role: Role) -> Self {
        let mut settings = Self { role, ..Self::default() };
        if role == Role::Router {
            settings.listen.client.set_port(ROUTER_PORT);
        }
        settings
    }

    /// Whether the listener for clients needs TLS and authentication.
    pub(crate) fn must_protect_clients(&self) -> bool {
        let redis = self.listen.redis.filter(|_| self.role == Role::Node);
        self.must_protect(self.listen.client) || redis.is_some_and(|redis| self.must_protect(redis))
    }

    /// Whether a listener for clients needs TLS and authentication.
    pub(crate) fn must_protect(&self, address: std::net::SocketAddr) -> bool {
        !address.ip().is_loopback() && !self.security.insecure
    }
}

const ROUTER_PORT: u16 = 7500;

/// The algorithms that JWTs may be signed with. Those with a shared secret are left out on purpose.
pub(crate) const JWT_ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/// The names of the storage engines.
pub(crate) const ENGINES: [(&str, EngineKind); 3] =
    [("memory", EngineKind::Memory), ("lsm", EngineKind::Lsm), ("rocksdb", EngineKind::RocksDb)];

/// The names of what a full node can do.
pub(crate) const WHEN_FULL: [(&str, WhenFull); 2] =
    [("refuse", WhenFull::Refuse), ("evict", WhenFull::Evict)];

/// The names of the transports of traces. `None`: the endpoint decides.
pub(crate) const PROTOCOLS: [(&str, Option<Protocol>); 3] =
    [("auto", None), ("grpc", Some(Protocol::Grpc)), ("http/protobuf", Some(Protocol::Http))];

/// Who may connect to the node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Security {
    /// Allows other addresses than loopback without TLS and authentication.
    pub(crate) insecure: bool,
    /// Certificate authority of the nodes, with `peer_cert` and `peer_key`: mutual TLS between nodes.
    pub(crate) peer_ca: Option<PathBuf>,
    pub(crate) peer_cert: Option<PathBuf>,
    pub(crate) peer_key: Option<PathBuf>,
    pub(crate) peer_crl: Option<PathBuf>,
    /// The certificate that clients see, with `client_key`: TLS for clients.
    pub(crate) client_cert: Option<PathBuf>,
    pub(crate) client_key: Option<PathBuf>,
    /// Certificate authority of the clients.
    pub(crate) client_ca: Option<PathBuf>,
    pub(crate) client_crl: Option<PathBuf>,
    /// The opposite of `health_tls`.
    pub(crate) is_health_plain: bool,
}

impl Security {
    /// Whether nodes verify each other by certificates.
    pub(crate) fn has_peer_tls(&self) -> bool {
        self.peer_ca.is_some() && self.peer_cert.is_some() && self.peer_key.is_some()
    }
}

/// The log of the process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logging {
    /// `info`, or more finely `info,ringfort_log=debug`. Read again at SIGHUP.
    pub(crate) level: Filter,
    pub(crate) format: Format,
    /// `stderr`, `journald`, or a path of a file, from where the process is started if it is relative: `ringfort.log`. A name
    /// without a dot is written as `./log`. Opened anew at SIGHUP.
    pub(crate) output: Output,
}

/// The export of traces.
#[derive(Clone, Debug)]
pub(crate) struct Tracing {
    /// `None`: off.
    pub(crate) endpoint: Option<String>,
    pub(crate) protocol: Option<Protocol>,
    pub(crate) sample: f64,
    pub(crate) slow: Duration,
    pub(crate) keys: bool,
    /// `None`: `ringfort` or `ringfort-router`.
    pub(crate) service_name: Option<String>,
    pub(crate) timeout: Duration,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
}

impl Default for Tracing {
    fn default() -> Self {
        Self {
            endpoint: None,
            protocol: None,
            sample: 0.01,
            slow: Duration::from_millis(250),
            keys: false,
            service_name: None,
            timeout: Duration::from_secs(10),
            ca: None,
            cert: None,
            key: None,
        }
    }
}

/// What only a router has.
#[derive(Clone, Debug)]
pub(crate) struct Router {
    pub(crate) nodes: Vec<Endpoint>,
    pub(crate) node_address: Option<NodeAddress>,
    /// The CAs of the certificates that nodes show to clients. `None`: `peer_ca` and `client_ca`, or else those of the system.
    pub(crate) nodes_ca: Option<PathBuf>,
    /// How long a stop goes on accepting connections.
    pub(crate) stop_delay: Duration,
}

impl Default for Router {
    fn default() -> Self {
        Self {
            nodes: vec![Endpoint::default()],
            node_address: None,
            nodes_ca: None,
            stop_delay: Duration::ZERO,
        }
    }
}
