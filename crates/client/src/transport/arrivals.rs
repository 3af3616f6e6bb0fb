//! Limits the memory of responses while they arrive. A gateway receives them for many callers at once.
//!
//! A large response grows while its owner's budget has room. Otherwise it waits until it is the only one beyond the budget, and meanwhile
//! stays with the node, which has limits of its own. Each response that waits keeps a connection from other calls, so the response to a
//! read is given up if many wait already. The response to a write is never given up, because the write may have been executed.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Collected};
use hyper::body::Body;
use ringfort_types::{Code, Refusal};
use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::error::{Error, Failure, Source};
use crate::transport::http2::WINDOW_BYTES;

/// The first bytes of a response are not counted, which keeps the usual call fast.
const UNCOUNTED_BYTES: usize = 16 << 10;
/// The most that is allocated for a response before its bytes have arrived.
const ALLOCATED_BYTES_MAX: usize = 32 << 20;
/// A response that pauses for this long gives up its turn, so that a stalled node does not hold up the answers of others.
const STALL_MAX: Duration = Duration::from_millis(200);
/// The most that a connection reads before it is counted.
pub(crate) const READ_BUFFER_BYTES: usize = 32 << 10;
/// The most that all HTTP/2 streams together receive before it is counted. Further calls use HTTP/1.1, where it waits in the socket.
const WINDOWS_BYTES_MAX: u32 = 32 << 20;

/// Reserves bytes until its result is dropped. `None`: there is no room.
type Reserve = dyn Fn(usize) -> Option<Box<dyn Send>> + Send + Sync;

/// The responses that arrive for one gateway. A panic leaves nothing here half done: reservations and the lock are released.
pub(crate) struct Arrivals {
    reserve: AssertUnwindSafe<Box<Reserve>>,
    /// Held by the response that is beyond the budget.
    beyond: AssertUnwindSafe<Mutex<()>>,
    /// The places of the responses to reads that wait for `beyond`.
    waiting_reads: AssertUnwindSafe<Semaphore>,
    windows: AssertUnwindSafe<Semaphore>,
}

impl Arrivals {
    pub(crate) fn new(waiting_reads_max: usize, reserve: Box<Reserve>) -> Self {
        Self {
            reserve: AssertUnwindSafe(reserve),
            beyond: AssertUnwindSafe(Mutex::default()),
            waiting_reads: AssertUnwindSafe(Semaphore::new(
                waiting_reads_max.min(Semaphore::MAX_PERMITS),
            )),
            windows: AssertUnwindSafe(Semaphore::new(WINDOWS_BYTES_MAX as usize)),
        }
    }

    /// Reserves the window of one HTTP/2 stream. `None`: there is no room.
    pub(crate) fn reserve_window(&self) -> Option<SemaphorePermit<'_>> {
        self.windows.try_acquire_many(WINDOW_BYTES).ok()
    }

    /// Receives a body. It counts until this returns; the caller then decodes it without waiting.
    async fn receive<B>(&self, mut body: B, may_refuse: bool) -> Result<Bytes, Failure>
    where
        B: Body<Data = Bytes, Error: Into<Source>> + Unpin,
    {
        let (mut received, mut data) = (BytesMut::new(), Bytes::new());
        let (mut counted, mut reservations, mut beyond) = (UNCOUNTED_BYTES, Vec::new(), None);
        // A body of a known length gets all its memory before it is read, and so holds none while it waits.
        let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        loop {
            let bytes = announced.max(received.len() + data.len());
            if bytes > counted && beyond.is_none() {
                let reservation = (self.reserve.0)(bytes - counted);
                match reservation {
                    Some(reservation) => {
                        reservations.push(reservation);
                        counted = bytes;
                    }
                    None => beyond = Some(self.await_turn(may_refuse).await?),
                }
            }
            received.reserve(bytes.min(ALLOCATED_BYTES_MAX).saturating_sub(received.len()));
            received.extend_from_slice(&std::mem::take(&mut data));
            let mut next = pin!(body.frame());
            let frame = match beyond {
                None => next.await,
                Some(_) => match timeout(STALL_MAX, &mut next).await {
                    Ok(frame) => frame,
                    Err(_) => {
                        beyond = None;
                        next.await
                    }
                },
            };
            let Some(frame) = frame else { return Ok(received.freeze()) };
            data = frame.map_err(|it| Failure::Lost(it.into()))?.into_data().unwrap_or_default();
        }
    }

    /// Waits until no other response is beyond the budget.
    async fn await_turn(&self, may_refuse: bool) -> Result<MutexGuard<'_, ()>, Failure> {
        let place = may_refuse.then(|| self.waiting_reads.try_acquire()).transpose();
        let Ok(_place) = place else {
            let detail =
                "the responses that arrive at the router have reached limits.inflight_bytes";
            return Err(Error::of_refusal(Refusal::new(Code::Overloaded, detail)).failure);
        };
        Ok(self.beyond.lock().await)
    }
}

