//! Routers among the clients of a node.
//!
//! A handshake accepts certificates of the clients' CAs and those of routers. What a certificate stands for is decided afterwards, by
//! its own CA alone. The files of the peer CA are followed separately, so a damaged file for clients does not delay a revocation.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use tokio::sync::watch;

use crate::names::router_name;
use crate::reload::Reloadable;
use crate::setting::{FileSetting, SettingError};
use crate::trust::Trust;

/// The present CAs and revocation lists of routers.
pub type RouterTrust = watch::Receiver<Arc<Trust>>;

/// Reads `security.peer_ca` and `peer_crl`.
///
/// # Errors
/// A file cannot be used.
pub fn load_router_trust(
    ca: &Path,
    crl: Option<&Path>,
) -> Result<Reloadable<Trust, SettingError>, SettingError> {
    let ca = FileSetting::new("security.peer_ca", ca);
    let crl = crl.map(|path| FileSetting::new("security.peer_crl", path));
    let files = [&ca].into_iter().chain(&crl).cloned().collect();
    Reloadable::new(files, move || Trust::required(&ca, crl.as_ref()))
}

/// The verifier of a node's handshakes.
#[derive(Debug)]
pub(crate) struct UsersAndRouters {
    users: Option<Arc<Trust>>,
    routers: RouterTrust,
    /// Checks signatures, which needs no CA, and names CAs to clients. Routers send their certificate whichever are named.
    common: Arc<Trust>,
}

impl UsersAndRouters {
    pub(crate) fn new(users: Option<Arc<Trust>>, routers: RouterTrust) -> Self {
        let common = users.clone().unwrap_or_else(|| Arc::clone(&routers.borrow()));
        Self { users, routers, common }
    }
}

impl ClientCertVerifier for UsersAndRouters {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verifier = match (router_name(own), &self.users) {
            (Some(_), _) => Arc::clone(&self.routers.borrow()),
            (None, Some(users)) => Arc::clone(users),
            // The client was asked only because it might be a router. Its certificate will stand for nothing.
            (None, None) => return Ok(ClientCertVerified::assertion()),
        };
        verifier.verify_client_cert(own, intermediates, now)
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.common.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.common.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.common.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.common.supported_verify_schemes()
    }
}
