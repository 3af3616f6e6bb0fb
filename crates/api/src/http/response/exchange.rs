//! The messages of a response: a call puts them into its [`Outbox`], and hyper takes them from the [`Exchange`] that polls the call.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use tokio::sync::oneshot;

use super::body::{Frames, Piece};
use crate::http::connection::link::Link;
use crate::rules::held;

/// Holds one message until hyper takes it.
#[derive(Default)]
pub(crate) struct Outbox {
    message: Cell<Option<Bytes>>,
    is_open: Cell<bool>,
    /// The client may take any time for the message.
    is_unmonitored: Cell<bool>,
}

impl Outbox {
    /// Lets the headers of the response leave before its first message.
    pub(crate) fn open(&self) {
        self.is_open.set(true);
    }

    /// Sends an encoded message.
    ///
    /// # Panics
    /// The previous message is still here.
    pub(crate) fn put(&self, message: Bytes) {
        self.open();
        assert!(
            self.message.replace(Some(message)).is_none(),
            "a call sends one message at a time"
        );
    }

    /// Sends an encoded message of a stream, and waits until the connection has taken all of it.
    pub(crate) async fn send<A: Send + 'static>(&self, message: Bytes, reservation: Option<A>) {
        // The channel closes when hyper drops the bytes.
        let (mut sent, on_its_way) = oneshot::channel::<()>();
        self.put(held::with_reservation(message, Some((reservation, on_its_way))));
        sent.closed().await;
    }

    /// Sends a piece of a watch. A client may take any time for it, unless changes stay in memory meanwhile.
    pub(crate) async fn send_of_watch(&self, link: &Link, piece: Bytes, holds_changes: bool) {
        self.is_unmonitored.set(!holds_changes);
        link.holds_changes.set(holds_changes && !link.is_http2.get());
        self.send(piece, None::<()>).await;
        link.holds_changes.set(false);
    }
}

/// A call that runs. Its result is the trailers, if its protocol has any.
pub(crate) type Running = Pin<Box<dyn Future<Output = Option<HeaderMap>>>>;

/// A call as the body of its response.
pub(crate) struct Exchange {
    call: Option<Running>,
    trailers: Option<HeaderMap>,
    outbox: Rc<Outbox>,
    link: Rc<Link>,
}

impl Exchange {
    pub(crate) fn new(call: Running, outbox: Rc<Outbox>, link: Rc<Link>) -> Self {
        Self { call: Some(call), trailers: None, outbox, link }
    }

    /// Runs the call until its response can begin. Returns the trailers if they are the whole response.
    pub(crate) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Option<HeaderMap>> {
        self.advance(cx);
        match (self.outbox.is_open.get(), &self.call) {
            (true, _) => Poll::Ready(None),
            (false, None) => Poll::Ready(self.trailers.take()),
            (false, Some(_)) => Poll::Pending,
        }
    }

    fn advance(&mut self, cx: &mut Context<'_>) {
        if let Some(call) = &mut self.call
            && let Poll::Ready(trailers) = call.as_mut().poll(cx)
        {
            (self.call, self.trailers) = (None, trailers);
        }
    }
}

impl Frames for Exchange {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Piece>>> {
        self.advance(cx);
        match (self.outbox.message.take(), &self.call) {
            (Some(message), _) if self.outbox.is_unmonitored.get() => {
                Poll::Ready(Some(Frame::data(Piece::unmonitored(message))))
            }
            (Some(message), _) => {
                Poll::Ready(Some(Frame::data(Piece::monitored(message, Rc::clone(&self.link)))))
            }
            (None, None) => Poll::Ready(self.trailers.take().map(Frame::trailers)),
            (None, Some(_)) => Poll::Pending,
        }
    }
}
