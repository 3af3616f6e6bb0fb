//! One HTTP/2 connection, and its streams.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{Ping, PingPong, Reason, RecvStream};
use http::header::{CONTENT_LENGTH, HOST};
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use hyper::body::{Body, Frame};
use tokio::sync::oneshot;

use crate::endpoint::Endpoint;
use crate::transport::stream::Stream;

/// The bytes of a response that may arrive before they are read, if the client has a budget for responses.
pub(crate) const WINDOW_BYTES: u32 = 1 << 20;
/// The same without a budget. It exceeds the window of TCP, so a response from far away is no slower than over HTTP/1.1.
pub(super) const WIDE_WINDOW_BYTES: u32 = 16 << 20;
/// The maximum number of streams of a connection. Nodes allow 256.
const STREAMS_MAX: u32 = 64;
/// The maximum size of the headers of a response.
const HEAD_BYTES_MAX: u32 = 64 << 10;
/// The time for a GOAWAY, before a connection that is no longer needed is dropped.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

/// A connection whose server has shown that it speaks HTTP/2. It closes when this is dropped.
pub(super) struct Connection {
    sender: SendRequest<Bytes>,
    scheme: Scheme,
    authority: Authority,
    /// The task that drives the connection has the other end.
    driver: oneshot::Sender<()>,
}

/// What became of a request.
pub(crate) enum Sent {
    /// The response has begun.
    Answered(Response<Incoming>),
    /// The server has not processed the request, and never will.
    Unprocessed,
    /// The server may have processed it.
    Lost(h2::Error),
}

impl Connection {
    /// Begins HTTP/2 on a new connection, without a time limit. Fails if the server speaks something else, or does not keep it.
    pub(super) async fn begin(
        stream: Stream,
        endpoint: &Endpoint,
        window_bytes: u32,
    ) -> io::Result<Self> {
        let authority = endpoint.authority().parse().map_err(io::Error::other)?;
        let (sender, mut connection) = h2::client::Builder::new()
            .enable_push(false)
            .initial_window_size(window_bytes)
            .initial_connection_window_size(STREAMS_MAX * window_bytes)
            .max_header_list_size(HEAD_BYTES_MAX)
            .handshake(stream)
            .await
            .map_err(io::Error::other)?;
        let pings = connection.ping_pong().expect("a new connection has its handle for pings");
        let (driver, dropped) = oneshot::channel();
        tokio::spawn(async move {
            // Open streams receive any error of the connection. Without them, it does not matter.
            tokio::select! {
                _ = &mut connection => {}
                _ = dropped => drop(tokio::time::timeout(CLOSE_TIME_MAX, connection).await),
            }
        });
        let scheme = if endpoint.is_tls() { Scheme::HTTPS } else { Scheme::HTTP };
        let connection = Self { sender, scheme, authority, driver };
        connection.try_out(pings).await?;
        Ok(connection)
    }

    /// Fails unless the connection outlasts a request. A node that starts, or has too many connections, ends it with the first answer.
    async fn try_out(&self, mut pings: PingPong) -> io::Result<()> {
        let request = Request::get("/livez").body(Bytes::new()).map_err(io::Error::other)?;
        let Sent::Answered(response) = self.send(request).await else {
            return Err(io::ErrorKind::ConnectionAborted.into());
        };
        drop(response);
        // Such a GOAWAY precedes the answer to this ping.
        pings.ping(Ping::opaque()).await.map_err(io::Error::other)?;
        self.sender.clone().ready().await.map(drop).map_err(io::Error::other)
    }

    /// The number of calls that the connection can carry at once.
    pub(super) fn streams_max(&self) -> usize {
        self.sender.current_max_send_streams().min(STREAMS_MAX as usize)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.driver.is_closed()
    }

    /// Sends a request that has the form of HTTP/1.1, and waits for the head of its response.
    pub(super) async fn send(&self, request: Request<Bytes>) -> Sent {
        let (mut head, body) = request.into_parts();
        let mut uri = head.uri.into_parts();
        (uri.scheme, uri.authority) = (Some(self.scheme.clone()), Some(self.authority.clone()));
        let Ok(uri) = Uri::from_parts(uri) else { return Sent::Unprocessed };
        head.uri = uri;
        head.headers.remove(HOST);
        if !body.is_empty() {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
        }
        let opened =
            self.sender.clone().send_request(Request::from_parts(head, ()), body.is_empty());
        // No stream was opened, usually because of an earlier GOAWAY.
        let Ok((response, mut upload)) = opened else { return Sent::Unprocessed };
        if !body.is_empty() {
            // This fails only if the stream has ended already. The response has the reason.
            upload.send_data(body, true).unwrap_or_default();
        }
        match response.await {
            Ok(response) => Sent::Answered(response.map(Incoming)),
            Err(error) if is_unprocessed(&error) => Sent::Unprocessed,
            Err(error) => Sent::Lost(error),
        }
    }
}

/// h2 gives a server's GOAWAY only to the streams above its last id. The others get the error that ends the connection.
fn is_unprocessed(error: &h2::Error) -> bool {
    error.is_remote() && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM))
}

/// The body of a response. The server gets credit for what has been read.
pub(crate) struct Incoming(RecvStream);

impl Body for Incoming {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        Poll::Ready(ready!(self.0.poll_data(context)).map(|data| {
            let data = data?;
            self.0.flow_control().release_capacity(data.len())?;
            Ok(Frame::data(data))
        }))
    }
}
