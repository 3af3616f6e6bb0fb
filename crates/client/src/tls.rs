//! The TLS settings of a client.

use std::fmt::{self, Display};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use ringfort_tls::files::{read_certificates, read_key};
use ringfort_tls::{ServerTrust, explain};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::error::Error;
use crate::handshake::Party;

/// The CAs that a client trusts, and its own certificate. Clones share their TLS sessions.
pub struct Tls {
    // The wrapper keeps `Client` unwind safe. Only the cache of sessions changes, behind a lock.
    config: AssertUnwindSafe<Arc<ClientConfig>>,
    pub(crate) party: Party,
}

impl Tls {
    /// Reads PEM files, once. Only the CAs in `ca` are trusted; without it, those of the system. `identity` is the client's certificate
    /// and its private key. A server with a self-signed certificate is accepted if `ca` contains that certificate.
    ///
    /// # Errors
    /// A file cannot be used, the key belongs to another certificate, or the system has no CAs.
    pub fn from_files(ca: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Self, Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid(format!("TLS is not available: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ca.map_or_else(system_roots, roots)?));
        let Some((certificate, key)) = identity else {
            return Ok(Self::from_config(builder.with_no_client_auth()));
        };
        let chain = read_certificates(certificate).map_err(invalid)?;
        let private = read_key(key).map_err(invalid)?;
        match builder.with_client_auth_cert(chain, private) {
            Ok(config) => Ok(Self::from_config(config)),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(unusable(key, &format_args!("it is not the key of {}", certificate.display())))
            }
            Err(error @ rustls::Error::InvalidCertificate(_)) => {
                Err(unusable(certificate, &explain::error(&error)))
            }
            Err(error) => Err(unusable(key, &explain::error(&error))),
        }
    }

    /// Uses a configuration of rustls, for certificates that are not in files or that change while the client lives.
    #[must_use]
    pub fn from_config(config: ClientConfig) -> Self {
        Self { config: AssertUnwindSafe(Arc::new(config)), party: Party::Client }
    }

    /// Makes the errors of handshakes advise the settings of a router.
    #[must_use]
    pub fn for_router(self) -> Self {
        Self { party: Party::Router, ..self }
    }

    /// The given settings, or else those with the CAs of the system, which a process reads once.
    pub(crate) fn or_system(given: Option<&Self>) -> Result<&Self, Error> {
        static SYSTEM: OnceLock<Tls> = OnceLock::new();
        match given.or(SYSTEM.get()) {
            Some(tls) => Ok(tls),
            None => Self::from_files(None, None).map(|tls| SYSTEM.get_or_init(|| tls)),
        }
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        Arc::clone(&self.config).into()
    }
}

impl Clone for Tls {
    fn clone(&self) -> Self {
        Self { config: AssertUnwindSafe(Arc::clone(&self.config)), party: self.party }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

fn roots(path: &Path) -> Result<ServerTrust, Error> {
    let certificates = read_certificates(path).map_err(invalid)?;
    let mut roots = RootCertStore::empty();
    for certificate in &certificates {
        roots.add(certificate.clone()).map_err(|why| unusable(path, &explain::error(&why)))?;
    }
    ServerTrust::new(roots, certificates).map_err(|why| unusable(path, &why))
}

fn system_roots() -> Result<ServerTrust, Error> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    // Systems often have a few unusable certificates. Errors matter only if none is left.
    roots.add_parsable_certificates(found.certs.iter().cloned());
    if roots.is_empty() {
        let cause = found.errors.first().map_or_default(|error| format!(" ({error})"));
        let detail =
            format!("this system has no CA certificates{cause}: give the CA of the cluster");
        return Err(invalid(detail));
    }
    ServerTrust::new(roots, found.certs).map_err(invalid)
}

fn unusable(path: &Path, why: &dyn Display) -> Error {
    invalid(format!("{} cannot be used: {why}", path.display()))
}

fn invalid(why: impl Display) -> Error {
    Error::invalid(why.to_string(), false)
}
