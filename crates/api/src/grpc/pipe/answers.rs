//! The answers that a pipe owes, and those that wait to be sent. Answers that are ready together share a message.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use ringfort_request::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Serving;
use crate::grpc::inbox::PREFIX_BYTES;
use crate::grpc::v1;

/// With so many requests under way, no further message is read.
const OPEN_MAX: usize = 4096;
/// The same for the bytes of answers that wait. Values beyond them need admission.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// The most bytes of large values that wait. Otherwise one client that does not read could use up the admission of all.
const VALUES_BYTES_MAX: usize = 2 << 20;
/// Values up to this size are not large.
const SMALL_VALUE_BYTES: u32 = 1 << 10;
/// A message of this size takes no further answer.
const MESSAGE_BYTES: usize = 64 << 10;
/// The field `responses` of `PipeResponses`.
const RESPONSES_TAG: u32 = 1;

/// The answers of one pipe. `A` is a reservation of memory.
pub(super) struct Answers<A> {
    state: RefCell<State<A>>,
    /// The bytes that further large values may take.
    for_values: Arc<Semaphore>,
}

/// What a value holds until it is sent.
pub(super) struct Hold<A> {
    reservation: Option<A>,
    share: Option<OwnedSemaphorePermit>,
}

struct State<A> {
    /// Requests without an answer.
    open: usize,
    /// Each message has room for its prefix.
    unsent: VecDeque<(Vec<u8>, Vec<Hold<A>>)>,
    unsent_bytes: usize,
    /// No request follows.
    is_closed: bool,
    /// The task of the pipe, if it waits for a message.
    writer: Option<Waker>,
    /// The same, if it waits for room.
    reader: Option<Waker>,
}

impl<A> Default for Answers<A> {
    fn default() -> Self {
        let (open, unsent, unsent_bytes, is_closed, writer, reader) = Default::default();
        let state = RefCell::new(State { open, unsent, unsent_bytes, is_closed, writer, reader });
        Self { state, for_values: Arc::new(Semaphore::new(VALUES_BYTES_MAX)) }
    }
}

impl<A> Answers<A> {
    /// Whether as many requests are open as may be.
    pub(super) fn is_full(&self) -> bool {
        self.state.borrow().open >= OPEN_MAX
    }

    /// Waits until few answers are unsent, and if asked, until further requests may be open.
    pub(super) async fn room(&self, for_requests: bool) {
        poll_fn(|cx| {
            let mut state = self.state.borrow_mut();
            if (state.open < OPEN_MAX || !for_requests) && state.unsent_bytes < UNSENT_BYTES_MAX {
                return Poll::Ready(());
            }
            state.reader = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Notes a message with so many requests. An empty one is answered now.
    pub(super) fn expect(&self, requests: usize) {
        let mut state = self.state.borrow_mut();
        state.open += requests;
        if requests == 0 {
            state.last_message(0);
        }
    }

    /// Takes what a value needs that is about to be added. `share` is from [`Self::wait_for_share`]. `None`: too many large values are unsent.
    pub(super) fn hold<B: Serving<Admission = A>>(
        &self,
        backend: &B,
        bytes: u32,
        mut share: Option<OwnedSemaphorePermit>,
    ) -> Result<Option<Hold<A>>, Refusal> {
        if bytes > SMALL_VALUE_BYTES
            && share.as_ref().is_none_or(|share| share.num_permits() < bytes as usize)
        {
            drop(share);
            let Ok(taken) = Arc::clone(&self.for_values).try_acquire_many_owned(bytes) else {
                return Ok(None);
            };
            share = Some(taken);
        }
        let is_counted =
            bytes > 0 && self.state.borrow().unsent_bytes + bytes as usize > UNSENT_BYTES_MAX;
        let reservation = is_counted.then(|| backend.admit(bytes as usize)).transpose()?;
        Ok(Some(Hold { reservation, share }))
    }

    /// Waits until a large value may be added.
    pub(super) async fn wait_for_share(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.for_values).acquire_many_owned(bytes).await.ok()
    }

    /// Adds the answer to an open request.
    pub(super) fn add(&self, response: &v1::PipeResponse, hold: Option<Hold<A>>) {
        let (mut state, length) = (self.state.borrow_mut(), response.encoded_len());
        state.open -= 1;
        state.unsent_bytes += length;
        let (message, holds) = state.last_message(length);
        encode_key(RESPONSES_TAG, WireType::LengthDelimited, message);
        encode_varint(length as u64, message);
        response.encode_raw(message);
        holds.extend(hold.filter(|hold| hold.reservation.is_some() || hold.share.is_some()));
    }

    /// Notes that no request follows.
    pub(super) fn close(&self) {
        let mut state = self.state.borrow_mut();
        state.is_closed = true;
        state.writer.take().into_iter().for_each(Waker::wake);
    }

    /// Waits for the next message, with its prefix. `None`: the pipe is closed, and all is answered.
    pub(super) async fn next(&self) -> Option<(Bytes, Vec<Hold<A>>)> {
        poll_fn(|cx| {
            let mut state = self.state.borrow_mut();
            let Some((mut message, holds)) = state.unsent.pop_front() else {
                state.writer = Some(cx.waker().clone());
                return if state.is_closed && state.open == 0 {
                    Poll::Ready(None)
                } else {
                    Poll::Pending
                };
            };
            state.unsent_bytes = state.unsent.iter().map(|(message, _)| message.len()).sum();
            state.reader.take().into_iter().for_each(Waker::wake);
            // A message is far smaller.
            let length = u32::try_from(message.len() - PREFIX_BYTES).unwrap_or(u32::MAX);
            message[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
            Poll::Ready(Some((message.into(), holds)))
        })
        .await
    }
}

impl<A> State<A> {
    /// The message that takes the next answer, which has this length.
    fn last_message(&mut self, length: usize) -> &mut (Vec<u8>, Vec<Hold<A>>) {
        self.writer.take().into_iter().for_each(Waker::wake);
        if self.unsent.back().is_none_or(|(message, _)| message.len() >= MESSAGE_BYTES) {
            let expected = (length + 4) * (self.open + 1);
            let mut message = Vec::with_capacity(PREFIX_BYTES + expected.min(MESSAGE_BYTES));
            message.resize(PREFIX_BYTES, 0);
            self.unsent.push_back((message, Vec::new()));
        }
        let last = self.unsent.len() - 1;
        &mut self.unsent[last]
    }
}
