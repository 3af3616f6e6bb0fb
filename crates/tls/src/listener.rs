//! The TLS configuration of listeners for HTTP, made from files.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::{Ticketer, default_provider};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{Error, ServerConfig};

use crate::expiry::{Expiry, seconds};
use crate::files::{read_certificates, read_key};
use crate::reload::Reloadable;
use crate::routers::{RouterTrust, UsersAndRouters};
use crate::setting::{FileSetting, SettingError};
use crate::trust::Trust;

/// The files of TLS for clients.
#[derive(Clone, Debug)]
pub struct ListenerFiles {
    /// `security.client_cert`: the listener's certificate, followed by the intermediate ones.
    pub cert: PathBuf,
    /// `security.client_key`: its private key.
    pub key: PathBuf,
    /// `security.client_ca`: the CAs of clients' certificates. `None`: no certificate is requested.
    pub ca: Option<PathBuf>,
    /// `security.client_crl`: revocation lists for those CAs.
    pub crl: Option<PathBuf>,
}

/// Whether a listener asks its clients for certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificates {
    /// It asks if there are CAs for them. A client may send none.
    Requested,
    /// It never asks.
    NotRequested,
}

/// What listeners use from one reading of the files, including their ticket keys and session caches.
#[derive(Debug)]
pub struct ListenerTls {
    requesting: Arc<ServerConfig>,
    not_requesting: Arc<ServerConfig>,
    pub(crate) verifier: Option<Arc<dyn ClientCertVerifier>>,
    pub(crate) routers: Option<RouterTrust>,
    /// The expiry of each file.
    pub expiries: Vec<Expiry>,
}

impl ListenerFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// A file cannot be used, the key belongs to another certificate, or clients would refuse the certificate now.
    pub fn load(&self) -> Result<Reloadable<ListenerTls, SettingError>, SettingError> {
        self.load_with_routers(None)
    }

    /// Reads the files of a listener that also accepts these routers.
    ///
    /// # Errors
    /// See [`Self::load`].
    pub fn load_with_routers(
        &self,
        routers: Option<RouterTrust>,
    ) -> Result<Reloadable<ListenerTls, SettingError>, SettingError> {
        let cert = FileSetting::new("security.client_cert", &self.cert);
        let key = FileSetting::new("security.client_key", &self.key);
        let ca = self.ca.as_ref().map(|path| FileSetting::new("security.client_ca", path));
        let crl = self.crl.as_ref().map(|path| FileSetting::new("security.client_crl", path));
        let files = [&cert, &key].into_iter().chain(&ca).chain(&crl).cloned().collect();
        Reloadable::new(files, move || {
            let trust = ca.as_ref().map(|ca| Trust::optional(ca, crl.as_ref())).transpose()?;
            ListenerTls::read(&cert, &key, trust, routers.clone())
        })
    }
}

impl ListenerTls {
    pub(crate) fn config(&self, certificates: ClientCertificates) -> Arc<ServerConfig> {
        Arc::clone(match certificates {
            ClientCertificates::Requested => &self.requesting,
            ClientCertificates::NotRequested => &self.not_requesting,
        })
    }

    fn read(
        cert: &FileSetting,
        key: &FileSetting,
        trust: Option<Trust>,
        routers: Option<RouterTrust>,
    ) -> Result<Self, SettingError> {
        let own = Arc::new(read_own(cert, key)?);
        let (verifier, expiries) = trust.map(|trust| (trust.verifier, trust.expiries)).unzip();
        let mut expiries = expiries.unwrap_or_default();
        expiries.extend(Expiry::of(cert.setting, &own.cert));
        let config =
            |verifier| configure(&own, verifier).map_err(|error| cert.unusable(error.to_string()));
        let of_handshakes = match routers.clone() {
            Some(routers) => Some(Arc::new(UsersAndRouters::new(verifier.clone(), routers)) as _),
            None => verifier.clone(),
        };
        let (requesting, not_requesting) = (config(of_handshakes)?, config(None)?);
        Ok(Self { requesting, not_requesting, verifier, routers, expiries })
    }
}

fn read_own(cert: &FileSetting, key: &FileSetting) -> Result<CertifiedKey, SettingError> {
    let (chain, private) = (cert.read(read_certificates)?, key.read(read_key)?);
    chain.first().map_or(Ok(()), check_own).map_err(|why| cert.unusable(why))?;
    CertifiedKey::from_der(chain, private, &default_provider()).map_err(|error| match error {
        Error::InconsistentKeys(_) => cert.unusable(format!(
            "the private key {} belongs to another certificate: set the key of the first certificate in this file",
            key.path.display()
        )),
        Error::InvalidCertificate(why) => cert.unusable(format!(
            "it must be an X.509 version 3 certificate with subject alternative names: {why}"
        )),
        _ => key.unusable("the key is damaged, or is not RSA with 2048 bits or more, ECDSA or Ed25519"),
    })
}

/// Fails if every client would refuse the certificate. Which CAs and names clients expect is not known here.
fn check_own(der: &CertificateDer<'_>) -> Result<(), String> {
    let (_, own) = x509_parser::parse_x509_certificate(der).map_err(|error| error.to_string())?;
    let (from, until) = (own.validity().not_before, own.validity().not_after);
    let now = seconds(UnixTime::now());
    if until.timestamp() < now {
        return Err(format!("the certificate expired on {until}: have a new one signed"));
    }
    if now < from.timestamp() {
        return Err(format!("the certificate is valid from {from}: correct the clock, or wait"));
    }
    match own.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => Err(
            "the certificate is not for servers: have it signed with extendedKeyUsage = serverAuth"
                .into(),
        ),
        _ => Ok(()),
    }
}

/// Each configuration has its own ticket keys and session cache, so no session outlives the files that it was verified with.
fn configure(
    own: &Arc<CertifiedKey>,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .with_client_cert_verifier(verifier.unwrap_or_else(|| Arc::new(NoClientAuth)))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    config.ticketer = Ticketer::new()?;
    Ok(Arc::new(config))
}
