//! The verifier of servers' certificates.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and webpki refuses a CA as a server. Such a certificate is accepted
//! here if it is itself in the CA file, as curl accepts it. Its key could sign any other certificate anyway.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::KeyUsage;

use crate::authorities::Authorities;
use crate::expiry::seconds;
use crate::explain;
use crate::ids::CertificateId;
use crate::revocation::Revocation;

/// Checks a chain for server authentication, and the server's name.
#[derive(Debug)]
pub struct ServerTrust {
    webpki: Arc<WebPkiServerVerifier>,
    certificates: Vec<CertificateDer<'static>>,
    /// `None`: no certificate is revoked.
    revocation: Option<Revocation>,
}

impl ServerTrust {
    /// Trusts CAs without revocation lists. `roots` is made of the `certificates`.
    ///
    /// # Errors
    /// There is no CA.
    pub fn new(
        roots: RootCertStore,
        certificates: Vec<CertificateDer<'static>>,
    ) -> Result<Self, String> {
        let builder =
            WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::new(default_provider()));
        Ok(Self {
            webpki: builder.build().map_err(|error| explain::files(&error))?,
            certificates,
            revocation: None,
        })
    }

    /// Trusts CAs with their lists.
    ///
    /// # Errors
    /// A list cannot be used.
    pub fn with_lists(authorities: Authorities) -> Result<Self, String> {
        let Authorities { certificates, roots, lists, revocation, .. } = authorities;
        let builder = WebPkiServerVerifier::builder_with_provider(roots, default_provider().into());
        let webpki = builder.with_crls(lists).allow_unknown_revocation_status().build();
        let revocation = revocation.has_entries().then_some(revocation);
        Ok(Self {
            webpki: webpki.map_err(|error| explain::files(&error))?,
            certificates,
            revocation,
        })
    }

    /// Checks a certificate that is trusted as it is.
    fn verify_listed(
        &self,
        own: &CertificateDer<'_>,
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (_, parsed) =
            x509_parser::parse_x509_certificate(own).map_err(|_| CertificateError::BadEncoding)?;
        let (validity, id) = (parsed.validity(), CertificateId::of(&parsed));
        let usage = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
        let problem = if seconds(now) < validity.not_before.timestamp() {
            CertificateError::NotValidYet
        } else if validity.not_after.timestamp() < seconds(now) {
            CertificateError::Expired
        } else if usage.is_some_and(|usage| !usage.value.server_auth) {
            CertificateError::InvalidPurpose
        } else if self.revocation.as_ref().is_some_and(|revocation| revocation.contains(id)) {
            CertificateError::Revoked
        } else {
            return verify_server_name(&ParsedCertificate::try_from(own)?, name);
        };
        Err(problem.into())
    }
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.webpki.verify_server_cert(own, intermediates, name, ocsp_response, now) {
            Err(Error::InvalidCertificate(why))
                if explain::is_authority(&why) && self.certificates.iter().any(|ca| ca == own) =>
            {
                self.verify_listed(own, name, now)?;
            }
            Err(error) => return Err(error),
            Ok(_) => {
                if let Some(revocation) = &self.revocation {
                    revocation.path(own, intermediates, now, KeyUsage::server_auth())?;
                }
            }
        }
        Ok(ServerCertVerified::assertion())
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
