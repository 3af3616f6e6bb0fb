//! The certificates of a node: their reload while it runs, and their expiry.
//!
//! The files for clients and those for other nodes are two sets. A set that is refused does not hold back the other one.

use std::fmt::Display;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ringfort_tls::{Expiry, ListenerTls, Reloadable, SettingError};
use rustls::pki_types::UnixTime;

use crate::fatal;
use crate::peers::PeerTls;

/// A change is in use after at most two of these.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// TLS for clients, as it follows its files.
pub(crate) type ClientTls = Reloadable<ListenerTls, SettingError>;

/// A handle to the node's certificates. Its start fills it as soon as they are read, so that a node that still waits for
/// its cluster can reload them too. Clones share the certificates. A handle serves one start.
#[derive(Clone, Debug, Default)]
pub struct Certificates {
    clients: Arc<OnceLock<ClientTls>>,
    peers: Arc<OnceLock<Arc<PeerTls>>>,
}

/// The thread that watches the files ends when this is dropped.
pub(crate) struct CertificateWatch {
    _alive: SyncSender<()>,
}

impl Certificates {
    /// Reads all files again, and logs the outcome with this cause. A set that cannot be used leaves the earlier one in use.
    pub fn reload(&self, cause: &str) {
        report(cause, "client", self.clients.get().map(|tls| tls.reload().map(|()| true)));
        report(cause, "peer", self.peers.get().map(|tls| tls.files.reload().map(|()| true)));
    }

    pub(crate) fn set_clients(&self, clients: ClientTls) -> &ClientTls {
        self.clients.get_or_init(|| clients)
    }

    pub(crate) fn set_peers(&self, peers: &Arc<PeerTls>) {
        self.peers.get_or_init(|| Arc::clone(peers));
    }

    /// Starts a thread that reloads changed files and logs warnings about expiry.
    pub(crate) fn watch(&self) -> std::io::Result<CertificateWatch> {
        let (alive, dropped) = sync_channel(0);
        let certificates = self.clone();
        let watch = move || {
            let mut logged = Vec::new();
            while dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                certificates.poll();
                let warnings = certificates.expiry_warnings();
                for warning in warnings.iter().filter(|warning| !logged.contains(*warning)) {
                    tracing::warn!("{warning}");
                }
                logged = warnings;
            }
        };
        std::thread::Builder::new().name("certificates".into()).spawn(|| fatal::guard(watch))?;
        Ok(CertificateWatch { _alive: alive })
    }

    /// The expiry of each file in use.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let clients = self.clients.get().map(|tls| tls.current().expiries.clone());
        let peers = self.peers.get().map(|tls| tls.files.current().expiries.clone());
        clients.into_iter().chain(peers).flatten().collect()
    }

    /// What the operator should know: files that expire soon, and changes that were refused.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let clients = self.clients.get().and_then(Reloadable::failure);
        let peers = self.peers.get().and_then(|tls| tls.files.failure());
        let refused = clients.into_iter().chain(peers);
        let refused = refused.map(|why| format!("the certificates in use are kept: {why}"));
        refused.chain(self.expiry_warnings()).collect()
    }

    fn expiry_warnings(&self) -> Vec<String> {
        self.expiries().iter().filter_map(|expiry| expiry.warning(UnixTime::now())).collect()
    }

    fn poll(&self) {
        let cause = "files have changed";
        report(cause, "client", self.clients.get().map(Reloadable::poll));
        report(cause, "peer", self.peers.get().map(|tls| tls.files.poll()));
    }
}

fn report(cause: &str, set: &str, replaced: Option<Result<bool, impl Display>>) {
    match replaced {
        None | Some(Ok(false)) => {}
        Some(Ok(true)) => tracing::info!(set, "{cause}: the certificates were read again"),
        Some(Err(error)) => {
            tracing::warn!(set, "{cause}: the certificates in use are kept: {error}");
        }
    }
}
