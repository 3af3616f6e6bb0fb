//! Failed TLS handshakes, with cause and remedy.

use std::error::Error;
use std::io;

use rustls::{AlertDescription as Alert, CertificateError, InvalidMessage};

/// Client and server do not accept each other. The server has read no request, and another attempt would fail in the same way.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Mismatch(String);

impl Mismatch {
    /// The server responded to plain HTTP with a TLS record.
    pub(crate) fn tls_expected() -> Self {
        Self("the server expects TLS at this port: use https://".into())
    }

    /// Finds the mismatch among the causes of an error.
    pub(crate) fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |&error| error.source())
            .find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }
}

impl From<Mismatch> for io::Error {
    fn from(mismatch: Mismatch) -> Self {
        Self::new(io::ErrorKind::InvalidData, mismatch)
    }
}

/// Explains an error of the handshake.
pub(crate) fn explain(error: io::Error) -> io::Error {
    let text = match tls_error(&error) {
        Some(rustls::Error::InvalidCertificate(error)) => of_server_certificate(error),
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the server does not use TLS at this port: use http://, or set security.client_cert on the server".into()
        }
        Some(_) => return explain_alert(error),
        // A server that stops or has too many connections does this too, so a retry may succeed.
        None => {
            let text = format!("the TLS handshake was cut off ({error}): check that the server uses TLS at this port");
            return io::Error::new(error.kind(), text);
        }
    };
    Mismatch(text).into()
}

/// Explains that the server refused the client's certificate. With TLS 1.3 a client learns this only from its first read.
pub(crate) fn explain_alert(error: io::Error) -> io::Error {
    let Some(rustls::Error::AlertReceived(alert)) = tls_error(&error) else { return error };
    let why = match alert {
        Alert::CertificateRequired => "is missing: give a certificate and its key",
        Alert::CertificateExpired => {
            "has expired or is not valid yet: get a new one, or correct the server's clock"
        }
        Alert::CertificateRevoked => "is revoked: get a new one",
        Alert::UnknownCA | Alert::DecryptError => {
            "is not from a CA that the server trusts: get one from a CA in its security.client_ca"
        }
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateUnknown
        | Alert::AccessDenied => {
            "was refused by the server: check that it allows client authentication, and see the server's log"
        }
        _ => return error,
    };
    Mismatch(format!("the client certificate {why}")).into()
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn of_server_certificate(error: &CertificateError) -> String {
    let why = match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not from a CA that this client trusts: give the CA of the cluster (--ca on the command line)".into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not for {}, but for [{}]: connect to one of these names, or issue a certificate with this one",
            expected.to_str(),
            presented.join(", ").replace(char::is_control, "?"),
        ),
        CertificateError::ExpiredContext { .. } => "has expired: renew it, or correct this machine's clock".into(),
        CertificateError::NotValidYetContext { .. } => "is not valid yet: correct this machine's clock, or wait".into(),
        other => format!("cannot be used ({other}): have a CA issue one for server authentication"),
    };
    format!("the server's certificate {why}")
}
