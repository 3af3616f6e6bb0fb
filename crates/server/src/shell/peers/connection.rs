//! One connection between two nodes, whatever carries it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::tcp_counters::Ends;
use super::tls::{PeerCertificate, PeerTls};

/// A stream of bytes to another node. With TLS, a tunnel has two layers: the session with the other end runs inside the session with
/// the relay.
#[derive(Debug)]
pub(super) enum Connection {
    Tcp(TcpStream),
    Tls(Box<TlsStream<Connection>>),
}

/// Longest message of a handshake.
pub(super) const HELLO_BYTES_MAX: usize = 4 << 10;
/// First byte of a TLS connection: a handshake record. No hello is long enough to begin with it.
pub(super) const TLS_FIRST_BYTE: u8 = 0x16;

/// A connection whose other end has vanished is noticed within this time, whether something is sent on it or not.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A connection that carries nothing is probed this often.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The certificate of the other side, with TLS.
pub(super) fn certificate(connection: &Connection) -> Option<PeerCertificate> {
    match connection {
        Connection::Tcp(_) => None,
        Connection::Tls(tls) => PeerCertificate::of(tls.get_ref().1.peer_certificates()),
    }
}

/// The ends of the TCP connection. `None`: the socket is gone already.
pub(super) fn ends(connection: &Connection) -> Option<Ends> {
    match connection {
        Connection::Tcp(stream) => {
            Some(Ends { local: stream.local_addr().ok()?, remote: stream.peer_addr().ok()? })
        }
        Connection::Tls(stream) => ends(stream.get_ref().0),
    }
}

/// Completes when the certificate of the other side or of the relay is revoked. Without TLS it never does.
pub(super) fn revoked<'a>(
    tls: Option<&'a PeerTls>,
    mut connection: &Connection,
) -> impl Future<Output = ()> + use<'a> {
    let mut chains = Vec::new();
    while let Connection::Tls(stream) = connection {
        let (carrier, session) = stream.get_ref();
        chains.extend(session.peer_certificates().map(<[_]>::to_vec));
        connection = carrier;
    }
    async move {
        match tls {
            Some(tls) => tls.revoked(&chains).await,
            None => std::future::pending().await,
        }
    }
}

/// Makes a connection discard its unsent bytes when it is dropped. The kernel would otherwise deliver them when a broken link works again.
pub(super) fn reset_on_drop(connection: &Connection) {
    match connection {
        // An error means that the socket is gone already.
        Connection::Tcp(stream) => drop(sockopt::set_socket_linger(stream, Some(Duration::ZERO))),
        Connection::Tls(stream) => reset_on_drop(stream.get_ref().0),
    }
}

/// Prepares a socket for frames.
///
/// # Errors
/// The socket is gone already.
pub(super) fn prepare(stream: &TcpStream) -> io::Result<()> {
    // Frames are written whole: waiting for more only delays them.
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, 2)?;
    let silence_ms = u32::try_from(SILENCE_MAX.as_millis()).unwrap_or(u32::MAX);
    Ok(sockopt::set_tcp_user_timeout(stream, silence_ms)?)
}

/// Writes one message behind its length.
pub(super) async fn write_message(
    connection: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> io::Result<()> {
    let too_long = |_| io::Error::new(io::ErrorKind::InvalidInput, "the message is too long");
    let length = u32::try_from(message.len()).map_err(too_long)?;
    let mut bytes = BytesMut::with_capacity(size_of_val(&length) + message.len());
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(message);
    connection.write_all(&bytes).await?;
    connection.flush().await
}

/// Reads one message, and not a byte beyond it. A longer one than this is an error before any of it is read.
pub(super) async fn read_message(
    connection: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<Bytes> {
    let length = usize::try_from(connection.read_u32().await?).unwrap_or(usize::MAX);
    if length > bytes_max {
        let what = format!("a message of {length} bytes came where {bytes_max} are allowed");
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let mut message = BytesMut::zeroed(length);
    connection.read_exact(&mut message).await?;
    Ok(message.freeze())
}

/// Closes a connection behind the last thing said. Linux hands that to the other side even where the other side is still
/// sending, and the connection is reset for it.
pub(super) async fn close(mut connection: impl AsyncWrite + Unpin) {
    // An error means that the other side is gone already.
    drop(connection.shutdown().await);
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    // TLS writes several records with one such call.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
