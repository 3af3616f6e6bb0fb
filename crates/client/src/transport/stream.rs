//! A connection to an endpoint, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::endpoint::Endpoint;
use crate::handshake::{self, Mismatch, Party};
use crate::tls::Tls;

/// The first bytes of a TLS alert: the type of the record, and the major version (RFC 8446, section 5.1).
const ALERT: [u8; 2] = [21, 3];
/// The names of the protocols in ALPN.
const HTTP1: &[u8] = b"http/1.1";
const HTTP2: &[u8] = b"h2";

/// A connection, for programs that write HTTP themselves. Errors of TLS contain their cause and remedy. Writes must be flushed.
pub struct Stream {
    transport: Transport,
    /// Nothing has been read yet, so the server may still refuse the connection.
    is_new: bool,
    party: Party,
}

enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// Connects, without a time limit. An `https` endpoint is verified with `tls`, or else with the CAs of the system.
    ///
    /// # Errors
    /// The endpoint cannot be reached, or the handshake fails.
    pub async fn connect(endpoint: &Endpoint, tls: Option<&Tls>) -> io::Result<Self> {
        Self::connect_offering(endpoint, tls, &[HTTP1]).await
    }

    /// Connects, and offers both versions of HTTP in a TLS handshake.
    pub(crate) async fn connect_offering_http2(
        endpoint: &Endpoint,
        tls: Option<&Tls>,
    ) -> io::Result<Self> {
        Self::connect_offering(endpoint, tls, &[HTTP2, HTTP1]).await
    }

    /// Whether the server has chosen HTTP/2. Without TLS, only an attempt can tell.
    pub(crate) fn may_speak_http2(&self) -> bool {
        match &self.transport {
            Transport::Plain(_) => true,
            Transport::Tls(stream) => stream.get_ref().1.alpn_protocol() == Some(HTTP2),
        }
    }

    async fn connect_offering(
        endpoint: &Endpoint,
        tls: Option<&Tls>,
        protocols: &[&[u8]],
    ) -> io::Result<Self> {
        let stream = ringfort_dial::connect((endpoint.host(), endpoint.port())).await?;
        stream.set_nodelay(true)?;
        if !endpoint.is_tls() {
            return Ok(Self {
                transport: Transport::Plain(stream),
                is_new: true,
                party: Party::Client,
            });
        }
        let tls = Tls::or_system(tls).map_err(io::Error::other)?;
        let (connector, party) = (tls.connector(), tls.party);
        let name = ServerName::try_from(endpoint.host().to_owned()).map_err(io::Error::other)?;
        let protocols = protocols.iter().map(|name| name.to_vec()).collect();
        // Without the box, the state of a handshake would enlarge the future of every call.
        let stream = Box::pin(connector.with_alpn(protocols).connect(name, stream)).await;
        let stream = stream.map_err(|error| handshake::explain(error, party))?;
        Ok(Self { transport: Transport::Tls(Box::new(stream)), is_new: true, party })
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}

/// Calls a method of either transport.
macro_rules! delegate {
    ($stream:ident.$method:ident($($argument:expr),*)) => {
        match &mut $stream.transport {
            Transport::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Transport::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(delegate!(self.poll_read(context, buffer)));
        if !std::mem::take(&mut self.is_new) {
            return Poll::Ready(read);
        }
        let is_plain = matches!(self.transport, Transport::Plain(_));
        if is_plain && buffer.filled()[before..].starts_with(&ALERT) {
            buffer.set_filled(before);
            return Poll::Ready(Err(Mismatch::tls_expected().into()));
        }
        Poll::Ready(read.map_err(|error| handshake::explain_alert(error, self.party)))
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(context))
    }
}
