//! Failed TLS handshakes, with cause and remedy.

use std::error::Error;
use std::io;

use ringfort_tls::explain;
use rustls::{AlertDescription as Alert, CertificateError, InvalidMessage};

/// Who connects. That decides which remedies exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Party {
    Client,
    Router,
}

/// Client and server do not accept each other. The server has read no request, and another attempt would fail in the same way.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Mismatch(String);

impl Mismatch {
    /// The server responded to plain HTTP with a TLS record.
    pub(crate) fn tls_expected() -> Self {
        Self("the server expects TLS at this port: use https://".into())
    }

    /// The credentials would go unencrypted to another machine, although the user has not written `http://`.
    pub(crate) fn scheme_expected() -> Self {
        let text = "the endpoint has no scheme: use https://, or use http:// to send the credentials unencrypted";
        Self(text.into())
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
pub(crate) fn explain(error: io::Error, party: Party) -> io::Error {
    let text = match tls_error(&error) {
        Some(rustls::Error::InvalidCertificate(error)) => of_server_certificate(error, party),
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the server does not use TLS at this port: set security.client_cert on the server, or use http://, which sends the \
             credentials unencrypted".into()
        }
        Some(_) => return explain_alert(error, party),
        // A server that stops or has too many connections does this too, so a retry may succeed.
        None => {
            let text = format!("the TLS handshake was cut off ({error}): check that the server uses TLS at this port");
            return io::Error::new(error.kind(), text);
        }
    };
    Mismatch(text).into()
}

/// Explains that the server refused the client's certificate. With TLS 1.3 a client learns this only from its first read.
pub(crate) fn explain_alert(error: io::Error, party: Party) -> io::Error {
    let Some(rustls::Error::AlertReceived(alert)) = tls_error(&error) else {
        return in_words(error);
    };
    let why = match alert {
        Alert::CertificateRequired => "is missing: give a certificate and its key",
        Alert::CertificateExpired => {
            "has expired or is not valid yet: get a new one, or correct the server's clock"
        }
        Alert::CertificateRevoked => "is revoked: get a new one",
        Alert::UnknownCA | Alert::DecryptError if party == Party::Router => {
            "is not from a CA that the node trusts: get one from a CA in its security.peer_ca"
        }
        Alert::UnknownCA | Alert::DecryptError => {
            "is not from a CA that the server trusts: get one from a CA in its security.client_ca, or see the server's log"
        }
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateUnknown
        | Alert::AccessDenied => {
            "was refused by the server: check that it allows client authentication, and see the server's log"
        }
        _ => return in_words(error),
    };
    let whose = match party {
        Party::Client => "the client certificate",
        Party::Router => "the router's certificate (security.peer_cert)",
    };
    Mismatch(format!("{whose} {why}")).into()
}

/// Replaces the text of an error of TLS.
fn in_words(error: io::Error) -> io::Error {
    match tls_error(&error) {
        Some(cause) => io::Error::new(error.kind(), explain::error(cause)),
        None => error,
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn of_server_certificate(error: &CertificateError, party: Party) -> String {
    use CertificateError as Why;
    let (own, ca) = match party {
        Party::Client => ("client", "--ca on the command line"),
        Party::Router => ("router", "router.nodes_ca"),
    };
    let remedy = match (error, party) {
        (Why::UnknownIssuer | Why::BadSignature, _) => {
            return format!(
                "the server's certificate is not from a CA that this {own} trusts: give the CA of the cluster ({ca})"
            );
        }
        (Why::NotValidForNameContext { .. }, Party::Client) => {
            "connect to a name that it has, or issue a certificate with this subject alternative name"
        }
        (Why::NotValidForNameContext { .. }, Party::Router) => {
            "issue the node a certificate with this name, or use a name that it has in router.nodes and in the node's \
             listen.advertise_client"
        }
        (Why::Expired | Why::ExpiredContext { .. }, _) => {
            "renew it, or correct this machine's clock"
        }
        (Why::NotValidYet | Why::NotValidYetContext { .. }, _) => {
            "correct this machine's clock, or wait"
        }
        _ if explain::is_authority(error) => {
            &format!("if it is self-signed, trust it as the CA ({ca})")
        }
        _ => "have a CA issue a new one for server authentication",
    };
    format!("the server's certificate {}: {remedy}", explain::certificate(error))
}
