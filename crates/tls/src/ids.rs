//! The ids by which revocation lists, CAs and certificates are matched.
//!
//! Names are compared as OpenSSL compares them: the type of a string, the case of ASCII letters and repeated spaces do not count (see
//! also RFC 5280, section 7.1). A collision of two ids can only refuse a certificate.
//!
//! Routers send the ids of certificates to nodes, so their computation must not change.

use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::num_bigint::BigUint;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A hash of a distinguished name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct NameId(u64);

/// A hash of the issuer and the serial number of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CertificateId(pub u64);

impl NameId {
    pub(crate) fn of(name: &X509Name<'_>) -> Self {
        Self(name.iter().fold(0, |hash, part| {
            // The attributes of one part have no order.
            let attributes = part.iter().map(attribute_hash).fold(0, u64::wrapping_add);
            xxh3_64_with_seed(&attributes.to_be_bytes(), hash)
        }))
    }
}

impl CertificateId {
    pub(crate) fn new(issuer: NameId, serial: &BigUint) -> Self {
        Self(xxh3_64_with_seed(&serial.to_bytes_be(), issuer.0))
    }

    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Self {
        let issuer = NameId::of(certificate.issuer());
        // No list revokes a root (RFC 5280, section 6.1), and it may have given its own serial number to another certificate.
        let issuer = if is_root(certificate) { NameId(!issuer.0) } else { issuer };
        Self::new(issuer, &certificate.serial)
    }
}

/// Whether a certificate is that of a CA which has issued it itself.
pub(crate) fn is_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca() && certificate.subject().as_raw() == certificate.issuer().as_raw()
}

fn attribute_hash(attribute: &AttributeTypeAndValue<'_>) -> u64 {
    let bytes = attribute.as_slice();
    let wide = |width| -> String {
        let code = |unit: &[u8]| unit.iter().fold(0, |code, byte| (code << 8) | u32::from(*byte));
        bytes.chunks(width).map(code).filter_map(char::from_u32).collect()
    };
    let text = match attribute.attr_value().tag() {
        Tag::T61String => wide(1),
        Tag::BmpString => wide(2),
        Tag::UniversalString => wide(4),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    let text = text.split_ascii_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
    xxh3_64_with_seed(text.as_bytes(), xxh3_64_with_seed(attribute.attr_type().as_bytes(), 0))
}
