//! Notices that the client of a waiting request has gone. Over HTTP/1, hyper reads nothing until the answer is sent.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};

#[derive(Debug, Default)]
pub(crate) struct Lookout {
    is_on: Cell<bool>,
    /// The first byte of a next request, which it has read instead of the end.
    pub(super) byte: Cell<Option<u8>>,
}

/// Keeps it on.
pub(crate) struct LookingOut<'a>(&'a Lookout);

impl Lookout {
    /// The body of the request must have been read.
    pub(crate) fn begin(&self) -> LookingOut<'_> {
        self.is_on.set(true);
        LookingOut(self)
    }

    /// Returns true once, if the input has ended.
    pub(super) fn poll(&self, input: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> bool {
        if !self.is_on.get() || self.byte.get().is_some() {
            return false;
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        // hyper meets the same end or error later.
        let Poll::Ready(_) = Pin::new(input).poll_read(cx, &mut buffer) else { return false };
        self.byte.set(buffer.filled().first().copied());
        self.is_on.set(false);
        buffer.filled().is_empty()
    }
}

impl Drop for LookingOut<'_> {
    fn drop(&mut self) {
        self.0.is_on.set(false);
    }
}
