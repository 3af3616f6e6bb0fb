//! TLS from a router to the client listeners of nodes.

use std::sync::Arc;

use ringfort_client::Tls;
use ringfort_tls::files::{read_certificates, read_key, read_revocation_lists};
use ringfort_tls::{
    Expiry, FileSetting, Reloadable, SettingError, Trust, alternative_names, router_name,
};
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{ClientConfig, RootCertStore};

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
    pub(crate) expiries: Vec<Expiry>,
}

impl NodeTlsFiles {
    /// Reads the files as a start does.
    ///
    /// # Errors
    /// A file cannot be used, or nodes would not accept the certificate as that of a router.
    pub fn check(&self) -> Result<(), SettingError> {
        self.read().map(drop)
    }

    pub(crate) fn load(self) -> Result<Reloadable<NodeTls, SettingError>, SettingError> {
        let files = self.authorities().chain(self.own.iter().flatten()).chain(&self.crl);
        Reloadable::new(files.cloned().collect(), move || self.read())
    }

    fn authorities(&self) -> impl Iterator<Item = &FileSetting> {
        std::iter::once(&self.ca).chain(&self.other_ca)
    }

    fn read(&self) -> Result<NodeTls, SettingError> {
        let mut expiries = Vec::new();
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| self.ca.unusable(error.to_string()))?
            .with_webpki_verifier(self.verifier(&mut expiries)?);
        let Some([ca, cert, key]) = &self.own else {
            return Ok(NodeTls { tls: Tls::from_config(builder.with_no_client_auth()), expiries });
        };
        let (trust, chain) =
            (Trust::required(ca, self.crl.as_ref())?, cert.read(read_certificates)?);
        check_own(&trust, &chain).map_err(|why| cert.unusable(why))?;
        expiries.extend(trust.expiries.into_iter().chain(Expiry::of(cert.setting, &chain)));
        let config = builder.with_client_auth_cert(chain, key.read(read_key)?);
        let config = config
            .map_err(|error| key.unusable(format!("it does not fit {}: {error}", cert.setting)))?;
        Ok(NodeTls { tls: Tls::from_config(config), expiries })
    }

    fn verifier(
        &self,
        expiries: &mut Vec<Expiry>,
    ) -> Result<Arc<WebPkiServerVerifier>, SettingError> {
        let mut roots = RootCertStore::empty();
        for ca in self.authorities() {
            let trust = Trust::required(ca, None)?;
            roots.extend(trust.roots.roots.iter().cloned());
            expiries.extend(trust.expiries);
        }
        let lists = self.crl.as_ref().map(|crl| crl.read(read_revocation_lists)).transpose()?;
        WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::new(default_provider()))
            .with_crls(lists.unwrap_or_default())
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| self.crl.as_ref().unwrap_or(&self.ca).unusable(error.to_string()))
    }
}

fn check_own(trust: &Trust, chain: &[CertificateDer<'_>]) -> Result<(), String> {
    let (own, intermediates) = chain.split_first().ok_or("it contains no certificate")?;
    if router_name(own).is_none() {
        return Err(format!(
            "it needs the subject alternative name URI:router:NAME, and has {}; `ringfort certs issue --router NAME` creates one",
            alternative_names(own)
        ));
    }
    let verified = trust.verifier.verify_client_cert(own, intermediates, UnixTime::now());
    verified.map(drop).map_err(|error| {
        format!(
            "nodes would refuse it ({error}): have a new one signed by a CA in security.peer_ca"
        )
    })
}
