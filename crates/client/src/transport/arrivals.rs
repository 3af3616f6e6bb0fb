//! Limits the memory of responses while they arrive. A gateway receives them for many callers at once.
//!
//! A large response grows while its owner's budget has room. Otherwise it waits until it is the only one beyond the budget. It is never
//! refused: a write may have been executed, and a response that waits stays with the node, which has limits of its own.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Collected};
use hyper::body::Body;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::transport::http2::WINDOW_BYTES;

/// The first bytes of a response are not counted, which keeps the usual call fast.
const UNCOUNTED_BYTES: usize = 16 << 10;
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
    windows: AssertUnwindSafe<Semaphore>,
}

impl Arrivals {
    pub(crate) fn new(reserve: Box<Reserve>) -> Self {
        Self {
            reserve: AssertUnwindSafe(reserve),
            beyond: AssertUnwindSafe(Mutex::default()),
            windows: AssertUnwindSafe(Semaphore::new(WINDOWS_BYTES_MAX as usize)),
        }
    }

    /// Reserves the window of one HTTP/2 stream. `None`: there is no room.
    pub(crate) fn reserve_window(&self) -> Option<SemaphorePermit<'_>> {
        self.windows.try_acquire_many(WINDOW_BYTES).ok()
    }

    /// Receives a body. It counts until this returns; the caller then decodes it without waiting.
    pub(crate) async fn receive<B>(&self, mut body: B) -> Result<Bytes, B::Error>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let (mut received, mut counted) = (BytesMut::new(), UNCOUNTED_BYTES);
        let (mut reservations, mut beyond) = (Vec::new(), None);
        loop {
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
            let data = match frame {
                None => return Ok(received.freeze()),
                Some(frame) => frame?.into_data().unwrap_or_default(),
            };
            let bytes = received.len() + data.len();
            if bytes > counted && beyond.is_none() {
                let reservation = (self.reserve.0)(bytes - counted);
                match reservation {
                    Some(reservation) => reservations.push(reservation),
                    None => beyond = Some(self.beyond.lock().await),
                }
                counted = bytes;
            }
            received.extend_from_slice(&data);
        }
    }
}

/// Receives a body, within the limit if there is one.
pub(crate) async fn receive<B>(arrivals: Option<&Arrivals>, body: B) -> Result<Bytes, B::Error>
where
    B: Body<Data = Bytes> + Unpin,
{
    match arrivals {
        Some(arrivals) => arrivals.receive(body).await,
        None => body.collect().await.map(Collected::to_bytes),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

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
        let arrivals = Arrivals::new(Box::new(|_| None));
        let response = || {
            let (sender, receiver) = mpsc::channel(1);
            sender.try_send(vec![7; 2 * UNCOUNTED_BYTES].into()).unwrap();
            (sender, arrivals.receive(Channel(receiver)))
        };
        let ((_open, stalled), complete) = (response(), response().1);
        tokio::select! {
            biased;
            _ = stalled => panic!("its node has not ended it"),
            received = timeout(100 * STALL_MAX, complete) => assert!(received.is_ok()),
        }
    }

    #[tokio::test]
    async fn only_one_response_grows_beyond_the_budget_and_all_arrive() {
        const PART: usize = UNCOUNTED_BYTES;
        let budget = Arc::new(Semaphore::new(2 * PART));
        let of = Arc::clone(&budget);
        let arrivals = Arrivals::new(Box::new(move |bytes| {
            let permit = Arc::clone(&of).try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()?;
            Some(Box::new(permit))
        }));
        let response = |parts: usize| {
            let (sender, receiver) = mpsc::channel(parts);
            (0..parts).for_each(|_| sender.try_send(vec![7; PART].into()).unwrap());
            (sender, arrivals.receive(Channel(receiver)))
        };
        let context = &mut Context::from_waker(Waker::noop());
        let length = |result: Result<Bytes, Infallible>| result.unwrap().len() / PART;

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