/// Receives a body, within the limit if there is one. Only with `may_refuse`, the limit can make that fail.
pub(crate) async fn receive<B>(
    arrivals: Option<&Arrivals>,
    body: B,
    may_refuse: bool,
) -> Result<Bytes, Failure>
where
    B: Body<Data = Bytes, Error: Into<Source>> + Unpin,
{
    match arrivals {
        Some(arrivals) => arrivals.receive(body, may_refuse).await,
        None => {
            body.collect().await.map(Collected::to_bytes).map_err(|it| Failure::Lost(it.into()))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    use http_body_util::Full;
    use hyper::body::Frame;
    use tokio::sync::mpsc;

    use super::*;

    struct Channel(mpsc::Receiver<Bytes>);

    impl Body for Channel {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            self.0.poll_recv(context).map(|data| data.map(|data| Ok(Frame::data(data))))
        }
    }

    #[tokio::test]
    async fn a_response_that_stalls_lets_the_others_pass() {
        let arrivals = Arrivals::new(1, Box::new(|_| None));
        let response = || {
            let (sender, receiver) = mpsc::channel(1);
            sender.try_send(vec![7; 2 * UNCOUNTED_BYTES].into()).unwrap();
            (sender, arrivals.receive(Channel(receiver), false))
        };
        let ((_open, stalled), complete) = (response(), response().1);
        tokio::select! {
            biased;
            _ = stalled => panic!("its node has not ended it"),
            received = timeout(100 * STALL_MAX, complete) => assert!(received.is_ok()),
        }
    }

    #[tokio::test]
    async fn a_large_response_to_a_read_is_refused_unread_while_many_wait() {
        let arrivals = Arrivals::new(1, Box::new(|_| None));
        let response = |bytes, is_read| {
            Box::pin(arrivals.receive(Full::new(Bytes::from(vec![7; bytes])), is_read))
        };
        let (context, large) = (&mut Context::from_waker(Waker::noop()), UNCOUNTED_BYTES + 1);
        let beyond = arrivals.beyond.lock().await;
        let (mut read, mut write) = (response(large, true), response(large, false));
        assert!(
            read.as_mut().poll(context).is_pending() && write.as_mut().poll(context).is_pending()
        );
        let refused = response(large, true).await;
        assert!(
            matches!(refused, Err(Failure::Refused(it)) if it.refusal.code == Code::Overloaded)
        );
        assert!(response(UNCOUNTED_BYTES, true).await.is_ok());
        drop(beyond);
        assert!(read.await.is_ok() && write.await.is_ok());
    }

    #[tokio::test]
    async fn only_one_response_grows_beyond_the_budget_and_all_arrive() {
        const PART: usize = UNCOUNTED_BYTES;
        let budget = Arc::new(Semaphore::new(2 * PART));
        let of = Arc::clone(&budget);
        let arrivals = Arrivals::new(
            1,
            Box::new(move |bytes| {
                let permit =
                    Arc::clone(&of).try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()?;
                Some(Box::new(permit))
            }),
        );
        let response = |parts: usize| {
            let (sender, receiver) = mpsc::channel(parts);
            (0..parts).for_each(|_| sender.try_send(vec![7; PART].into()).unwrap());
            (sender, arrivals.receive(Channel(receiver), false))
        };
        let context = &mut Context::from_waker(Waker::noop());
        let length = |result: Result<Bytes, Failure>| result.unwrap().len() / PART;

        let ((to_first, first), (to_second, second)) = (response(10), response(10));
        let (mut first, mut second) = (pin!(first), pin!(second));
        assert!(first.as_mut().poll(context).is_pending());
        assert!(second.as_mut().poll(context).is_pending());
        assert_eq!((to_first.capacity(), to_second.capacity()), (10, 2), "parts that were taken");
        let small = response(1).1;
        assert_eq!(pin!(small).poll(context).map(length), Poll::Ready(1));

        drop((to_first, to_second));
        assert_eq!(first.poll(context).map(length), Poll::Ready(10));
        assert_eq!(second.poll(context).map(length), Poll::Ready(10));
        assert_eq!(budget.available_permits(), 2 * PART);
    }
}
