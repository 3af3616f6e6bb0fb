//! The revocation lists of one file, and the checks of their form.

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateRevocationListDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT;
use x509_parser::revocation_list::CertificateRevocationList;

/// Parses the lists of a file.
pub(crate) fn parse<'a>(
    lists: &'a [CertificateRevocationListDer<'_>],
) -> Result<Vec<CertificateRevocationList<'a>>, &'static str> {
    // The parser's errors are not written for people.
    let parsed = lists.iter().map(|der| x509_parser::parse_x509_crl(der).ok());
    let parsed: Option<_> = parsed.map(|parsed| Some(parsed?.1)).collect();
    parsed.ok_or("a revocation list is damaged")
}

/// Fails for lists that are ambiguous, or that would lock out every certificate of a CA: a handshake fails if a list with the
/// issuer's name has a wrong signature.
pub(crate) fn check(
    lists: &[CertificateRevocationList<'_>],
    authorities: &[X509Certificate<'_>],
) -> Result<(), String> {
    let mut scopes = Vec::new();
    for list in lists {
        let issuer = list.issuer();
        if list.version().is_none() {
            return Err(format!(
                "the list of {issuer} has version 1: create it with a CRL number (`crlnumber` in openssl.cnf)"
            ));
        }
        // A CA may divide its entries among several distribution points.
        let point = list.tbs_cert_list.find_extension(&OID_X509_EXT_ISSUER_DISTRIBUTION_POINT);
        let scope = (issuer.as_raw(), point.map(|point| point.value));
        if scopes.contains(&scope) {
            return Err(format!("it has two lists of {issuer}: keep only the newest"));
        }
        scopes.push(scope);
        for authority in authorities.iter().filter(|ca| ca.subject().as_raw() == issuer.as_raw()) {
            check_signer(list, authority)?;
        }
    }
    Ok(())
}

/// Whether the key of a CA has signed a list.
pub(crate) fn is_signed_by(
    list: &CertificateRevocationList<'_>,
    authority: &X509Certificate<'_>,
) -> bool {
    let key = &authority.public_key().subject_public_key.data;
    let (signed, signature) = (list.tbs_cert_list.as_ref(), &list.signature_value.data);
    let algorithms = default_provider().signature_verification_algorithms.all;
    algorithms.iter().any(|one| one.verify_signature(key, signed, signature).is_ok())
}

fn check_signer(
    list: &CertificateRevocationList<'_>,
    authority: &X509Certificate<'_>,
) -> Result<(), String> {
    let name = authority.subject();
    if matches!(authority.key_usage(), Ok(Some(usage)) if !usage.value.crl_sign()) {
        return Err(format!("the CA {name} may not sign lists: its key usage lacks cRLSign"));
    }
    if is_signed_by(list, authority) {
        return Ok(());
    }
    Err(format!(
        "the CA {name} did not sign the list with its name: use a list of that CA, and give each CA a name of its own"
    ))
}
