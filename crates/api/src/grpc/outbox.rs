//! The messages of a response: a call puts them into its [`Outbox`], and hyper takes them from the [`Exchange`] that polls the call.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes};
use http::HeaderMap;
use http_body::Frame;
use prost::Message;
use ringfort_request::{Code, Refusal};

use super::inbox::PREFIX_BYTES;
use crate::http::connection::link::Link;
use crate::http::response::body::{Frames, Piece};

/// Holds one message until hyper takes it.
#[derive(Default)]
pub(super) struct Outbox {
    message: Cell<Option<Bytes>>,
    is_open: Cell<bool>,
}

impl Outbox {
    /// Lets the headers of the response leave before its first message.
    pub(super) fn open(&self) {
        self.is_open.set(true);
    }

    /// Sends an encoded message.
    ///
    /// # Panics
    /// The previous message is still here.
    pub(super) fn put(&self, message: Bytes) {
        self.open();
        assert!(
            self.message.replace(Some(message)).is_none(),
            "a call sends one message at a time"
        );
    }
}

/// Encodes a message with its prefix.
pub(super) fn encode(message: &impl Message) -> Result<Bytes, Refusal> {
    let too_large = || Refusal::new(Code::Internal, "the answer does not fit into a message");
    let length = u32::try_from(message.encoded_len()).map_err(|_| too_large())?;
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length as usize);
    bytes.put_u8(0);
    bytes.put_u32(length);
    message.encode(&mut bytes).map_err(|_| too_large())?;
    Ok(bytes.into())
}

/// A call that runs. Its result is the trailers.
pub(super) type Running = Pin<Box<dyn Future<Output = HeaderMap>>>;

/// A call as the body of its response.
pub(super) struct Exchange {
    call: Option<Running>,
    trailers: Option<HeaderMap>,
    outbox: Rc<Outbox>,
    link: Rc<Link>,
}

impl Exchange {
    pub(super) fn new(call: Running, outbox: Rc<Outbox>, link: Rc<Link>) -> Self {
        Self { call: Some(call), trailers: None, outbox, link }
    }

    /// Runs the call until its response can begin. Returns the trailers if they are the whole response.
    pub(super) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Option<HeaderMap>> {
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
            (self.call, self.trailers) = (None, Some(trailers));
        }
    }
}

impl Frames for Exchange {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Piece>>> {
        self.advance(cx);
        match (self.outbox.message.take(), &self.call) {
            (Some(message), _) => {
                Poll::Ready(Some(Frame::data(Piece::monitored(message, Rc::clone(&self.link)))))
            }
            (None, None) => Poll::Ready(self.trailers.take().map(Frame::trailers)),
            (None, Some(_)) => Poll::Pending,
        }
    }
}
