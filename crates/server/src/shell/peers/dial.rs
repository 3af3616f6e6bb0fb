//! Makes a connection to another node, up to the point where both know each other.

use std::io;
use std::time::Duration;

use prost::Message;
use ringfort_cluster::{DialOutcome, Flaw, Obstacle};
use ringfort_proto::peer::{self as wire, HelloAnswer, Refused, hello_answer::Answer};
use ringfort_types::NodeId;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription as Alert, CertificateError};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::{TlsConnector, TlsStream};

use super::connection::{
    Connection, HELLO_BYTES_MAX, certificate, prepare, read_message, write_message,
};
use super::floor::check_version;
use super::hello::{Hello, RefusalCode, clean};
use super::tls::PeerTls;

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    /// No connection was made.
    #[error("{0}")]
    Connect(io::Error),
    /// No common TLS, or a certificate was not accepted.
    #[error("TLS failed: {0}")]
    Tls(String, Option<Obstacle>),
    /// The other side refuses this node.
    #[error("it refuses this node: {}: {}", .0.code, .0.reason)]
    Refused(Refused),
    /// Another node than expected answers.
    #[error("it is not the node that was expected: {}: {}", .0.code, .0.reason)]
    Unexpected(Refused),
    /// It does not speak this protocol, or ends in the middle of it.
    #[error("{0}")]
    Protocol(String),
    /// It took too long.
    #[error("no answer in time while {0}")]
    TimedOut(&'static str),
    /// No tunnel was opened. Even a refusal inside says nothing about whether the target accepts this node.
    #[error("the relay {0} opens no tunnel: {1}")]
    Relay(NodeId, Box<DialError>),
}

impl DialError {
    /// What the failure says about the node.
    pub(super) fn outcome(&self) -> DialOutcome {
        match self {
            Self::Tls(_, Some(obstacle)) => DialOutcome::Blocked(*obstacle),
            _ => DialOutcome::Failed,
        }
    }

    fn of_tls(error: &io::Error) -> Self {
        Self::Tls(explain(error), tls_error(error).and_then(obstacle))
    }

    /// A connection that broke before it brought an answer.
    pub(super) fn broken(error: &io::Error) -> Self {
        if tls_error(error).is_some() {
            return Self::of_tls(error);
        }
        Self::Protocol(match error.kind() {
            io::ErrorKind::UnexpectedEof => "it closed the connection without an answer".into(),
            io::ErrorKind::InvalidData => "its answer is not that of a Ringfort node".into(),
            _ => format!("the connection broke before the answer: {error}"),
        })
    }
}

/// Whom to reach, and how.
pub(super) struct Dial<'a> {
    pub(super) address: &'a str,
    pub(super) tls: Option<&'a PeerTls>,
    pub(super) hello: &'a Hello,
    /// For all of it.
    pub(super) timeout: Duration,
}

impl Dial<'_> {
    /// Gives the connection and who answered: with TLS, the certificate names that node.
    ///
    /// # Errors
    /// See [`DialError`].
    pub(super) async fn run(self) -> Result<(Connection, Hello), DialError> {
        let (connection, answer, _) = self.run_over(connect(self.address)).await?;
        Ok((connection, answer))
    }

    /// Runs the handshake over a stream that is being opened. Also returns the time between the hello and its answer.
    ///
    /// # Errors
    /// See [`DialError`].
    pub(super) async fn run_over(
        &self,
        opening: impl Future<Output = Result<Connection, DialError>>,
    ) -> Result<(Connection, Hello, Duration), DialError> {
        let deadline = Instant::now() + self.timeout;
        let mut doing = "connecting";
        let steps = async {
            let stream = opening.await?;
            doing = "agreeing on TLS";
            let mut connection = self.secure(stream).await?;
            doing = "waiting for the answer to the hello";
            let sent = Instant::now();
            let answer = self.greet(&mut connection).await?;
            Ok((connection, answer, sent.elapsed()))
        };
        let finished = timeout_at(deadline, steps).await;
        finished.unwrap_or(Err(DialError::TimedOut(doing)))
    }

    async fn secure(&self, stream: Connection) -> Result<Connection, DialError> {
        let Some(tls) = self.tls else {
            return Ok(stream);
        };
        // Not sent, and not checked: certificates name nodes.
        let name = ServerName::try_from("ringfort")
            .map_err(|error| DialError::Tls(error.to_string(), None))?;
        let connected =
            TlsConnector::from(tls.configs().client.clone()).connect(name, stream).await;
        let connection = connected.map_err(|error| DialError::of_tls(&error))?;
        Ok(Connection::Tls(Box::new(TlsStream::from(connection))))
    }

    async fn greet(&self, connection: &mut Connection) -> Result<Hello, DialError> {
        let hello = self.hello.to_wire().encode_to_vec();
        // With TLS 1.3 the refusal of this node's certificate shows only now, and the read returns the reason.
        let written = write_message(connection, &hello).await;
        let answer = read_message(connection, HELLO_BYTES_MAX).await;
        let answer = match (answer, written) {
            (Ok(answer), _) => answer,
            (Err(error), Err(write)) if tls_error(&error).is_none() => {
                return Err(DialError::broken(&write));
            }
            (Err(error), _) => return Err(DialError::broken(&error)),
        };
        let hello = match parse_answer(answer)? {
            Ok(hello) => hello,
            Err(refused) => return Err(DialError::Refused(refused)),
        };
        let hello = Hello::from_wire(&hello).map_err(DialError::Unexpected)?;
        check_certificate(connection, &hello.node_id).map_err(DialError::Unexpected)?;
        check_version(&hello).map_err(DialError::Unexpected)?;
        Ok(hello)
    }
}

