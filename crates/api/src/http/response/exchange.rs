//! The messages of a response: a call puts them into its [`Outbox`], and hyper takes them from the [`Exchange`] that polls the call.

use std::cell::{Cell, OnceCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use ringfort_request::Refusal;
use tokio::sync::oneshot;

use super::body::{Frames, Piece};
use crate::budget::{Budget, owning};
use crate::http::connection::link::Link;
use crate::http::connection::pace::Pace;

/// Holds one message until hyper takes it. Every message of gRPC and of a stream passes through here, and counts towards the budget.
pub(crate) struct Outbox {
    budget: Budget,
    message: Cell<Option<Bytes>>,
    /// The large value with which that message ends.
    value: Cell<Option<Bytes>>,
    is_open: Cell<bool>,
    /// Present for a watch or a pipe.
    pace: OnceCell<Rc<Pace>>,
}

impl Outbox {
    pub(crate) fn new(link: &Link) -> Rc<Self> {
        let (message, value, is_open, pace) = Default::default();
        Rc::new(Self { budget: link.budget.clone(), message, value, is_open, pace })
    }

    /// Gives the client as much time for each message as its pace allows.
    pub(crate) fn pace(&self, link: &Link) -> &Pace {
        self.pace.get_or_init(|| link.add_pace())
    }

    /// Lets the headers of the response leave before its first message.
    pub(crate) fn open(&self) {
        self.is_open.set(true);
    }

    /// Sends an encoded message that cannot be refused.
    pub(crate) fn put(&self, message: Bytes) {
        self.put_counted(self.budget.share_anyway(message));
    }

    /// Sends an encoded message with what was read.
    ///
    /// # Errors
    /// The budget has no room for the message.
    pub(crate) fn put_read(&self, message: Bytes) -> Result<(), Refusal> {
        self.budget.share(message).map(|message| self.put_counted(message))
    }

    /// As [`Self::put_read`], for a message that consists of a short head and a value. The value is not copied.
    pub(crate) fn put_read_with(&self, head: Bytes, value: Bytes) -> Result<(), Refusal> {
        self.value.set(Some(self.budget.share(value)?));
        self.put_counted(head);
        Ok(())
    }

    /// As [`Self::put`], but waits until the connection has taken all of the message.
    pub(crate) async fn send(&self, message: Bytes) {
        self.send_counted(self.budget.share_anyway(message)).await;
    }

    /// As [`Self::put_read`], but waits until the connection has taken all of the message.
    pub(crate) async fn send_read(&self, message: Bytes) -> Result<(), Refusal> {
        self.send_counted(self.budget.share(message)?).await;
        Ok(())
    }

    /// # Panics
    /// The previous message is still here.
    fn put_counted(&self, message: Bytes) {
        self.open();
        assert!(
            self.message.replace(Some(message)).is_none(),
            "a call sends one message at a time"
        );
    }

    async fn send_counted(&self, message: Bytes) {
        // The channel closes when hyper drops the bytes.
        let (mut sent, on_its_way) = oneshot::channel::<()>();
        self.put_counted(owning(message, on_its_way));
        self.pace.get().inspect(|pace| pace.is_waiting.set(true));
        sent.closed().await;
        self.pace.get().inspect(|pace| pace.is_waiting.set(false));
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
        match (self.outbox.message.take().or_else(|| self.outbox.value.take()), &self.call) {
            (Some(message), _) => Poll::Ready(Some(Frame::data(match self.outbox.pace.get() {
                Some(pace) => Piece::paced(message, Rc::clone(pace)),
                None => Piece::monitored(message, Rc::clone(&self.link)),
            }))),
            (None, None) => Poll::Ready(self.trailers.take().map(Frame::trailers)),
            (None, Some(_)) => Poll::Pending,
        }
    }
}
