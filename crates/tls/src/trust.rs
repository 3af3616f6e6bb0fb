//! The CAs and revocation lists by which certificates of the other side are judged.
//!
//! A CA without a list has revoked nothing. A list that is past its next update still counts, and causes a warning: refusing every
//! certificate would turn a late renewal into an outage.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientCertVerifierBuilder, WebPkiClientVerifier};
use x509_parser::certificate::X509Certificate;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::expiry::{Expiry, Period};
use crate::files::{read_certificates, read_revocation_lists};
use crate::setting::{FileSetting, SettingError};

/// CAs with their revocation lists.
#[derive(Debug)]
pub struct Trust {
    /// The CAs.
    pub roots: Arc<RootCertStore>,
    /// Checks a chain for client authentication, including revocation.
    pub verifier: Arc<dyn ClientCertVerifier>,
    /// The expiry of each file.
    pub expiries: Vec<Expiry>,
}

impl Trust {
    /// Reads the files. The verifier refuses a client without a certificate.
    ///
    /// # Errors
    /// A file cannot be used, or a list does not fit its CA.
    pub fn required(ca: &FileSetting, crl: Option<&FileSetting>) -> Result<Self, SettingError> {
        Self::read(ca, crl, |builder| builder)
    }

    /// Like [`Self::required`], but the verifier accepts a client without a certificate.
    pub(crate) fn optional(
        ca: &FileSetting,
        crl: Option<&FileSetting>,
    ) -> Result<Self, SettingError> {
        Self::read(ca, crl, ClientCertVerifierBuilder::allow_unauthenticated)
    }

    fn read(
        ca: &FileSetting,
        crl: Option<&FileSetting>,
        adjust: fn(ClientCertVerifierBuilder) -> ClientCertVerifierBuilder,
    ) -> Result<Self, SettingError> {
        let authorities = ca.read(read_certificates)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| ca.unusable(error.to_string()))?;
        }
        let roots = Arc::new(roots);
        let mut expiries = Vec::from_iter(Expiry::of(ca.setting, &authorities));
        let provider = Arc::new(default_provider());
        let mut builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider);
        if let Some(crl) = crl {
            let lists = crl.read(read_revocation_lists)?;
            let periods = check_lists(&lists, &authorities).map_err(|why| crl.unusable(why))?;
            expiries.extend(Expiry::first(crl.setting, periods.into_iter()));
            builder = builder.with_crls(lists).allow_unknown_revocation_status();
        }
        let verifier = adjust(builder).build();
        let verifier = verifier.map_err(|error| crl.unwrap_or(ca).unusable(error.to_string()))?;
        Ok(Self { roots, verifier, expiries })
    }
}

/// Returns the periods of the lists. A handshake takes the first list with the issuer's name, and fails if its signature is wrong.
/// So a second list would be ignored, and a list of another CA with the same name would lock out every certificate.
fn check_lists(
    lists: &[CertificateRevocationListDer<'_>],
    authorities: &[CertificateDer<'_>],
) -> Result<Vec<Period>, String> {
    // They were parsed when they were read.
    let parsed = authorities.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    let authorities: Vec<_> = parsed.map(|(_, authority)| authority).collect();
    let (mut issuers, mut periods) = (Vec::new(), Vec::new());
    for der in lists {
        let (_, list) = x509_parser::parse_x509_crl(der)
            .map_err(|error| format!("a revocation list is damaged: {error}"))?;
        let issuer = list.tbs_cert_list.issuer.clone();
        if list.version().is_none() {
            return Err(format!(
                "the list of {issuer} has version 1: create it with a CRL number (`crlnumber` in openssl.cnf)"
            ));
        }
        if issuers.contains(&issuer) {
            return Err(format!("it has two lists of {issuer}: keep only the newest"));
        }
        for authority in authorities.iter().filter(|ca| ca.subject().as_raw() == issuer.as_raw()) {
            check_signer(&list, authority)?;
        }
        issuers.push(issuer);
        let from = list.last_update().timestamp();
        periods.extend(list.next_update().map(|next| Period { from, until: next.timestamp() }));
    }
    Ok(periods)
}

fn check_signer(
    list: &CertificateRevocationList<'_>,
    authority: &X509Certificate<'_>,
) -> Result<(), String> {
    let name = authority.subject();
    if matches!(authority.key_usage(), Ok(Some(usage)) if !usage.value.crl_sign()) {
        return Err(format!("the CA {name} may not sign lists: its key usage lacks cRLSign"));
    }
    let key = &authority.public_key().subject_public_key.data;
    let (signed, signature) = (list.tbs_cert_list.as_ref(), &list.signature_value.data);
    let algorithms = default_provider().signature_verification_algorithms.all;
    if algorithms.iter().any(|one| one.verify_signature(key, signed, signature).is_ok()) {
        return Ok(());
    }
    Err(format!(
        "the CA {name} did not sign the list with its name: use a list of that CA, and give each CA a name of its own"
    ))
}
