//! The sockets that clients connect to, and the options of the API over each.

use std::net::SocketAddr;
use std::sync::Arc;

use ringfort_api::{Hosts, HttpOptions, Surface};
use ringfort_tls::{
    Acceptor, ClientCertificates, HandshakeLimits, ListenerTls, RouterTrust, SettingError,
};
use tokio::sync::watch;

use crate::accept::{Handoffs, SharedListener, no_handoffs};
use crate::certificates::Certificates;
use crate::limits::ConnectionSlots;
use crate::options::ClientTlsOptions;
use crate::random;

/// Where and how clients are served.
#[derive(Clone, Debug)]
pub struct ListenerOptions {
    /// `listen.client`.
    pub client: SocketAddr,
    /// `listen.health`. `None`: off.
    pub health: Option<SocketAddr>,
    /// `listen.advertise_client`. Its host is one of the names that a listener always answers.
    pub advertised: Option<String>,
    /// `None`: plain text.
    pub tls: Option<ClientTlsOptions>,
    /// What all APIs have in common. Surface, hosts and request ids are set for each.
    pub http: HttpOptions,
}

/// Why a listener cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// A file of TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] SettingError),
    /// An address cannot be bound.
    #[error("{setting} {address} cannot be bound: {source}")]
    Bind { setting: &'static str, address: SocketAddr, source: std::io::Error },
}

/// The sockets that clients connect to, bound once. Several threads accept from them.
#[derive(Debug)]
pub struct ClientListeners {
    options: ListenerOptions,
    client: SharedListener,
    health: Option<SharedListener>,
    tls: Option<watch::Receiver<Arc<ListenerTls>>>,
}

/// A socket that clients connect to, for one thread.
pub struct ClientListener {
    pub socket: std::net::TcpListener,
    /// The options of its API.
    pub http: HttpOptions,
    /// `None`: plain text.
    pub tls: Option<Acceptor>,
    /// Connections that another thread accepted and has not read from.
    pub handoffs: Handoffs,
}

/// Binds the address of a setting.
///
/// # Errors
/// The system refuses it.
pub fn bind(setting: &'static str, address: SocketAddr) -> Result<SharedListener, ListenError> {
    SharedListener::bind(address).map_err(|source| ListenError::Bind { setting, address, source })
}

impl ClientListeners {
    /// Reads the certificates for clients, and binds the addresses. Without `routers`, no client is a router.
    ///
    /// # Errors
    /// See [`ListenError`].
    pub fn bind(
        options: ListenerOptions,
        routers: Option<RouterTrust>,
        certificates: &Certificates,
    ) -> Result<Self, ListenError> {
        let files = options.tls.as_ref().map(|tls| tls.files.load_with_routers(routers));
        let tls = files.transpose()?.map(|files| {
            let tls = files.subscribe();
            certificates.add(Some("client"), Arc::new(files), |tls| &tls.findings);
            tls
        });
        let client = bind("listen.client", options.client)?;
        let health = options.health.map(|address| bind("listen.health", address)).transpose()?;
        Ok(Self { options, client, health, tls })
    }

    /// Where clients connect.
    pub fn address(&self) -> SocketAddr {
        self.client.address
    }

    /// The number of sockets.
    pub fn count(&self) -> usize {
        1 + usize::from(self.health.is_some())
    }

    /// The sockets for one more thread. Each takes the next of the handoffs, if one is left.
    ///
    /// # Errors
    /// The operating system refused a socket or random bytes.
    pub fn for_thread(
        &self,
        slots: ConnectionSlots,
        handoffs: &mut impl Iterator<Item = Handoffs>,
    ) -> std::io::Result<Vec<ClientListener>> {
        let all = [(Surface::Client, Some(&self.client)), (Surface::Health, self.health.as_ref())];
        let there = all.into_iter().filter_map(|(surface, listener)| Some((surface, listener?)));
        let open = |(surface, listener): (_, &SharedListener)| {
            Ok(ClientListener {
                socket: listener.try_clone()?,
                http: self.http_options(surface, listener.address)?,
                tls: self.acceptor(surface, slots),
                handoffs: handoffs.next().unwrap_or_else(no_handoffs),
            })
        };
        there.map(open).collect()
    }

    /// The TLS of a listener for one more thread. `None`: plain text.
    pub fn acceptor(&self, surface: Surface, slots: ConnectionSlots) -> Option<Acceptor> {
        let covers_health = self.options.tls.as_ref()?.covers_health;
        let certificates = match surface {
            Surface::Client => ClientCertificates::Requested,
            Surface::Health if covers_health => ClientCertificates::NotRequested,
            Surface::Health => return None,
        };
        let limits = HandshakeLimits::for_connections(slots.served);
        Some(Acceptor::new(self.tls.clone()?, certificates, limits))
    }

    fn http_options(&self, surface: Surface, address: SocketAddr) -> std::io::Result<HttpOptions> {
        let advertised = self.options.advertised.iter().filter_map(|name| name.rsplit_once(':'));
        let names = advertised.map(|(host, _)| host.to_owned()).collect();
        Ok(HttpOptions {
            surface,
            hosts: if address.ip().is_loopback() {
                Hosts::Loopback(names)
            } else {
                Hosts::Network(names)
            },
            request_id_seed: random::u64()?,
            ..self.options.http.clone()
        })
    }
}
