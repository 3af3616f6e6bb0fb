//! The verifier of clients' certificates. Nodes and routers are clients too.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::KeyUsage;

use crate::authorities::Authorities;
use crate::explain;
use crate::findings::Findings;
use crate::ids::CertificateId;
use crate::revocation::Revocation;
use crate::setting::{FileSetting, SettingError};

/// CAs with their revocation lists. Checks a chain for client authentication.
#[derive(Debug)]
pub struct Trust {
    /// The CAs, also revoked ones.
    pub roots: Arc<RootCertStore>,
    /// What the operator should know about the files.
    pub findings: Findings,
    webpki: Arc<dyn ClientCertVerifier>,
    revocation: Revocation,
    /// A chain is refused unless a list is about it.
    needs_list: bool,
}

impl Trust {
    /// Reads the files of nodes and routers. A client without a certificate is refused.
    ///
    /// Lists that match nothing only cause a warning: refusing all nodes would stop the cluster.
    ///
    /// # Errors
    /// A file cannot be used, or a list does not fit its CA.
    pub fn required(ca: &FileSetting, crl: Option<&FileSetting>) -> Result<Self, SettingError> {
        Self::read(ca, crl, true)
    }

    /// Reads the files of users. A client without a certificate is accepted. If the lists match nothing, they are probably the wrong
    /// ones, and any certificate may be revoked.
    pub(crate) fn optional(
        ca: &FileSetting,
        crl: Option<&FileSetting>,
    ) -> Result<Self, SettingError> {
        let mut trust = Self::read(ca, crl, false)?;
        if let Some(crl) = crl.filter(|_| trust.revocation.matches_nothing) {
            trust.needs_list = true;
            trust.findings.warnings.push(format!(
                "no list in {} matches a CA in {}, so client certificates without a list are refused: correct either file, also on routers",
                crl.setting, ca.setting
            ));
        }
        Ok(trust)
    }

    /// Checks the chain of this process. Returns a warning if it is revoked in a way that does not prevent a start.
    ///
    /// # Errors
    /// The chain is invalid, or the list of its CA revokes it.
    pub fn check_own(
        &self,
        setting: &str,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Option<String>, Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.webpki.verify_client_cert(own, intermediates, now)?;
        Ok(self.verify(own, intermediates, now).is_err().then(|| {
            format!("{setting} or its CA is revoked, so nodes refuse it: have a new one signed")
        }))
    }

    /// Verifies a chain. Returns the certificates that the trust in it depends on.
    pub(crate) fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Vec<CertificateId>, Error> {
        self.webpki.verify_client_cert(own, intermediates, now)?;
        let path = self.revocation.path(own, intermediates, now, KeyUsage::client_auth())?;
        if self.needs_list && !self.revocation.covers(&path) {
            return Err(CertificateError::UnknownRevocationStatus.into());
        }
        Ok(path.iter().map(|link| link.id).collect())
    }

    pub(crate) fn revokes(&self, id: CertificateId) -> bool {
        self.revocation.contains(id)
    }

    fn read(
        ca: &FileSetting,
        crl: Option<&FileSetting>,
        is_mandatory: bool,
    ) -> Result<Self, SettingError> {
        let (authorities, blamed) = (Authorities::read(&[ca], crl)?, crl.unwrap_or(ca));
        authorities.check_lists().map_err(|why| blamed.unusable(why))?;
        let Authorities { roots, lists, revocation, findings, .. } = authorities;
        let provider = Arc::new(default_provider());
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider)
            .with_crls(lists)
            .allow_unknown_revocation_status();
        let builder = if is_mandatory { builder } else { builder.allow_unauthenticated() };
        let webpki = builder.build().map_err(|error| blamed.unusable(explain::files(&error)))?;
        Ok(Self { roots, findings, webpki, revocation, needs_list: false })
    }
}

impl ClientCertVerifier for Trust {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.revocation.has_entries() && !self.needs_list {
            return self.webpki.verify_client_cert(own, intermediates, now);
        }
        self.verify(own, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
