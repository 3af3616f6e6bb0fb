//! The errors of rustls and webpki in plain words. Their own texts are mostly the names of Rust variants.

use std::io;

use rustls::server::VerifierBuilderError;
use rustls::{
    AlertDescription as Alert, CertRevocationListError, CertificateError, Error, OtherError,
    PeerIncompatible,
};

/// An error of a connection, which may be one of TLS.
#[must_use]
pub fn connection(cause: &io::Error) -> String {
    cause.get_ref().and_then(|inner| inner.downcast_ref()).map_or_else(|| cause.to_string(), error)
}

/// An error of TLS, as a sentence.
#[must_use]
pub fn error(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(why) => return format!("the certificate {}", certificate(why)),
        Error::InvalidCertRevocationList(why) => return format!("a revocation list {}", list(why)),
        Error::AlertReceived(received) => {
            return format!("the other side ended the connection: {}", alert(*received));
        }
        Error::NoCertificatesPresented => "the other side sent no certificate",
        Error::NoApplicationProtocol => "the other side offers neither HTTP/2 nor HTTP/1.1 by ALPN",
        Error::InconsistentKeys(_) => "the private key belongs to another certificate",
        Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
        ) => "the two sides have no version of TLS in common",
        Error::PeerIncompatible(_) => "the two sides have no version or algorithm of TLS in common",
        Error::InvalidMessage(_)
        | Error::InappropriateMessage { .. }
        | Error::InappropriateHandshakeMessage { .. }
        | Error::PeerMisbehaved(_) => "the other side sent something that is not valid TLS",
        other => return other.to_string(),
    }
    .to_owned()
}

/// What is wrong with a certificate, as the rest of a sentence: "has expired".
#[must_use]
pub fn certificate(error: &CertificateError) -> String {
    use CertificateError as Why;
    match error {
        Why::Expired | Why::ExpiredContext { .. } => "has expired",
        Why::NotValidYet | Why::NotValidYetContext { .. } => "is not valid yet",
        Why::Revoked => "is revoked",
        Why::UnknownRevocationStatus => "is from a CA whose revocation list is missing",
        Why::UnknownIssuer | Why::BadSignature => "is not signed by a trusted CA",
        Why::BadEncoding => "is damaged",
        Why::InvalidPurpose | Why::InvalidPurposeContext { .. } => {
            "has an extended key usage that does not allow this use"
        }
        Why::UnsupportedSignatureAlgorithmContext { .. }
        | Why::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm, such as SHA-1"
        }
        Why::NotValidForNameContext { expected, presented } => {
            let names: Vec<_> = presented.iter().filter_map(|name| host(name)).collect();
            let names = names.join(", ").replace(char::is_control, "?");
            return match names.is_empty() {
                true => format!("is not for {}: it names no host", expected.to_str()),
                false => format!("is not for {}, but for [{names}]", expected.to_str()),
            };
        }
        Why::Other(OtherError(other)) => other.downcast_ref().map_or("is invalid", of_webpki),
        _ => "is invalid",
    }
    .to_owned()
}

/// Whether a certificate was refused because it is marked as that of a CA.
#[must_use]
pub fn is_authority(error: &CertificateError) -> bool {
    matches!(error, CertificateError::Other(OtherError(other))
        if matches!(other.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)))
}

/// The reason that the other side has given for ending a connection.
#[must_use]
pub fn alert(alert: Alert) -> String {
    match alert {
        Alert::CertificateRequired => "a certificate is required",
        Alert::CertificateExpired => "the certificate has expired or is not valid yet",
        Alert::CertificateRevoked => "the certificate is revoked",
        Alert::UnknownCA => "the certificate is not from a trusted CA",
        Alert::DecryptError => "a signature is wrong",
        Alert::BadCertificate | Alert::UnsupportedCertificate | Alert::CertificateUnknown => {
            "the certificate is not accepted"
        }
        Alert::ProtocolVersion => "no version of TLS is common to both",
        Alert::HandshakeFailure | Alert::InsufficientSecurity => "no algorithm is common to both",
        other => return format!("TLS alert {}", u8::from(other)),
    }
    .to_owned()
}

/// Why no verifier can be made of CAs and lists.
pub(crate) fn files(error: &VerifierBuilderError) -> String {
    match error {
        VerifierBuilderError::InvalidCrl(why) => format!("a revocation list {}", list(why)),
        _ => "it contains no CA".to_owned(),
    }
}

fn list(error: &CertRevocationListError) -> &'static str {
    use CertRevocationListError as Why;
    match error {
        Why::BadSignature => "is not signed by the CA with its name",
        Why::IssuerInvalidForCrl => "is from a CA whose key usage lacks cRLSign",
        Why::UnsupportedDeltaCrl => "is a delta list: use the complete list of the CA",
        Why::UnsupportedIndirectCrl => "is an indirect list: use a list that the CA signs itself",
        Why::UnsupportedCriticalExtension => "has a critical extension that is not supported",
        Why::UnsupportedSignatureAlgorithmContext { .. }
        | Why::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm, such as SHA-1"
        }
        Why::Other(_) => "has a scope that is not supported: use the complete list of the CA",
        _ => "is damaged, or lacks its next update or its CRL number",
    }
}

fn of_webpki(error: &webpki::Error) -> &'static str {
    use webpki::Error as Why;
    match error {
        Why::CaUsedAsEndEntity => "is marked as a CA (basicConstraints = CA:TRUE)",
        Why::EndEntityUsedAsCa => "is signed by a certificate that is not a CA",
        Why::UnsupportedCertVersion => "does not have X.509 version 3",
        Why::UnsupportedCriticalExtension => "has a critical extension that is not supported",
        Why::NameConstraintViolation => "has a name that its CA may not certify",
        Why::PathLenConstraintViolated | Why::MaximumPathDepthExceeded => {
            "has too many intermediate CAs"
        }
        _ => "is malformed",
    }
}

/// The host in `DnsName("a")` or `IpAddress(192.0.2.1)`, as webpki lists the names of a certificate.
fn host(name: &str) -> Option<&str> {
    let inner = name.strip_prefix("DnsName(").or_else(|| name.strip_prefix("IpAddress("))?;
    Some(inner.strip_suffix(')')?.trim_matches('"'))
}
