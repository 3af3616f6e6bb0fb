//! What a connection knows about its client.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The other end of a client's connection.
#[derive(Debug, Default)]
pub struct Peer {
    /// Its address. `None`: unknown.
    pub address: Option<IpAddr>,
    /// The certificate that it has presented.
    pub certificate: Option<Box<dyn PeerCertificate>>,
}

/// A client's certificate, on a connection that may outlive the trust in it.
pub trait PeerCertificate: fmt::Debug {
    /// The user that the certificate names. Called for each request.
    ///
    /// # Errors
    /// The certificate names no user, or is no longer trusted: a sentence for the client.
    fn user(&self) -> Result<Arc<str>, String>;

    /// The router that the certificate names, while it is trusted as one. Called for each request.
    fn router(&self) -> Option<Arc<str>>;

    /// The ids of the certificates from this one up to its CA, once [`Self::user`] has succeeded.
    fn path(&self) -> Vec<u64>;

    /// Whether the listener's present lists for users revoke the certificate with this id.
    fn is_user_revoked(&self, id: u64) -> bool;
}

impl Peer {
    /// Whether a certificate is revoked here that this router has accepted from its own client.
    pub(crate) fn forwards_revoked(&self, path: &[u64]) -> bool {
        self.certificate.as_ref().is_some_and(|own| path.iter().any(|id| own.is_user_revoked(*id)))
    }

    /// The name of the client, if it is a trusted router.
    #[must_use]
    pub fn router(&self) -> Option<Arc<str>> {
        self.certificate.as_ref()?.router()
    }
}
