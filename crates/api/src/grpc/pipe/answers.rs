//! The answers that a pipe owes, and those that wait to be sent. Answers that are ready together share a message.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use ringfort_request::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::grpc::inbox::PREFIX_BYTES;
use crate::grpc::v1;
use crate::{Budget, Reservation};

/// The most requests of a pipe that are under way.
const OPEN_MAX: usize = 4096;
/// So many requests of a pipe are always open. Each further one counts as [`REQUEST_BYTES`] towards the budget, which is about its task.
const UNCOUNTED_MAX: usize = 64;
const REQUEST_BYTES: usize = 2560;
/// With so many bytes of answers waiting, no further message is read, and further values need room in the budget.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// The most bytes of large values that wait. Otherwise one client that does not read could use up the admission of all.
const VALUES_BYTES_MAX: usize = 2 << 20;
/// Values up to this size are not large.
const SMALL_VALUE_BYTES: u32 = 1 << 10;
/// A message of this size takes no further answer.
const MESSAGE_BYTES: usize = 64 << 10;
/// The field `responses` of `PipeResponses`.
const RESPONSES_TAG: u32 = 1;

/// The answers of one pipe.
pub(super) struct Answers {
    state: RefCell<State>,
    /// The bytes that further large values may take.
    for_values: Arc<Semaphore>,
    budget: Budget,
}

/// What a large value holds until it is sent.
pub(super) type Share = Option<OwnedSemaphorePermit>;

/// What a message holds until it is sent.
#[derive(Default)]
pub(super) struct Holds {
    shares: Vec<OwnedSemaphorePermit>,
    reservation: Option<Reservation>,
}

#[derive(Default)]
struct State {
    /// Requests without an answer.
    open: usize,
    /// Each message has room for its prefix.
    unsent: VecDeque<(Vec<u8>, Holds)>,
    unsent_bytes: usize,
    /// No request follows.
    is_closed: bool,
    /// The task of the pipe, if it waits for a message.
    writer: Option<Waker>,
    /// The same, if it waits for room.
    reader: Option<Waker>,
}

impl Answers {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            state: RefCell::default(),
            for_values: Arc::new(Semaphore::new(VALUES_BYTES_MAX)),
            budget,
        }
    }

    /// Counts another request as open, if the pipe and the budget have room for it. The result covers the request's task.
    pub(super) fn open(&self) -> Option<Reservation> {
        let mut state = self.state.borrow_mut();
        let reservation = match state.open {
            ..UNCOUNTED_MAX => Reservation::default(),
            OPEN_MAX.. => return None,
            _ => self.budget.reserve_within_half(REQUEST_BYTES)?,
        };
        state.open += 1;
        Some(reservation)
    }

    pub(super) fn has_several_open(&self) -> bool {
        self.state.borrow().open > 1
    }

    /// Counts a request as open that is refused at once.
    pub(super) fn open_refused(&self) {
        self.state.borrow_mut().open += 1;
    }

    /// Waits until another request may be open, and counts it.
    pub(super) async fn until_open(&self) -> Reservation {
        poll_fn(|cx| self.open().map_or_else(|| self.wait(cx), Poll::Ready)).await
    }

    /// Waits until few answers are unsent.
    pub(super) async fn until_sent(&self) {
        let has_room = || self.state.borrow().unsent_bytes < UNSENT_BYTES_MAX;
        poll_fn(|cx| if has_room() { Poll::Ready(()) } else { self.wait(cx) }).await;
    }

    fn wait<T>(&self, cx: &Context<'_>) -> Poll<T> {
        self.state.borrow_mut().reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Answers a message without requests.
    pub(super) fn add_empty(&self) {
        self.state.borrow_mut().last_message(0);
    }

    /// Takes what a value needs that is about to be added. `share` is from [`Self::wait_for_share`]. `None`: too many large values are unsent.
    ///
    /// # Errors
    /// Many answers are unsent, and the budget has no room for another value.
    pub(super) fn take_share(
        &self,
        bytes: u32,
        mut share: Share,
    ) -> Result<Option<Share>, Refusal> {
        if bytes > SMALL_VALUE_BYTES
            && share.as_ref().is_none_or(|share| share.num_permits() < bytes as usize)
        {
            drop(share);
            let Ok(taken) = Arc::clone(&self.for_values).try_acquire_many_owned(bytes) else {
                return Ok(None);
            };
            share = Some(taken);
        }
        if bytes > 0 && self.state.borrow().unsent_bytes + bytes as usize > UNSENT_BYTES_MAX {
            drop(self.budget.reserve(bytes as usize)?);
        }
        Ok(Some(share))
    }

    /// Waits until a large value may be added.
    pub(super) async fn wait_for_share(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.for_values).acquire_many_owned(bytes).await.ok()
    }

    /// Adds the answer to an open request.
    pub(super) fn add(&self, response: &v1::PipeResponse, share: Share) {
        let (mut state, length) = (self.state.borrow_mut(), response.encoded_len());
        state.open -= 1;
        state.unsent_bytes += length;
        let (message, holds) = state.last_message(length);
        encode_key(RESPONSES_TAG, WireType::LengthDelimited, message);
        encode_varint(length as u64, message);
        response.encode_raw(message);
        holds.shares.extend(share);
        if message.len() >= MESSAGE_BYTES {
            holds.reservation = Some(self.budget.reserve_anyway(message.len()));
        }
        state.reader.take().into_iter().for_each(Waker::wake);
    }

    /// Notes that no request follows.
    pub(super) fn close(&self) {
        let mut state = self.state.borrow_mut();
        state.is_closed = true;
        state.writer.take().into_iter().for_each(Waker::wake);
    }

    /// Waits for the next message, with its prefix. The outbox counts it from then on. `None`: the pipe is closed, and all is answered.
    pub(super) async fn next(&self) -> Option<(Bytes, Vec<OwnedSemaphorePermit>)> {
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
            Poll::Ready(Some((message.into(), holds.shares)))
        })
        .await
    }
}

impl State {
    /// The message that takes the next answer, which has this length.
    fn last_message(&mut self, length: usize) -> &mut (Vec<u8>, Holds) {
        self.writer.take().into_iter().for_each(Waker::wake);
        if self.unsent.back().is_none_or(|(message, _)| message.len() >= MESSAGE_BYTES) {
            let expected = (length + 4) * (self.open + 1);
            let mut message = Vec::with_capacity(PREFIX_BYTES + expected.min(MESSAGE_BYTES));
            message.resize(PREFIX_BYTES, 0);
            self.unsent.push_back((message, Holds::default()));
        }
        let last = self.unsent.len() - 1;
        &mut self.unsent[last]
    }
}
