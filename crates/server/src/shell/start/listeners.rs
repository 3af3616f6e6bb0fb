//! The listening sockets of a node.

use std::net::SocketAddr;
use std::sync::Arc;

use ringfort_api::{HttpOptions, Surface};
use ringfort_listener::accept::SharedListener;
use ringfort_listener::certificates::Certificates;
use ringfort_listener::limits::ConnectionSlots;
use ringfort_listener::listeners::{self, ClientListeners, ListenerOptions};
use ringfort_listener::random;
use ringfort_tls::{RouterTrust, load_router_trust};

use crate::options::ServerOptions;
use crate::services::redis::listener::RedisListener;
use crate::shell::peers::TlsError;
use crate::shell::start::start_error::StartError;

impl ServerOptions {
    /// Where and how clients are served.
    #[must_use]
    pub fn for_clients(&self) -> ListenerOptions {
        let http = HttpOptions {
            build: crate::build_info(),
            diagnostics: self.diagnostics.clone(),
            allowed_origins: self.auth.allowed_origins.clone(),
            has_dashboard: self.server.dashboard,
            idle_timeout: self.limits.idle_timeout,
            ..HttpOptions::default()
        };
        ListenerOptions {
            client: self.listen.client,
            health: self.listen.health,
            advertised: self.listen.advertise_client.clone(),
            tls: self.client_tls.clone(),
            http,
        }
    }
}

/// The listening sockets of a node, bound once. Several threads accept from them.
#[derive(Debug)]
pub(crate) struct Listeners {
    pub(crate) clients: ClientListeners,
    pub(crate) redis: Option<SharedListener>,
    peer: SharedListener,
}

impl Listeners {
    /// Reads the certificates for clients, and binds all addresses.
    ///
    /// # Errors
    /// The certificates cannot be used, or an address cannot be bound.
    pub(crate) fn bind(
        options: &ServerOptions,
        certificates: &Certificates,
    ) -> Result<Self, StartError> {
        let routers = router_trust(options, certificates)?;
        let clients = ClientListeners::bind(options.for_clients(), routers, certificates)?;
        let redis = options.listen.redis.map(|address| listeners::bind("listen.redis", address));
        Ok(Self {
            clients,
            redis: redis.transpose()?,
            peer: listeners::bind("listen.peer", options.listen.peer)?,
        })
    }

    /// The socket of Redis clients for one more worker. `None`: the setting is off.
    ///
    /// # Errors
    /// The operating system refused a socket or random bytes.
    pub(crate) fn redis(&self, slots: ConnectionSlots) -> std::io::Result<Option<RedisListener>> {
        let Some(listener) = &self.redis else { return Ok(None) };
        Ok(Some(RedisListener {
            socket: listener.try_clone()?,
            tls: self.clients.acceptor(Surface::Client, slots),
            session_seed: random::u64()?,
            request_seed: random::u64()?,
        }))
    }

    /// Where other nodes connect.
    pub(crate) fn peer_address(&self) -> SocketAddr {
        self.peer.address
    }

    /// The socket that other nodes connect to.
    ///
    /// # Errors
    /// The operating system refused it.
    pub(crate) fn peer_socket(&self) -> std::io::Result<std::net::TcpListener> {
        self.peer.try_clone()
    }
}

/// Routers have certificates of the peer CA, and connect as clients.
fn router_trust(
    options: &ServerOptions,
    certificates: &Certificates,
) -> Result<Option<RouterTrust>, TlsError> {
    let (Some(peer), Some(_)) = (&options.peer_tls, &options.client_tls) else { return Ok(None) };
    let files = Arc::new(load_router_trust(&peer.ca, peer.crl.as_deref())?);
    certificates.add(None, Arc::clone(&files), |trust| &trust.findings);
    Ok(Some(files.subscribe()))
}
