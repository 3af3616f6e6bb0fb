//! The TLS configuration of listeners for HTTP, made from files.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::{Ticketer, default_provider};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{Error, ServerConfig};
use x509_parser::extensions::GeneralName;

use crate::expiry::{Expiry, seconds};
use crate::explain;
use crate::files::{read_certificates, read_key};
use crate::findings::Findings;
use crate::reload::Reloadable;
use crate::routers::{RouterTrust, UsersAndRouters};
use crate::setting::{FileSetting, SettingError};
use crate::trust::Trust;
use crate::validity::Validity;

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
    pub(crate) users: Option<Arc<Trust>>,
    pub(crate) routers: Option<RouterTrust>,
    /// What the operator should know about the files.
    pub findings: Findings,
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
        let users = trust.map(Arc::new);
        let mut findings = users.as_ref().map_or_default(|trust| trust.findings.clone());
        findings.expiries.extend(Expiry::of(cert.setting, &own.cert));
        findings.validity = Validity::for_clients(&own.cert);
        findings.warnings.extend(own.cert.iter().take(1).flat_map(|own| doubts(cert.setting, own)));
        let config = |verifier| {
            configure(&own, verifier).map_err(|error| cert.unusable(explain::error(&error)))
        };
        let of_handshakes = match routers.clone() {
            Some(routers) => Some(Arc::new(UsersAndRouters::new(users.clone(), routers)) as _),
            None => users.clone().map(|users| users as _),
        };
        let (requesting, not_requesting) = (config(of_handshakes)?, config(None)?);
        Ok(Self { requesting, not_requesting, users, routers, findings })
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
            "the certificate {}: have one signed with version 3 and subject alternative names",
            explain::certificate(&why)
        )),
        _ => key.unusable("the key is damaged, or is not RSA with 2048 bits or more, ECDSA or Ed25519"),
    })
}

/// Fails if every client would refuse the certificate. Which CAs and names clients expect is not known here.
fn check_own(der: &CertificateDer<'_>) -> Result<(), String> {
    let (_, own) = x509_parser::parse_x509_certificate(der).map_err(|_| "it is damaged")?;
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

/// What some clients would refuse: curl accepts more than the command line and routers do.
fn doubts(setting: &str, der: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, own)) = x509_parser::parse_x509_certificate(der) else { return Vec::new() };
    let names = own.subject_alternative_name().ok().flatten();
    let mut names = names.iter().flat_map(|names| &names.value.general_names);
    let mut doubts = Vec::new();
    if !names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_))) {
        doubts.push(format!(
            "{setting} names no host, so the command line and routers refuse it: the common name does not count. Create it with \
             `-addext subjectAltName=DNS:HOST`, or with `ringfort certs`"
        ));
    }
    if own.is_ca() && own.subject().as_raw() != own.issuer().as_raw() {
        doubts.push(format!(
            "{setting} is marked as a CA, so the command line and routers refuse it: have it signed with basicConstraints = CA:FALSE"
        ));
    }
    doubts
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