/// Opens a TCP connection to `host:port`.
pub(super) async fn connect(address: &str) -> Result<Connection, DialError> {
    let stream = ringfort_dial::connect(address).await.map_err(DialError::Connect)?;
    prepare(&stream).map_err(DialError::Connect)?;
    Ok(Connection::Tcp(stream))
}

/// Whether the other side's certificate, if there is one, names this node.
pub(super) fn check_certificate(connection: &Connection, node_id: &NodeId) -> Result<(), Refused> {
    let Connection::Tls(_) = connection else {
        return Ok(());
    };
    let found = match certificate(connection) {
        Some(certificate) if certificate.names(node_id) => return Ok(()),
        Some(certificate) => certificate.shown(),
        None => "no name".to_owned(),
    };
    Err(RefusalCode::WrongCertificate.because(format_args!(
        "the certificate does not name {node_id}: it needs the subject alternative name DNS:{node_id} or \
         URI:ringfort://node/{node_id}, and has {found}; the common name does not count"
    )))
}

fn parse_answer(answer: bytes::Bytes) -> Result<Result<wire::Hello, Refused>, DialError> {
    let answer = HelloAnswer::decode(answer).ok().and_then(|answer| answer.answer);
    match answer {
        Some(Answer::Accepted(hello)) => Ok(Ok(hello)),
        Some(Answer::Refused(refused)) => {
            Ok(Err(Refused { code: clean(&refused.code), reason: clean(&refused.reason) }))
        }
        None => Err(DialError::Protocol("its answer is not that of a Ringfort node".to_owned())),
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Whose certificate was refused, and why.
fn obstacle(error: &rustls::Error) -> Option<Obstacle> {
    use CertificateError as Why;
    match error {
        rustls::Error::InvalidCertificate(why) => Some(Obstacle::OtherCertificate(match why {
            Why::ExpiredContext { .. } | Why::NotValidYetContext { .. } => Flaw::OutOfDate,
            Why::Revoked => Flaw::Revoked,
            Why::UnknownIssuer | Why::BadSignature => Flaw::UnknownAuthority,
            _ => return None,
        })),
        rustls::Error::AlertReceived(alert) => Some(Obstacle::OwnCertificate(match alert {
            Alert::CertificateExpired => Flaw::OutOfDate,
            Alert::CertificateRevoked => Flaw::Revoked,
            Alert::UnknownCA | Alert::DecryptError => Flaw::UnknownAuthority,
            _ => return None,
        })),
        _ => None,
    }
}

/// An error of a TLS handshake, with what it mostly means.
pub(super) fn explain(error: &io::Error) -> String {
    match tls_error(error) {
        Some(rustls::Error::InvalidMessage(_)) => {
            "the other side does not speak TLS: it may lack security.peer_ca, peer_cert and peer_key"
                .to_owned()
        }
        Some(rustls::Error::AlertReceived(alert)) => {
            let why = ringfort_tls::explain::alert(*alert);
            format!("the other side does not accept this node's certificate ({why})")
        }
        Some(rustls::Error::InvalidCertificate(why)) => {
            let why = ringfort_tls::explain::certificate(why);
            format!("the other side's certificate is not accepted: it {why}")
        }
        _ => ringfort_tls::explain::connection(error),
    }
}
