//! The listening sockets of a node, and the options of the HTTP door over each.

use std::net::SocketAddr;
use std::sync::Arc;

use ringfort_door::{BuildInfo, Hosts, HttpOptions, Surface};
use ringfort_tls::{Acceptor, ClientCertificates, HandshakeLimits, ListenerTls};
use tokio::sync::watch;

use crate::accept::{Handoffs, SharedListener, no_handoffs};
use crate::certificates::Certificates;
use crate::limits::ConnectionSlots;
use crate::options::ServerOptions;
use crate::peers::TlsError;
use crate::random;
use crate::start_error::StartError;

/// The listening sockets of a node, bound once. Several threads accept from them.
#[derive(Debug)]
pub(crate) struct Listeners {
    client: SharedListener,
    health: Option<SharedListener>,
    peer: SharedListener,
    tls: Option<watch::Receiver<Arc<ListenerTls>>>,
}

/// A socket that clients connect to, for one thread.
pub(crate) struct ClientListener {
    pub(crate) socket: std::net::TcpListener,
    pub(crate) http: HttpOptions,
    /// `None`: plain text.
    pub(crate) tls: Option<Acceptor>,
    /// Connections that another thread accepted and has not read from.
    pub(crate) handoffs: Handoffs,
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
        let tls = options.client_tls.as_ref().map(|tls| tls.files.load().map_err(TlsError::File));
        let tls = tls.transpose()?.map(|tls| certificates.set_clients(tls).subscribe());
        let bind = |setting, address| {
            SharedListener::bind(address).map_err(|source| StartError::Listen {
                setting,
                address,
                source,
            })
        };
        let client = bind("listen.client", options.listen.client)?;
        let health = options.listen.health.map(|address| bind("listen.health", address));
        let peer = bind("listen.peer", options.listen.peer)?;
        Ok(Self { client, health: health.transpose()?, peer, tls })
    }

    /// Where clients connect.
    pub(crate) fn client_address(&self) -> SocketAddr {
        self.client.address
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

    /// The number of sockets that clients connect to.
    pub(crate) fn client_count(&self) -> usize {
        1 + usize::from(self.health.is_some())
    }

    /// The sockets that clients connect to, for one more thread. Each takes the next of the handoffs, if one is left.
    ///
    /// # Errors
    /// The operating system refused a socket or random bytes.
    pub(crate) fn for_clients(
        &self,
        options: &ServerOptions,
        slots: ConnectionSlots,
        handoffs: &mut impl Iterator<Item = Handoffs>,
    ) -> std::io::Result<Vec<ClientListener>> {
        let all = [(Surface::Client, Some(&self.client)), (Surface::Health, self.health.as_ref())];
        let there = all.into_iter().filter_map(|(surface, listener)| Some((surface, listener?)));
        let open = |(surface, listener): (_, &SharedListener)| {
            Ok(ClientListener {
                socket: listener.try_clone()?,
                http: http_options(surface, listener.address, options)?,
                tls: self.acceptor(surface, options, slots),
                handoffs: handoffs.next().unwrap_or_else(no_handoffs),
            })
        };
        there.map(open).collect()
    }

    fn acceptor(
        &self,
        surface: Surface,
        options: &ServerOptions,
        slots: ConnectionSlots,
    ) -> Option<Acceptor> {
        let covers_health = options.client_tls.as_ref()?.covers_health;
        let certificates = match surface {
            Surface::Client => ClientCertificates::Requested,
            Surface::Health if covers_health => ClientCertificates::NotRequested,
            Surface::Health => return None,
        };
        let limits = HandshakeLimits::for_connections(slots.served);
        Some(Acceptor::new(self.tls.clone()?, certificates, limits))
    }
}

fn http_options(
    surface: Surface,
    address: SocketAddr,
    options: &ServerOptions,
) -> std::io::Result<HttpOptions> {
    let advertised =
        options.listen.advertise_client.iter().filter_map(|name| name.rsplit_once(':'));
    let names = advertised.map(|(host, _)| host.to_owned()).collect();
    Ok(HttpOptions {
        surface,
        hosts: if address.ip().is_loopback() { Hosts::Loopback(names) } else { Hosts::Any },
        build: BuildInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            // Both from build.rs.
            revision: env!("RINGFORT_REVISION").to_owned(),
            target: env!("RINGFORT_TARGET").to_owned(),
        },
        allowed_origins: options.auth.allowed_origins.clone(),
        idle_timeout: options.limits.idle_timeout,
        request_id_seed: random::u64()?,
        ..HttpOptions::default()
    })
}
