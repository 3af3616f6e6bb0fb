//! What is known about a client before its first request: its address and, after a TLS handshake, its certificate.

use std::sync::Arc;
use std::time::Instant;

use ringfort_auth::{Peer, PeerCertificate};
use ringfort_tls::{Accepted, Acceptor, CertificateId, ClientCertificate, HandshakeError};
use rustls::pki_types::UnixTime;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::log_throttle::LogThrottle;

/// The encrypted bytes that wait for a slow reader: one record of TLS. Unlike an answer, they cannot be shared with other readers. The
/// library's default is four times as much.
const UNSENT_BYTES_MAX: usize = 16 << 10;

static FAILED: LogThrottle = LogThrottle::new();
static REFUSED: LogThrottle = LogThrottle::new();

/// The client of a connection, without a certificate.
pub fn peer_of(stream: &TcpStream) -> Peer {
    // There is no address if the client is gone already.
    let address = stream.peer_addr().ok().map(|address| address.ip().to_canonical());
    Peer { address, certificate: None }
}

/// Performs the handshake. If it fails, logs the reason and returns `None`.
pub async fn handshake(
    acceptor: &Acceptor,
    stream: TcpStream,
) -> Option<(Box<TlsStream<TcpStream>>, Peer)> {
    let peer = peer_of(&stream);
    // Boxed: its state is large, and not needed for the rest of the connection.
    let accepted = Box::pin(acceptor.accept(stream)).await;
    let Accepted { mut stream, certificate } =
        accepted.inspect_err(|error| log(&peer, error)).ok()?;
    stream.get_mut().1.set_buffer_limit(Some(UNSENT_BYTES_MAX));
    let certificate = certificate.map(|one| Box::new(Presented(one)) as Box<dyn PeerCertificate>);
    Some((Box::new(stream), Peer { certificate, ..peer }))
}

#[derive(Debug)]
struct Presented(ClientCertificate);

impl PeerCertificate for Presented {
    fn user(&self) -> Result<Arc<str>, String> {
        self.0.user(UnixTime::now())
    }

    fn router(&self) -> Option<Arc<str>> {
        self.0.router(UnixTime::now)
    }

    fn path(&self) -> Vec<u64> {
        self.0.path().into_iter().map(|id| id.0).collect()
    }

    fn is_user_revoked(&self, id: u64) -> bool {
        self.0.is_user_revoked(CertificateId(id))
    }
}

fn log(peer: &Peer, error: &HandshakeError) {
    let address = peer.address.map(tracing::field::display);
    tracing::debug!(address, "a connection ended before its first request: {error}");
    match error {
        HandshakeError::Unused => {}
        HandshakeError::Certificate(_) => {
            if let Some(suppressed) = REFUSED.due(Instant::now()) {
                tracing::warn!(target: "audit", address, suppressed, "a connection was refused: {error}");
            }
        }
        _ => {
            if let Some(suppressed) = FAILED.due(Instant::now()) {
                tracing::warn!(
                    address,
                    suppressed,
                    "a TLS handshake with a client failed: {error}"
                );
            }
        }
    }
}
