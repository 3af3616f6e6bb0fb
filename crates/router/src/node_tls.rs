//! TLS from a router to the client listeners of nodes.

use std::sync::Arc;

use ringfort_client::Tls;
use ringfort_tls::files::{read_certificates, read_key};
use ringfort_tls::{
    Authorities, Expiry, FileSetting, Findings, Reloadable, ServerTrust, SettingError, Trust,
    alternative_names, explain, router_name,
};
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};

/// The files of TLS to nodes.
#[derive(Clone, Debug)]
pub struct NodeTlsFiles {
    /// The CAs of the certificates that nodes show to clients.
    pub ca: FileSetting,
    /// Further such CAs.
    pub other_ca: Option<FileSetting>,
    /// The router's identity: the peer CA, a certificate that it has signed, and the private key.
    pub own: Option<[FileSetting; 3]>,
    /// Revocation lists of the peer CA.
    pub crl: Option<FileSetting>,
}

/// The result of one reading of the files.
pub(crate) struct NodeTls {
    pub(crate) tls: Tls,
    pub(crate) findings: Findings,
}

impl NodeTlsFiles {
    /// Reads the files as a start does.
    ///
    /// # Errors
    /// A file cannot be used, or nodes would not accept the certificate as that of a router.
    pub fn check(&self) -> Result<Findings, SettingError> {
        self.read().map(|tls| tls.findings)
    }

    pub(crate) fn load(self) -> Result<Reloadable<NodeTls, SettingError>, SettingError> {
        let files = self.authorities().chain(self.own.iter().flatten()).chain(&self.crl);
        Reloadable::new(files.cloned().collect(), move || self.read())
    }

    fn authorities(&self) -> impl Iterator<Item = &FileSetting> {
        std::iter::once(&self.ca).chain(&self.other_ca)
    }

    fn read(&self) -> Result<NodeTls, SettingError> {
        let (mut cas, crl): (Vec<_>, _) = (self.authorities().collect(), self.crl.as_ref());
        let servers = ServerTrust::with_lists(Authorities::read(&cas, crl)?);
        let servers = servers.map_err(|why| crl.unwrap_or(&self.ca).unusable(why))?;
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| self.ca.unusable(explain::error(&error)))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers));
        // A list may be that of the nodes' CA or of the router's.
        cas.extend(self.own.iter().map(|[ca, ..]| ca).filter(|ca| ca.setting != self.ca.setting));
        let mut findings = Authorities::read(&cas, crl)?.findings;
        let config = match &self.own {
            None => builder.with_no_client_auth(),
            Some([ca, cert, key]) => {
                let (trust, chain) = (Trust::required(ca, crl)?, cert.read(read_certificates)?);
                let warning = check_own(&trust, cert, &chain).map_err(|why| cert.unusable(why))?;
                findings.warnings.extend(warning);
                findings.expiries.extend(Expiry::of(cert.setting, &chain));
                builder.with_client_auth_cert(chain, key.read(read_key)?).map_err(|error| {
                    let why = explain::error(&error);
                    key.unusable(format!("it does not fit {}: {why}", cert.setting))
                })?
            }
        };
        Ok(NodeTls { tls: Tls::from_config(config).for_router(), findings })
    }
}

/// Returns a warning, if there is one.
fn check_own(
    trust: &Trust,
    cert: &FileSetting,
    chain: &[CertificateDer<'_>],
) -> Result<Option<String>, String> {
    let own = chain.first().ok_or("it contains no certificate")?;
    if router_name(own).is_none() {
        return Err(format!(
            "it needs the subject alternative name URI:router:NAME, and has {}; `ringfort certs issue --router NAME` creates one",
            alternative_names(own)
        ));
    }
    trust.check_own(cert.setting, chain, UnixTime::now()).map_err(|error| {
        let why = explain::error(&error);
        format!("nodes would refuse it ({why}): have a new one signed by a CA in security.peer_ca")
    })
}
