//! Certificates for the nodes and clients of a test, as PEM files.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
pub use rcgen::{CertificateParams, SanType};
use tempfile::TempDir;

use crate::ServerOptions;

/// A certificate authority. Its files are deleted with it.
#[derive(Debug)]
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: TempDir,
    signed: AtomicU64,
}

/// The files for one node or client.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    /// The authority's certificate.
    pub ca: PathBuf,
    /// The node's certificate.
    pub cert: PathBuf,
    /// The node's private key.
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Configures a server to show this certificate to clients, and to accept client certificates of its authority. See also
    /// [`ServerOptions::client_tls`].
    #[must_use]
    pub fn serve_clients(&self, options: ServerOptions) -> ServerOptions {
        options
            .set("security.client_ca", &self.ca.display().to_string())
            .set("security.client_cert", &self.cert.display().to_string())
            .set("security.client_key", &self.key.display().to_string())
    }

    /// Configures a server to use these files between nodes.
    #[must_use]
    pub fn apply(&self, options: ServerOptions) -> ServerOptions {
        options
            .set("security.peer_ca", &self.ca.display().to_string())
            .set("security.peer_cert", &self.cert.display().to_string())
            .set("security.peer_key", &self.key.display().to_string())
    }
}

impl Authority {
    /// Creates an authority.
    ///
    /// # Errors
    /// A key or a file cannot be created.
    pub fn new() -> Result<Self> {
        let mut params = CertificateParams::new([])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let dir = tempfile::tempdir()?;
        // Revocation lists find their authority by its name, so each has another one.
        params.distinguished_name.push(DnType::CommonName, dir.path().display().to_string());
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        std::fs::write(dir.path().join("ca.pem"), issuer.pem())?;
        Ok(Self { issuer, dir, signed: AtomicU64::new(0) })
    }

    /// The authority's certificate as PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Signs a certificate with the node's id as a DNS name.
    ///
    /// # Errors
    /// See [`Self::sign`].
    pub fn sign_node(&self, node_id: &str) -> Result<CertificateFiles> {
        self.sign(vec![SanType::DnsName(node_id.try_into()?)], |_| {})
    }

    /// Signs a certificate for a server at `localhost` and 127.0.0.1.
    ///
    /// # Errors
    /// See [`Self::sign`].
    pub fn sign_server(&self) -> Result<CertificateFiles> {
        let address = SanType::IpAddress([127, 0, 0, 1].into());
        self.sign(vec![SanType::DnsName("localhost".try_into()?), address], |_| {})
    }

    /// Signs a certificate with the URI `user:NAME`.
    ///
    /// # Errors
    /// See [`Self::sign`].
    pub fn sign_user(&self, name: &str) -> Result<CertificateFiles> {
        self.sign(vec![SanType::URI(format!("user:{name}").try_into()?)], |_| {})
    }

    /// Signs a certificate with the URI `router:NAME`.
    ///
    /// # Errors
    /// See [`Self::sign`].
    pub fn sign_router(&self, name: &str) -> Result<CertificateFiles> {
        self.sign(vec![SanType::URI(format!("router:{name}").try_into()?)], |_| {})
    }

    /// A list that revokes these certificates, as PEM.
    ///
    /// # Errors
    /// The files are not those that [`Self::sign`] returned, or the list cannot be signed.
    pub fn revocation_list(&self, revoked: &[&CertificateFiles]) -> Result<String> {
        let this_update = date_time_ymd(2020, 1, 1);
        let entry = |files: &&CertificateFiles| {
            // A file is named after its serial number.
            let name = files.cert.file_stem().context("no file name")?.to_string_lossy();
            Ok(RevokedCertParams {
                serial_number: name.parse::<u64>()?.into(),
                revocation_time: this_update,
                reason_code: None,
                invalidity_date: None,
            })
        };
        let params = CertificateRevocationListParams {
            this_update,
            next_update: date_time_ymd(4000, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect::<Result<_>>()?,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(params.signed_by(&self.issuer)?.pem()?)
    }

    /// Signs a certificate with these names. `change` can modify its other properties.
    ///
    /// # Errors
    /// The certificate cannot be created or written.
    pub fn sign(
        &self,
        names: Vec<SanType>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Result<CertificateFiles> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new([])?;
        params.subject_alt_names = names;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let number = self.signed.fetch_add(1, Ordering::Relaxed) + 1;
        params.serial_number = Some(number.into());
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer)?;
        let path = |name: &str| self.dir.path().join(name);
        let (cert, private) = (path(&format!("{number}.pem")), path(&format!("{number}.key")));
        std::fs::write(&cert, certificate.pem())?;
        std::fs::write(&private, key.serialize_pem())?;
        Ok(CertificateFiles { ca: path("ca.pem"), cert, key: private })
    }
}
